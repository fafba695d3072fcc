/* SPDX-License-Identifier: Apache-2.0
 * Tests of the metadata image: applying records, lookups, and stored entries.
 */
#include "metadata/image.h"

#include "base/err.h"
#include "lib/metadata_apply.h"
#include "metadata/origin.h"
#include "metadata/pack.h"
#include "unit/unit.h"

#include <stdio.h>
#include <string.h>

static const struct replica_assignment on_node_1 = {{1}, 1};

static struct uuid
id_of(unsigned number)
{
    struct uuid id = {{0}};
    id.b[0] = 0x77;
    id.b[1] = (uint8_t)(number * 37); /* so that ids and names sort differently */
    id.b[2] = (uint8_t)number;
    return id;
}

static int
apply(struct metadata_image *image, const struct metadata_record *record)
{
    struct metadata_delta delta;
    int rc = image_apply(image, record, &delta);
    if (rc == 0)
        metadata_delta_fini(&delta);
    return rc;
}

static int
create(struct metadata_image *image, const char *name, unsigned number, int32_t partitions)
{
    struct metadata_record record = {.type = METADATA_TOPIC_CREATE,
        .name = name,
        .id = id_of(number),
        .topic.partition_count = partitions,
        .limit = metadata_record_limit(METADATA_TOPIC_CREATE, &image->settings),
        .replicas = on_node_1};
    return apply(image, &record);
}

static void
init_with_node(struct metadata_image *image)
{
    struct metadata_record node = {.type = METADATA_NODE_REGISTER, .node = 1};
    image_init(image, NULL);
    CU_ASSERT_EQUAL_FATAL(apply(image, &node), 0);
}

static void
test_names(void)
{
    char name[CLUSTER_TOPIC_NAME_MAX + 2];
    memset(name, 'a', sizeof name);
    name[CLUSTER_TOPIC_NAME_MAX + 1] = '\0';
    CU_ASSERT_EQUAL(topic_check_name(name), -BUS_ERR_INVALID_TOPIC_EXCEPTION);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "250 bytes"));
    name[CLUSTER_TOPIC_NAME_MAX] = '\0';
    CU_ASSERT_EQUAL(topic_check_name(name), 0);
    name[CLUSTER_TOPIC_NAME_MAX - 1] = '\0';
    CU_ASSERT_EQUAL(topic_check_name(name), 0);

    static const char *const bad[] = {
        NULL, "", ".", "..", "a b", "a/b", "a\n", "\xc3\xa4", "a:b", "a,b"};
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        CU_ASSERT_EQUAL(topic_check_name(bad[i]), -BUS_ERR_INVALID_TOPIC_EXCEPTION);

    CU_ASSERT_EQUAL(topic_check_name("..."), 0);
    CU_ASSERT_EQUAL(topic_check_name("A-z_0.9"), 0);

    CU_ASSERT(topic_name_is_internal("__consumer_offsets"));
    CU_ASSERT_FALSE(topic_name_is_internal("consumer_offsets"));
}

