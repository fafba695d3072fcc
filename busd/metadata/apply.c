/* SPDX-License-Identifier: Apache-2.0
 * Applying metadata records: validate a record, prepare its delta without modifying the image, then
 * commit the delta.
 */
#include "base/check.h"
#include "base/err.h"
#include "metadata/apply_security.h"
#include "metadata/image_internal.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

bool
topic_name_is_internal(const char *name)
{
    return strcmp(name, "__consumer_offsets") == 0 || strcmp(name, "__transaction_state") == 0 ||
           strcmp(name, "__share_group_state") == 0 || strcmp(name, "__cluster_metadata") == 0;
}

int
topic_check_name(const char *name)
{
    static const char allowed[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    size_t n = name ? strlen(name) : 0;
    if (n == 0)
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "the topic name is empty: use 1 to %d letters, digits, '.', '_' or '-'",
            CLUSTER_TOPIC_NAME_MAX);
    if (n > CLUSTER_TOPIC_NAME_MAX)
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "topic name \"%.40s…\" is %zu bytes long; at most %d are allowed", name, n,
            CLUSTER_TOPIC_NAME_MAX);
    if (strcmp(name, ".") == 0 || strcmp(name, "..") == 0)
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "a topic cannot be named \"%s\": choose another name", name);
    if (name[strspn(name, allowed)] != '\0')
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "topic name \"%.100s\" contains an invalid character; use only letters, digits, '.', "
            "'_' and '-'",
            name);
    return 0;
}

int
topic_check_partition_count(int32_t count)
{
    if (count < 1 || count > CLUSTER_PARTITIONS_MAX)
        return err_set(BUS_ERR_INVALID_PARTITIONS,
            "invalid partition count %" PRId32 ": expected 1 to %d", count, CLUSTER_PARTITIONS_MAX);
    return 0;
}

/** Returns true if two names are equal when '.' and '_' are treated alike, as in metric names. */
static bool
names_collide(const char *a, const char *b)
{
    for (; *a && *b; a++, b++) {
        char x = *a == '.' ? '_' : *a;
        char y = *b == '.' ? '_' : *b;
        if (x != y)
            return false;
    }
    return *a == *b;
}

static int
check_new_name(const struct metadata_image *image, const char *name)
{
    int rc = topic_check_name(name);
    if (rc < 0)
        return rc;
    if (image_find_topic(image, name))
        return err_set(BUS_ERR_TOPIC_ALREADY_EXISTS,
            "topic \"%s\" already exists: choose another name, or alter the existing topic", name);
    for (size_t i = 0; i < image->topic_count && strpbrk(name, "._"); i++)
        if (names_collide(image->by_name[i]->name, name))
            return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
                "topic \"%.100s\" collides with existing topic \"%.100s\" (the names differ only "
                "in '.' and '_'): choose another name",
                name, image->by_name[i]->name);
    return 0;
}

static int
check_replicas(const struct metadata_image *image, const struct replica_assignment *replicas)
{
    if (replicas->count < 1 || replicas->count > CLUSTER_REPLICAS_MAX)
        return err_set(BUS_ERR_INVALID_REPLICATION_FACTOR,
            "invalid replication factor %" PRId32 ": expected 1 to %d", replicas->count,
            CLUSTER_REPLICAS_MAX);
    for (int32_t i = 0; i < replicas->count; i++) {
        if (!image_find_node(image, replicas->nodes[i]))
            return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
                "node %" PRId32 " is not part of the cluster", replicas->nodes[i]);
        for (int32_t j = 0; j < i; j++)
            if (replicas->nodes[i] == replicas->nodes[j])
                return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
                    "node %" PRId32 " is listed twice for one partition", replicas->nodes[i]);
    }
    return 0;
}

static int
check_partition_limit(const struct metadata_image *image, int32_t added)
{
    int64_t max = settings_int(&image->settings, BROKER_PARTITIONS_MAX);
    if (image->partition_total + added <= max)
        return 0;
    return err_set(BUS_ERR_POLICY_VIOLATION,
        "cannot add %" PRId32 " partitions: %" PRId64 " exist and partitions.max is %" PRId64,
        added, image->partition_total, max);
}

static int
apply_setting_changes(
    struct settings *settings, const struct metadata_record *record, bool is_create)
{
    for (size_t i = 0; i < record->setting_count; i++) {
        const struct setting_change *change = &record->settings[i];
        int id = settings_find(settings->table, change->name);
        if (id < 0)
            return id;
        if (!is_create && settings->table == &setting_table_topic && id == TOPIC_STORAGE_TYPE)
            return err_set(BUS_ERR_INVALID_CONFIG,
                "storage.type cannot be changed after a topic is created: create a new topic");
        if (settings->table->defs[id].when == SETTING_RESTART)
            return err_set(BUS_ERR_INVALID_CONFIG,
                "%s cannot be changed while busd is running: set it in busd.conf and restart",
                change->name);
        int rc = settings_alter(settings, (unsigned)id, change->op, change->value);
        if (rc < 0)
            return rc;
    }
    return settings->table == &setting_table_topic ? settings_check_topic(settings) : 0;
}

