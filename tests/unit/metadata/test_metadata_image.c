/* SPDX-License-Identifier: Apache-2.0
 * Tests of the metadata image: applying records, lookups, and stored entries.
 */
#include "metadata/image.h"

#include "base/buf.h"
#include "base/err.h"
#include "lib/metadata_apply.h"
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
        .count = partitions,
        .replicas = on_node_1};
    return apply(image, &record);
}

static void
init_with_node(struct metadata_image *image)
{
    struct metadata_record node = {.type = METADATA_NODE_REGISTER, .node = 1, .name = ""};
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
    CU_ASSERT_EQUAL(create(&image, "a_b", 2, 1), -BUS_ERR_INVALID_TOPIC_EXCEPTION);
    CU_ASSERT_EQUAL(create(&image, "c", 1, 1), -BUS_ERR_INVALID_REQUEST);
    CU_ASSERT_EQUAL(create(&image, "c", 2, 0), -BUS_ERR_INVALID_PARTITIONS);
    CU_ASSERT_EQUAL(create(&image, "c", 2, -1), -BUS_ERR_INVALID_PARTITIONS);
    CU_ASSERT_EQUAL(create(&image, "c", 2, 10001), -BUS_ERR_INVALID_PARTITIONS);
    CU_ASSERT_EQUAL(create(&image, "c", 2, 10000), 0);
    CU_ASSERT_EQUAL(create(&image, "d", 3, 9999), 0);
    CU_ASSERT_EQUAL(create(&image, "e", 4, 1), -BUS_ERR_POLICY_VIOLATION);
    CU_ASSERT_EQUAL(image.topic_count, 3);
    struct metadata_record record = {.type = METADATA_TOPIC_DELETE, .id = id_of(2)};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    record = (struct metadata_record){.type = METADATA_TOPIC_CREATE,
        .name = "e",
        .id = id_of(4),
        .count = 1,
        .replicas = {{1, 2}, 2}};
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    record.replicas = (struct replica_assignment){{1, 1}, 2};
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REPLICA_ASSIGNMENT);
    record.replicas.count = 0;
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
    struct metadata_record record = {
        .type = METADATA_TOPIC_ADD_PARTITIONS, .id = id_of(1), .count = 5, .replicas = on_node_1};
    CU_ASSERT_EQUAL_FATAL(image_apply(&image, &record, &delta), 0);
    CU_ASSERT_EQUAL(delta.first_partition, 3);
    metadata_delta_fini(&delta);
    CU_ASSERT_PTR_EQUAL(image_find_topic(&image, "a"), topic);
    CU_ASSERT_EQUAL(topic->partition_count, 5);
    CU_ASSERT_EQUAL(topic->partitions[2].leader_epoch, 9);
    CU_ASSERT_EQUAL(topic->partitions[4].leader, 1);
    CU_ASSERT_EQUAL(image.partition_total, 5);
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_PARTITIONS);
    record.count = 4;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_PARTITIONS);
    record.count = 10001;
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
        .count = 1,
        .replicas = on_node_1,
        .settings = settings,
        .setting_count = 1};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    struct topic_image *topic = image_find_topic(&image, "a");
    CU_ASSERT_EQUAL(settings_int(&topic->settings, TOPIC_STORAGE_TYPE), TOPIC_STORAGE_MEMORY);
    record.type = METADATA_TOPIC_ALTER;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_CONFIG);
    struct setting_change two[] = {
        {"retention.ms", "1h", SETTING_OP_SET}, {"segment.bytes", "12", SETTING_OP_SET}};
    record.settings = two;
    record.setting_count = 2;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_CONFIG);
    CU_ASSERT_FALSE(settings_is_set(&topic->settings, TOPIC_RETENTION_MS));
    two[1].value = "1m";
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    CU_ASSERT_EQUAL(settings_int(&topic->settings, TOPIC_RETENTION_MS), 3600000);
    two[0] = (struct setting_change){"retention.ms", NULL, SETTING_OP_DELETE};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    CU_ASSERT_EQUAL(settings_int(&topic->settings, TOPIC_RETENTION_MS), 604800000);
    two[0].name = "retention.msec";
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_CONFIG);
    image_fini(&image);
}

static void
test_broker_and_ids(void)
{
    struct metadata_image image;
    struct metadata_delta delta;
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
    record = (struct metadata_record){.type = METADATA_PRODUCER_IDS, .count = 1000};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    CU_ASSERT_EQUAL(image_apply(&image, &record, &delta), 0);
    CU_ASSERT_EQUAL(delta.first_producer_id, 1000);
    metadata_delta_fini(&delta);
    record.count = CLUSTER_PRODUCER_BLOCK + 1;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REQUEST);
    record = (struct metadata_record){
        .type = METADATA_NODE_REGISTER, .node = 0, .name = "h", .count = 9};
    CU_ASSERT_EQUAL(apply(&image, &record), 0);
    CU_ASSERT_EQUAL(image.nodes[0].id, 0);
    CU_ASSERT_EQUAL(image_find_node(&image, 0)->port, 9);
    CU_ASSERT_PTR_NULL(image_find_node(&image, 2));
    record.node = -1;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REQUEST);
    record.type = (enum metadata_record_type)99;
    CU_ASSERT_EQUAL(apply(&image, &record), -BUS_ERR_INVALID_REQUEST);
    image_fini(&image);
}