static void
test_create_and_find(void)
{
    struct metadata_image image;
    char name[16];
    init_with_node(&image);
    for (unsigned i = 0; i < 100; i++) {
        snprintf(name, sizeof name, "t%02u", (i * 61) % 100);
        CU_ASSERT_EQUAL_FATAL(create(&image, name, i, (int32_t)i + 1), 0);
    }

    for (unsigned i = 0; i < 100; i++) {
        struct uuid id = id_of(i);
        snprintf(name, sizeof name, "t%02u", (i * 61) % 100);
        struct topic_image *topic = image_find_topic(&image, name);
        CU_ASSERT_PTR_NOT_NULL_FATAL(topic);
        CU_ASSERT_EQUAL(topic->partition_count, (int32_t)i + 1);
        CU_ASSERT_PTR_EQUAL(image_find_topic_by_id(&image, &id), topic);

        const struct partition_info *partition = image_find_partition(topic, (int32_t)i);
        CU_ASSERT_EQUAL(partition->leader, 1);
        CU_ASSERT_EQUAL(partition->leader_epoch, 0);
        CU_ASSERT_EQUAL(partition->replica_count, 1);
        CU_ASSERT_EQUAL(partition->isr_count, 1);
        CU_ASSERT_PTR_NULL(image_find_partition(topic, (int32_t)i + 1));
        CU_ASSERT_PTR_NULL(image_find_partition(topic, -1));

        snprintf(name, sizeof name, "t%02u", i);
        CU_ASSERT_STRING_EQUAL(image_topic_at(&image, i)->name, name);
    }

    CU_ASSERT_PTR_NULL(image_topic_at(&image, 100));
    CU_ASSERT_PTR_NULL(image_find_topic(&image, "t"));
    CU_ASSERT_PTR_NULL(image_find_topic(&image, "zz"));
    CU_ASSERT_EQUAL(image.partition_total, 5050);
    image_fini(&image);
}

static void
test_create_rejections(void)
{
    struct metadata_image image;
    init_with_node(&image);

    CU_ASSERT_EQUAL(create(&image, "a.b", 1, 1), 0);
    CU_ASSERT_EQUAL(create(&image, "a.b", 2, 1), -BUS_ERR_TOPIC_ALREADY_EXISTS);
    /* As in Kafka, '.' and '_' collide in topic names. */
    CU_ASSERT_EQUAL(create(&image, "a_b", 2, 1), -BUS_ERR_INVALID_TOPIC_EXCEPTION);
    CU_ASSERT_EQUAL(create(&image, "c", 1, 1), -BUS_ERR_INVALID_REQUEST);

    CU_ASSERT_EQUAL(create(&image, "c", 2, 0), -BUS_ERR_INVALID_PARTITIONS);
    CU_ASSERT_EQUAL(create(&image, "c", 2, -1), -BUS_ERR_INVALID_PARTITIONS);
    CU_ASSERT_EQUAL(create(&image, "c", 2, 10001), -BUS_ERR_INVALID_PARTITIONS);

    /* These two topics reach the limit of 20000 partitions in all. */
    CU_ASSERT_EQUAL(create(&image, "c", 2, 10000), 0);
    CU_ASSERT_EQUAL(create(&image, "d", 3, 9999), 0);
    CU_ASSERT_EQUAL(create(&image, "e", 4, 1), -BUS_ERR_POLICY_VIOLATION);
    CU_ASSERT_EQUAL(image.topic_count, 3);

    struct metadata_record record = {.type = METADATA_TOPIC_DELETE, .id = id_of(2)};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    record = (struct metadata_record){.type = METADATA_TOPIC_CREATE,
        .name = "e",
        .id = id_of(4),
        .topic.partition_count = 1,
        .replicas = {{1, 2}, 2}};
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    record.replicas = (struct replica_assignment){{1, 1}, 2};
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    record.replicas.count = 0;
    record.factor = 2;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REPLICATION_FACTOR);
    CU_ASSERT_EQUAL(image.topic_count, 2);
    image_fini(&image);
}

static void
test_delete(void)
{
    struct metadata_image image;
    struct metadata_delta delta;
    init_with_node(&image);
    CU_ASSERT_EQUAL(create(&image, "a", 1, 3), 0);
    CU_ASSERT_EQUAL(create(&image, "b", 2, 4), 0);

    struct metadata_record record = {.type = METADATA_TOPIC_DELETE, .id = id_of(1)};
    CU_ASSERT_EQUAL_FATAL(image_prepare(&image, &record, &delta), 0);
    CU_ASSERT_PTR_NOT_NULL(image_find_topic(&image, "a"));

    image_commit(&image, &delta);
    CU_ASSERT_PTR_NULL(image_find_topic(&image, "a"));
    CU_ASSERT_STRING_EQUAL(delta.topic->name, "a");
    CU_ASSERT_EQUAL(delta.topic->partition_count, 3);

    metadata_delta_fini(&delta);
    CU_ASSERT_EQUAL(image.partition_total, 4);

    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_UNKNOWN_TOPIC_ID);
    image_fini(&image);
}