static void
assign_replicas(struct topic_image *topic, int32_t first, const struct replica_assignment *replicas)
{
    MUST(first >= 0 && first < topic->partition_count);
    MUST(replicas->count >= 1 && replicas->count <= CLUSTER_REPLICAS_MAX);
    for (int32_t i = first; i < topic->partition_count; i++) {
        struct partition_info *partition = &topic->partitions[i];
        partition->leader = replicas->nodes[0];
        partition->replica_count = partition->isr_count = replicas->count;
        for (int32_t j = 0; j < replicas->count; j++)
            partition->replicas[j] = partition->isr[j] = replicas->nodes[j];
    }
}

static int
prepare_create(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    static const struct uuid zero_id;
    int rc = check_new_name(image, record->name);
    if (rc == 0)
        rc = topic_check_partition_count(record->count);
    if (rc == 0)
        rc = check_replicas(image, &record->replicas);
    if (rc == 0)
        rc = check_partition_limit(image, record->count);
    if (rc == 0)
        rc = image_reserve_topic(image);
    if (rc < 0)
        return rc;
    if (memcmp(&record->id, &zero_id, sizeof zero_id) == 0 ||
        image_find_topic_by_id(image, &record->id))
        return err_set(
            BUS_ERR_INVALID_REQUEST, "the id of the new topic is zero or already in use");
    delta->next = topic_image_new(image, record->name, record->count);
    if (!delta->next)
        return err_no_memory();
    delta->next->id = record->id;
    assign_replicas(delta->next, 0, &record->replicas);
    return apply_setting_changes(&delta->next->settings, record, true);
}

static int
find_topic(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    delta->topic = image_find_topic_by_id(image, &record->id);
    return delta->topic ? 0 : err_set(BUS_ERR_UNKNOWN_TOPIC_ID, "no topic has this id");
}

/** Sets delta->next to a copy of the topic that has `partition_count` partitions. */
static int
copy_topic(struct metadata_image *image, struct metadata_delta *delta, int32_t partition_count)
{
    const struct topic_image *old = delta->topic;
    MUST(!delta->next && partition_count >= old->partition_count);
    struct topic_image *next = topic_image_new(image, old->name, partition_count);
    if (!next)
        return err_no_memory();
    delta->next = next;
    next->id = old->id;
    memcpy(next->partitions, old->partitions,
        (size_t)old->partition_count * sizeof old->partitions[0]);
    return settings_copy(&next->settings, &old->settings);
}

static int
prepare_add_partitions(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    int rc = find_topic(image, record, delta);
    if (rc == 0)
        rc = topic_check_partition_count(record->count);
    if (rc < 0)
        return rc;
    int32_t old = delta->topic->partition_count;
    if (record->count <= old)
        return err_set(BUS_ERR_INVALID_PARTITIONS,
            "topic \"%s\" has %" PRId32
            " partitions; the count can only be increased, not set to %" PRId32,
            delta->topic->name, old, record->count);
    rc = check_replicas(image, &record->replicas);
    if (rc == 0)
        rc = check_partition_limit(image, record->count - old);
    if (rc == 0)
        rc = copy_topic(image, delta, record->count);
    if (rc < 0)
        return rc;
    delta->first_partition = old;
    assign_replicas(delta->next, old, &record->replicas);
    return 0;
}

static int
prepare_alter(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    int rc = find_topic(image, record, delta);
    if (rc == 0)
        rc = copy_topic(image, delta, delta->topic->partition_count);
    return rc < 0 ? rc : apply_setting_changes(&delta->next->settings, record, false);
}

static int
prepare_broker(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    if (record->node != -1 && !image_find_node(image, record->node))
        return err_set(
            BUS_ERR_INVALID_REQUEST, "node %" PRId32 " is not part of the cluster", record->node);
    int rc = settings_copy(&delta->settings, &image->settings);
    return rc < 0 ? rc : apply_setting_changes(&delta->settings, record, false);
}

static int
prepare_node(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    size_t n = record->name ? strlen(record->name) : 0;
    if (record->node < 0 || record->node > CLUSTER_NODE_ID_MAX || n > CLUSTER_HOST_BYTES_MAX ||
        record->count < 0 || record->count > UINT16_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "cannot register node %" PRId32 ": id, host or port is out of range", record->node);
    const struct node_info *old = image_find_node(image, record->node);
    if (old) {
        delta->node.boot = old->boot;
        delta->node.boots = old->boots;
    }
    delta->node.id = record->node;
    delta->node.port = record->count;
    if (n > 0)
        memcpy(delta->node.host, record->name, n);
    return image_reserve_node(image);
}