/** Prepares a record, loads its entry into `copy`, and commits it. */
static void
apply_and_load(
    struct metadata_image *image, struct metadata_image *copy, const struct metadata_record *record)
{
    struct metadata_delta delta;
    struct image_entry entry;
    struct buf buffer;
    buf_init(&buffer);
    CU_ASSERT_EQUAL_FATAL(image_prepare(image, record, &delta), 0);
    CU_ASSERT_EQUAL_FATAL(image_encode_delta(&delta, &buffer, &entry), 0);
    CU_ASSERT_EQUAL(image_load_entry(copy, &entry), 0);
    image_commit(image, &delta);
    metadata_delta_fini(&delta);
    /* Every truncation of the entry must be rejected. */
    size_t bytes = entry.value_bytes;
    for (entry.value_bytes = 0; entry.value_bytes < bytes; entry.value_bytes++)
        CU_ASSERT(image_load_entry(copy, &entry) < 0);
    buf_fini(&buffer);
}

static void
test_entries(void)
{
    struct metadata_image image, copy;
    struct setting_change setting = {"retention.ms", "1h", SETTING_OP_SET};
    image_init(&image, NULL);
    image_init(&copy, NULL);
    struct metadata_record node = {
        .type = METADATA_NODE_REGISTER, .node = 1, .name = "host", .count = 99};
    apply_and_load(&image, &copy, &node);
    struct metadata_record topic = {.type = METADATA_TOPIC_CREATE,
        .name = "orders",
        .id = id_of(5),
        .count = 7,
        .replicas = on_node_1,
        .settings = &setting,
        .setting_count = 1};
    apply_and_load(&image, &copy, &topic);
    struct metadata_record ids = {.type = METADATA_PRODUCER_IDS, .count = 10};
    apply_and_load(&image, &copy, &ids);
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
    CU_ASSERT_EQUAL(copy.next_producer_id, 10);
    CU_ASSERT_EQUAL(copy.partition_total, 7);
    CU_ASSERT_STRING_EQUAL(image_find_node(&copy, 1)->host, "host");
    image_fini(&image);
    image_fini(&copy);
}

/* The first recorded boot does not raise the epoch, because no client has seen an earlier one. */
static void
test_boots(void)
{
    struct metadata_image image, copy;
    init_with_node(&image);
    image_init(&copy, NULL);
    struct metadata_record node = {
        .type = METADATA_NODE_REGISTER, .node = 1, .name = "host", .count = 99};
    apply_and_load(&image, &copy, &node);
    CU_ASSERT_EQUAL_FATAL(create(&image, "a", 1, 1), 0);
    const struct partition_info *partition = &image_find_topic(&image, "a")->partitions[0];
    for (unsigned boot = 1; boot <= 3; boot++) {
        struct metadata_record record = {.type = METADATA_NODE_BOOT, .node = 1, .id = id_of(boot)};
        apply_and_load(&image, &copy, &record);
        CU_ASSERT_EQUAL(apply(&image, &record), 0);
        CU_ASSERT_EQUAL(image_leader_epoch(&image, partition), (int32_t)boot - 1);
        CU_ASSERT_EQUAL(image_leader_epoch(&copy, partition), (int32_t)boot - 1);
    }
    CU_ASSERT_EQUAL(apply(&image, &node), 0);
    CU_ASSERT_EQUAL(image_leader_epoch(&image, partition), 2);
    struct metadata_record unknown = {.type = METADATA_NODE_BOOT, .node = 7, .id = id_of(1)};
    CU_ASSERT_EQUAL(apply(&image, &unknown), -BUS_ERR_INVALID_REQUEST);
    image_fini(&image);
    image_fini(&copy);
}

static void
test_deletion_entry(void)
{
    struct metadata_image image;
    struct metadata_delta delta;
    struct image_entry entry;
    struct buf buffer;
    buf_init(&buffer);
    init_with_node(&image);
    CU_ASSERT_EQUAL(create(&image, "a", 1, 1), 0);
    struct metadata_record record = {.type = METADATA_TOPIC_DELETE, .id = id_of(1)};
    CU_ASSERT_EQUAL_FATAL(image_prepare(&image, &record, &delta), 0);
    CU_ASSERT_EQUAL_FATAL(image_encode_delta(&delta, &buffer, &entry), 0);
    CU_ASSERT_EQUAL(entry.value_bytes, 0);
    CU_ASSERT_EQUAL(entry.key_bytes, 17);
    metadata_delta_fini(&delta);
    CU_ASSERT_PTR_NOT_NULL(image_find_topic(&image, "a"));
    uint8_t newer[] = {9, 0};
    entry = (struct image_entry){.key = {'t'}, .key_bytes = 17, .value = newer, .value_bytes = 2};
    CU_ASSERT_EQUAL(image_load_entry(&image, &entry), -BUS_ERR_DATA_VERSION);
    newer[0] = 1;
    entry.key[0] = '?';
    CU_ASSERT_EQUAL(image_load_entry(&image, &entry), -BUS_ERR_DATA_VERSION);
    entry.key_bytes = 0;
    CU_ASSERT_EQUAL(image_load_entry(&image, &entry), -BUS_ERR_CORRUPT_MESSAGE);
    buf_fini(&buffer);
    image_fini(&image);
}

static const struct unit_case cases[] = {
    {"names are checked at their limits", test_names},
    {"topics are found by name, id and index", test_create_and_find},
    {"invalid topic creations are rejected", test_create_rejections},
    {"the delta takes ownership of a deleted topic", test_delete},
    {"partitions can only be added, and existing ones keep their state", test_add_partitions},
    {"settings change atomically", test_alter},
    {"broker settings, producer ids and nodes are applied", test_broker_and_ids},
    {"stored entries reproduce the image", test_entries},
    {"leader epochs increase with each reboot", test_boots},
    {"a deletion removes its entry, and newer formats are rejected", test_deletion_entry},
    {NULL, NULL},
};

void
register_metadata_image(void)
{
    unit_register("metadata_image", cases);
}