static void
test_add_partitions(void)
{
    struct metadata_image image;
    struct metadata_delta delta;
    init_with_node(&image);
    CU_ASSERT_EQUAL(create(&image, "a", 1, 3), 0);
    struct topic_image *topic = image_find_topic(&image, "a");
    topic->partitions[2].leader_epoch = 9;

    struct metadata_record record = {.type = METADATA_TOPIC_ADD_PARTITIONS,
        .id = id_of(1),
        .topic.partition_count = 5,
        .replicas = on_node_1};
    CU_ASSERT_EQUAL_FATAL(image_apply(&image, &record, &delta), 0);
    CU_ASSERT_EQUAL(delta.first_partition, 3);
    metadata_delta_fini(&delta);

    CU_ASSERT_PTR_EQUAL(image_find_topic(&image, "a"), topic);
    CU_ASSERT_EQUAL(topic->partition_count, 5);
    CU_ASSERT_EQUAL(topic->partitions[2].leader_epoch, 9);
    CU_ASSERT_EQUAL(topic->partitions[4].leader, 1);
    CU_ASSERT_EQUAL(image.partition_total, 5);

    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_PARTITIONS);
    record.topic.partition_count = 4;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_PARTITIONS);
    record.topic.partition_count = 10001;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_PARTITIONS);
    CU_ASSERT_EQUAL(topic->partition_count, 5);
    image_fini(&image);
}

static void
test_alter(void)
{
    struct metadata_image image;
    init_with_node(&image);
    struct setting_change settings[] = {{"storage.type", "memory", SETTING_OP_SET}};
    struct metadata_record record = {.type = METADATA_TOPIC_CREATE,
        .name = "a",
        .id = id_of(1),
        .topic.partition_count = 1,
        .replicas = on_node_1,
        .settings = settings,
        .setting_count = 1};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    struct topic_image *topic = image_find_topic(&image, "a");
    CU_ASSERT_EQUAL(settings_int(&topic->settings, TOPIC_STORAGE_TYPE), TOPIC_STORAGE_MEMORY);

    /* storage.type can be set only when the topic is created. */
    record.type = METADATA_TOPIC_ALTER;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_CONFIG);

    /* The segment size is invalid, so the valid retention.ms is not applied either. */
    struct setting_change two[] = {
        {"retention.ms", "1h", SETTING_OP_SET}, {"segment.bytes", "12", SETTING_OP_SET}};
    record.settings = two;
    record.setting_count = 2;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_FALSE(settings_is_set(&topic->settings, TOPIC_RETENTION_MS));

    two[1].value = "1m";
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    CU_ASSERT_EQUAL(settings_int(&topic->settings, TOPIC_RETENTION_MS), 3600000);

    /* Users cannot write M, but the metadata log of 0.5.0 may have it, for minutes. */
    two[0].value = "1H5M";
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    CU_ASSERT_EQUAL(settings_int(&topic->settings, TOPIC_RETENTION_MS), 3900000);

    two[0] = (struct setting_change){"retention.ms", NULL, SETTING_OP_DELETE};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    CU_ASSERT_EQUAL(settings_int(&topic->settings, TOPIC_RETENTION_MS), 604800000);

    two[0].name = "retention.msec";
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_CONFIG);
    image_fini(&image);
}