static int
prepare_boot(const struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    static const struct uuid unknown;
    const struct node_info *old = image_find_node(image, record->node);
    if (!old || old->boots == CLUSTER_BOOTS_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "node %" PRId32 " is not part of the cluster, or its reboot count is at the limit",
            record->node);
    delta->node = *old;
    delta->node.boot = record->id;
    if (memcmp(&old->boot, &unknown, sizeof unknown) != 0 &&
        memcmp(&old->boot, &record->id, sizeof record->id) != 0)
        delta->node.boots++;
    return 0;
}

static int
prepare_producer_ids(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    if (record->count < 1 || record->count > CLUSTER_PRODUCER_BLOCK ||
        image->next_producer_id > INT64_MAX - record->count)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "invalid producer id block size %" PRId32 ": expected 1 to %d", record->count,
            CLUSTER_PRODUCER_BLOCK);
    delta->first_producer_id = image->next_producer_id;
    delta->producer_id_count = record->count;
    return 0;
}

static int
prepare_record(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    switch (record->type) {
    case METADATA_TOPIC_CREATE:
        return prepare_create(image, record, delta);
    case METADATA_TOPIC_DELETE:
        return find_topic(image, record, delta);
    case METADATA_TOPIC_ADD_PARTITIONS:
        return prepare_add_partitions(image, record, delta);
    case METADATA_TOPIC_ALTER:
        return prepare_alter(image, record, delta);
    case METADATA_BROKER_ALTER:
        return prepare_broker(image, record, delta);
    case METADATA_NODE_REGISTER:
        return prepare_node(image, record, delta);
    case METADATA_NODE_BOOT:
        return prepare_boot(image, record, delta);
    case METADATA_PRODUCER_IDS:
        return prepare_producer_ids(image, record, delta);
    case METADATA_ACL_ADD:
        return security_prepare_acl(image, record, delta);
    case METADATA_ACL_REMOVE:
        return security_find_acl(image, record, delta);
    case METADATA_USER_SET:
        return security_prepare_user(image, record, delta);
    case METADATA_USER_REMOVE:
        return security_find_user(image, record, delta);
    }
    return err_set(BUS_ERR_INVALID_REQUEST, "unknown metadata record type %d", (int)record->type);
}

int
image_prepare(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    *delta = (struct metadata_delta){.type = record->type, .image = image};
    settings_init(
        &delta->settings, &setting_table_broker, SETTING_FROM_DYNAMIC, image->settings.parent);
    int rc = prepare_record(image, record, delta);
    if (rc < 0)
        metadata_delta_fini(delta);
    return rc;
}

static void
commit_add_partitions(struct metadata_image *image, struct metadata_delta *delta)
{
    struct topic_image *topic = delta->topic, *next = delta->next;
    struct partition_info *partitions = topic->partitions;
    MUST(next->partition_count > topic->partition_count);
    image->partition_total += next->partition_count - topic->partition_count;
    topic->partitions = next->partitions;
    topic->partition_count = next->partition_count;
    next->partitions = partitions;
}

void
image_commit(struct metadata_image *image, struct metadata_delta *delta)
{
    MUST(!delta->committed && delta->image == image);
    switch (delta->type) {
    case METADATA_TOPIC_CREATE:
        image_add_topic(image, delta->next);
        delta->topic = delta->next;
        delta->next = NULL;
        break;
    case METADATA_TOPIC_DELETE:
        image_remove_topic(image, delta->topic);
        break;
    case METADATA_TOPIC_ADD_PARTITIONS:
        commit_add_partitions(image, delta);
        break;
    case METADATA_TOPIC_ALTER:
        settings_swap(&delta->topic->settings, &delta->next->settings);
        break;
    case METADATA_BROKER_ALTER:
        settings_swap(&image->settings, &delta->settings);
        break;
    case METADATA_NODE_REGISTER:
    case METADATA_NODE_BOOT:
        image_set_node(image, &delta->node);
        break;
    case METADATA_PRODUCER_IDS:
        MUST(delta->first_producer_id == image->next_producer_id);
        image->next_producer_id += delta->producer_id_count;
        break;
    case METADATA_ACL_ADD:
    case METADATA_ACL_REMOVE:
    case METADATA_USER_SET:
    case METADATA_USER_REMOVE:
        security_commit(image, delta);
        break;
    }
    delta->committed = true;
}

void
metadata_delta_fini(struct metadata_delta *delta)
{
    topic_image_free(&delta->next);
    if (delta->committed && delta->type == METADATA_TOPIC_DELETE)
        topic_image_free(&delta->topic);
    settings_fini(&delta->settings);
    security_delta_fini(delta);
    delta->topic = NULL;
}