static void
test_broker_and_nodes(void)
{
    struct metadata_image image;
    init_with_node(&image);
    CU_ASSERT_EQUAL(create(&image, "a", 1, 1), 0);

    struct setting_change setting = {"log.retention.ms", "1h", SETTING_OP_SET};
    struct metadata_record record = {
        .type = METADATA_BROKER_ALTER, .node = -1, .settings = &setting, .setting_count = 1};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    struct topic_image *topic = image_find_topic(&image, "a");
    CU_ASSERT_EQUAL(settings_int(&topic->settings, TOPIC_RETENTION_MS), 3600000);
    CU_ASSERT_EQUAL(settings_source(&topic->settings, TOPIC_RETENTION_MS), SETTING_FROM_DYNAMIC);

    setting.name = "socket.path";
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_CONFIG);
    record.node = 2;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REQUEST);

    static const struct node_addresses addresses = {.host = "h", .port = 9};
    record = (struct metadata_record){
        .type = METADATA_NODE_REGISTER, .node = 0, .addresses = &addresses};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    CU_ASSERT_EQUAL(image.nodes[0].id, 0);
    CU_ASSERT_EQUAL(image_find_node(&image, 0)->addresses.port, 9);
    CU_ASSERT_PTR_NULL(image_find_node(&image, 2));

    record.node = -1;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REQUEST);
    record.type = (enum metadata_record_type)99;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REQUEST);
    image_fini(&image);
}

/** Loads an entry into the image `context`. Every truncation of the entry must be rejected. */
static int
load_entry(void *context, const struct image_entry *entry)
{
    struct image_entry truncated = *entry;
    int rc = entry->value_bytes > 0 ? image_load_entry(context, entry) : 0;
    for (truncated.value_bytes = 0; truncated.value_bytes < entry->value_bytes;
         truncated.value_bytes++)
        CU_ASSERT(image_load_entry(context, &truncated) < 0);
    return rc;
}

/** Prepares a record, loads its entries into `copy`, and commits it. */
static void
apply_and_load(
    struct metadata_image *image, struct metadata_image *copy, const struct metadata_record *record)
{
    struct metadata_delta delta;
    CU_ASSERT_EQUAL_FATAL(image_prepare(image, record, &delta), 0);
    CU_ASSERT_EQUAL(image_encode_delta(&delta, load_entry, copy), 0);
    image_commit(image, &delta);
    metadata_delta_fini(&delta);
}

static void
test_entries(void)
{
    struct metadata_image image, copy;
    struct setting_change setting = {"retention.ms", "1h", SETTING_OP_SET};
    image_init(&image, NULL);
    image_init(&copy, NULL);

    static const struct node_addresses addresses = {.host = "host", .port = 99};
    struct metadata_record node = {
        .type = METADATA_NODE_REGISTER, .node = 1, .addresses = &addresses};
    apply_and_load(&image, &copy, &node);

    struct metadata_record topic = {.type = METADATA_TOPIC_CREATE,
        .name = "orders",
        .id = id_of(5),
        .topic.partition_count = 7,
        .replicas = on_node_1,
        .settings = &setting,
        .setting_count = 1};
    apply_and_load(&image, &copy, &topic);

    image.local_boots = 4;
    CU_ASSERT_EQUAL(image_encode_local(&image, load_entry, &copy), 0);

    setting.name = "log.segment.bytes";
    setting.value = "2m";
    struct metadata_record broker = {
        .type = METADATA_BROKER_ALTER, .node = -1, .settings = &setting, .setting_count = 1};
    apply_and_load(&image, &copy, &broker);

    const struct topic_image *loaded = image_find_topic(&copy, "orders");
    CU_ASSERT_PTR_NOT_NULL_FATAL(loaded);
    CU_ASSERT_EQUAL(loaded->partition_count, 7);
    CU_ASSERT_EQUAL(memcmp(loaded->partitions, image_find_topic(&image, "orders")->partitions,
                        7 * sizeof loaded->partitions[0]),
        0);
    CU_ASSERT_EQUAL(settings_int(&loaded->settings, TOPIC_RETENTION_MS), 3600000);
    CU_ASSERT_EQUAL(settings_int(&loaded->settings, TOPIC_SEGMENT_BYTES), 2 << 20);
    CU_ASSERT_EQUAL(copy.local_boots, 4);
    CU_ASSERT_EQUAL(copy.partition_total, 7);
    CU_ASSERT_STRING_EQUAL(image_find_node(&copy, 1)->addresses.host, "host");

    image_fini(&image);
    image_fini(&copy);
}

/* A broker raises the epochs of its unreplicated partitions before it can register a reboot. */
static void
test_boots(void)
{
    struct metadata_image image;
    init_with_node(&image);
    image.local_node = 1;
    CU_ASSERT_EQUAL_FATAL(create(&image, "a", 1, 1), 0);
    const struct topic_image *topic = image_find_topic(&image, "a");

    for (int32_t boots = 0; boots <= 4; boots += 2) {
        struct metadata_record record = {.type = METADATA_NODE_REGISTER,
            .node = 1,
            .id = id_of((unsigned)boots),
            .registration.boots = boots};
        image.local_boots = boots;
        CU_ASSERT_EQUAL(image_leader_epoch(&image, topic->partitions), boots);

        for (int repetition = 0; repetition < 2; repetition++) {
            CU_ASSERT_EQUAL(apply(&image, &record), 0);
            CU_ASSERT_EQUAL(topic->partitions->leader_epoch, boots);
            CU_ASSERT_EQUAL(image_leader_epoch(&image, topic->partitions), boots);
        }
    }
    image_fini(&image);
}

static struct partition_info *
partitions_of(const struct metadata_image *image, const char *name)
{
    return image_find_topic(image, name)->partitions;
}

static void
delete_topic(struct metadata_image *image, unsigned number)
{
    const struct metadata_record record = {.type = METADATA_TOPIC_DELETE, .id = id_of(number)};
    CU_ASSERT_EQUAL_FATAL(apply(image, &record), 0);
}

static void
test_first_leader_epoch(void)
{
    struct metadata_image image, copy;
    init_with_node(&image);
    image_init(&copy, NULL);
    CU_ASSERT_FATAL(create(&image, "a", 1, 3) == 0 && create(&image, "b", 2, 1) == 0);
    partitions_of(&image, "a")[1].leader_epoch = 7;

    /* The deletion stores the epoch, and a later one with a lower epoch leaves it. */
    apply_and_load(
        &image, &copy, &(struct metadata_record){.type = METADATA_TOPIC_DELETE, .id = id_of(1)});
    CU_ASSERT_EQUAL(copy.first_leader_epoch, 8);
    delete_topic(&image, 2);
    CU_ASSERT_EQUAL_FATAL(create(&image, "a", 3, 1), 0);
    CU_ASSERT_EQUAL(partitions_of(&image, "a")[0].leader_epoch, 8);

    const struct metadata_record growth = {
        .type = METADATA_TOPIC_ADD_PARTITIONS, .id = id_of(3), .topic.partition_count = 2};
    CU_ASSERT_EQUAL_FATAL(apply(&image, &growth), 0);
    CU_ASSERT_EQUAL(partitions_of(&image, "a")[1].leader_epoch, 8);

    /* However many topics are deleted, the image can be loaded again. */
    partitions_of(&image, "a")[0].leader_epoch = INT32_MAX - CLUSTER_BOOTS_MAX;
    delete_topic(&image, 3);
    CU_ASSERT_EQUAL_FATAL(create(&image, "a", 4, 1), 0);
    image_fini(&copy);
    image_init(&copy, NULL);
    CU_ASSERT_EQUAL_FATAL(image_encode(&image, load_entry, &copy), 0);
    CU_ASSERT_EQUAL(copy.first_leader_epoch, FIRST_LEADER_EPOCH_MAX);
    CU_ASSERT_EQUAL(partitions_of(&copy, "a")[0].leader_epoch, FIRST_LEADER_EPOCH_MAX);
    image_fini(&copy);
    image_fini(&image);
}

/** Returns the epoch of a new partition after an upgrade from version 1. */
static int32_t
first_epoch_after_upgrade(int32_t boots, int32_t remaining_epoch)
{
    struct metadata_image image;
    init_with_node(&image);
    image.version = 1;
    image.nodes[0].boots = boots;

    /* Version 1 must give the same result as a broker that knows no other. */
    CU_ASSERT_EQUAL_FATAL(create(&image, "a", 1, 1), 0);
    delete_topic(&image, 1);
    CU_ASSERT_EQUAL_FATAL(create(&image, "a", 2, 1), 0);
    CU_ASSERT_EQUAL(partitions_of(&image, "a")[0].leader_epoch, 0);
    partitions_of(&image, "a")[0].leader_epoch = remaining_epoch;

    const struct metadata_record upgrade = {.type = METADATA_UPGRADE, .upgrade.version = 2};
    CU_ASSERT_FATAL(apply(&image, &upgrade) == 0 && create(&image, "b", 3, 1) == 0);
    int32_t epoch = partitions_of(&image, "b")[0].leader_epoch;
    image_fini(&image);
    return epoch;
}

static void
test_first_leader_epoch_of_version_1(void)
{
    CU_ASSERT_EQUAL(first_epoch_after_upgrade(0, 0), 1);
    CU_ASSERT_EQUAL(first_epoch_after_upgrade(4, 2), 5);
    CU_ASSERT_EQUAL(first_epoch_after_upgrade(4, 9), 10);
}

static int
keep_topic_entry(void *context, const struct image_entry *entry)
{
    if (entry->key[0] == 't')
        *(struct image_entry *)context = *entry;
    return 0;
}

static void
test_deletion_entry(void)
{
    struct metadata_image image;
    struct metadata_delta delta;
    struct image_entry entry;
    init_with_node(&image);
    CU_ASSERT_EQUAL(create(&image, "a", 1, 1), 0);

    struct metadata_record record = {.type = METADATA_TOPIC_DELETE, .id = id_of(1)};
    CU_ASSERT_EQUAL_FATAL(image_prepare(&image, &record, &delta), 0);
    CU_ASSERT_EQUAL_FATAL(image_encode_delta(&delta, keep_topic_entry, &entry), 0);
    CU_ASSERT_EQUAL(entry.value_bytes, 0);
    CU_ASSERT_EQUAL(entry.key_bytes, 17);

    metadata_delta_fini(&delta);
    CU_ASSERT_PTR_NOT_NULL(image_find_topic(&image, "a"));

    uint8_t newer[] = {9, 0};
    entry = (struct image_entry){.key = {'t'}, .key_bytes = 17, .value = newer, .value_bytes = 2};
    CU_ASSERT_EQUAL(image_load_entry(&image, &entry), -BUS_ERR_DATA_VERSION);
    newer[0] = PACK_FORMAT_VERSION - 1;
    CU_ASSERT_EQUAL(image_load_entry(&image, &entry), -BUS_ERR_DATA_VERSION);

    newer[0] = PACK_FORMAT_VERSION;
    entry.key[0] = '?';
    CU_ASSERT_EQUAL(image_load_entry(&image, &entry), -BUS_ERR_DATA_VERSION);
    entry.key_bytes = 0;
    CU_ASSERT_EQUAL(image_load_entry(&image, &entry), -BUS_ERR_CORRUPT_MESSAGE);
    image_fini(&image);
}

static void
test_collisions(void)
{
    struct metadata_image image;
    init_with_node(&image);
    const char *names[] = {"a.b_c", "a_b.d", "a.b", "a.bb.c", "_a", "a_b.c.", "a.b.c_d"};
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++)
        CU_ASSERT_EQUAL(create(&image, names[i], i + 1, 1), 0);

    const char *similar[] = {"a_b.c", "a.b.c", "a_b_c", "a.b_d", "a_b", ".a", "a.b_c_"};
    for (unsigned i = 0; i < sizeof similar / sizeof *similar; i++)
        CU_ASSERT_EQUAL(create(&image, similar[i], 99, 1), -BUS_ERR_INVALID_TOPIC_EXCEPTION);
    image_fini(&image);
}

static void
set_sources(struct metadata_image *image, unsigned number, const char *sources)
{
    struct setting_change change = {"access.sources", sources, SETTING_OP_SET};
    struct metadata_record record = {
        .type = METADATA_TOPIC_ALTER, .id = id_of(number), .settings = &change, .setting_count = 1};
    CU_ASSERT_EQUAL(apply(image, &record), 0);
}

static void
expect_dependents(const struct metadata_image *image, const char *origin, const char *expected)
{
    char names[100] = "", *end = names;
    struct dependent_iter iter = dependents_of(image, origin);
    for (const struct topic_image *topic; (topic = dependent_next(&iter));)
        end += snprintf(end, sizeof names - (size_t)(end - names), "%.20s ", topic->name);
    CU_ASSERT_STRING_EQUAL(names, expected);
}

static int
load_into(void *image, const struct image_entry *entry)
{
    return image_load_entry(image, entry);
}

static void
ignore_delta(void *context, const struct metadata_delta *delta)
{
    (void)context;
    (void)delta;
}

static void
test_dependents(void)
{
    struct metadata_image image, snapshot;
    init_with_node(&image);
    const char *names[] = {"dead", "q.own", "q", "q.dead", "q.other", "q-x.dead", "qq.dead"};
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++)
        CU_ASSERT_EQUAL(create(&image, names[i], i + 1, 1), 0);
    expect_dependents(&image, "q", "q.dead ");

    /* Only a topic that its name does not lead to is visited for every origin. */
    set_sources(&image, 2, "q");
    CU_ASSERT_PTR_NULL(image.with_unrelated_origin);
    set_sources(&image, 1, "r,q");
    expect_dependents(&image, "q", "q.dead q.own dead ");

    image_init(&snapshot, NULL);
    CU_ASSERT_EQUAL(image_encode(&image, load_into, &snapshot), 0);
    set_sources(&image, 1, "");
    expect_dependents(&image, "r", "");
    image_install(&image, &snapshot, ignore_delta, NULL);
    image_fini(&snapshot);
    expect_dependents(&image, "r", "dead ");

    struct metadata_record deletion = {.type = METADATA_TOPIC_DELETE, .id = id_of(1)};
    CU_ASSERT_EQUAL(apply(&image, &deletion), 0);
    CU_ASSERT_PTR_NULL(image.with_unrelated_origin);
    image_fini(&image);
}

static const struct unit_case cases[] = {
    {"names are checked at their limits", test_names},
    {"topics are found by name, id and index", test_create_and_find},
    {"names that differ only in . and _ collide", test_collisions},
    {"the dependents of a topic are found without a scan", test_dependents},
    {"invalid topic creations are rejected", test_create_rejections},
    {"the delta takes ownership of a deleted topic", test_delete},
    {"partitions can only be added, and existing ones keep their state", test_add_partitions},
    {"settings change atomically", test_alter},
    {"broker settings and nodes are applied", test_broker_and_nodes},
    {"stored entries reproduce the image", test_entries},
    {"leader epochs increase with each reboot", test_boots},
    {"a new partition starts above the epochs of deleted ones", test_first_leader_epoch},
    {"version 1 starts at epoch 0, and its upgrade above", test_first_leader_epoch_of_version_1},
    {"a deletion removes its entry, and newer formats are rejected", test_deletion_entry},
    {NULL, NULL},
};

void
register_metadata_image(void)
{
    unit_register("metadata_image", cases);
}
