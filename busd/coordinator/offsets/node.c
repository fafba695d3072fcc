/* SPDX-License-Identifier: Apache-2.0
 * The format of topics, groups and offsets in the snapshot of the state log.
 */
#include "coordinator/offsets/node.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "coordinator/offsets/cache.h"
#include "coordinator/offsets/offsets_internal.h"
#include "metastore/metastore.h"
#include "protocol/messages.h"

#include <string.h>

enum { ENTRY_KEY_BYTES = 1 + 4 + 4 + 4 };

/* ---- saving ---------------------------------------------------------------------------------- */

struct snapshot_key
offsets_node_key(const struct snapshot_node *node)
{
    if (node->kind == SNAPSHOT_GROUP)
        return snapshot_key_of(SNAPSHOT_GROUP, ((const struct offsets_group *)node)->number);
    if (node->kind == SNAPSHOT_TOPIC)
        return snapshot_key_of(SNAPSHOT_TOPIC, ((const struct offsets_topic *)node)->number);

    const struct offsets_entry *entry = (const struct offsets_entry *)node;
    struct snapshot_key key = snapshot_key_of(SNAPSHOT_OFFSET, entry->group->number);
    bytes_put_u32(key.bytes + 5, entry->topic->number);
    bytes_put_i32(key.bytes + 9, entry->partition);
    key.n = ENTRY_KEY_BYTES;
    return key;
}

static struct bytes
bytes_of(const char *text)
{
    return (struct bytes){(const uint8_t *)text, text ? (int32_t)strlen(text) : 0};
}

static void
put_topic(struct buf *out, const struct offsets_topic *topic)
{
    const struct stored_topic value = {.topic_id = topic->id, .name = bytes_of(topic->name)};
    snapshot_value_encode(&stored_topic_schema, &value, out);
}

static void
put_group(struct buf *out, const struct offsets_group *group)
{
    const struct stored_group value = {.uptime_ms = group->metadata_uptime_ms,
        .name = bytes_of(group->name),
        .metadata = {group->metadata, (int32_t)group->metadata_bytes}};
    snapshot_value_encode(&stored_group_schema, &value, out);
}

static void
put_entry(struct buf *out, const struct offsets_entry *entry)
{
    const struct stored_offset value = {.offset = entry->offset,
        .leader_epoch = entry->leader_epoch,
        .commit_ms = entry->commit_ms,
        .uptime_ms = entry->uptime_ms,
        .retention_ms = entry->retention_ms,
        .read_epoch = entry->read_epoch,
        .metadata = bytes_of(entry->metadata)};
    snapshot_value_encode(&stored_offset_schema, &value, out);
}

void
offsets_node_pack(const struct snapshot_node *node, struct buf *out)
{
    if (node->kind == SNAPSHOT_GROUP)
        put_group(out, (const struct offsets_group *)node);
    else if (node->kind == SNAPSHOT_TOPIC)
        put_topic(out, (const struct offsets_topic *)node);
    else
        put_entry(out, (const struct offsets_entry *)node);
}

/* ---- loading -------------------------------------------------------------------------------- */

static int
append_node(
    struct snapshot_node ***list, size_t *count, size_t *capacity, struct snapshot_node *node)
{
    if (!ARRAY_RESERVE(*list, *capacity, *count + 1))
        return -BUS_ERR_NO_MEMORY;
    (*list)[(*count)++] = node;
    return 0;
}

static uint32_t
number_of(const struct snapshot_node *node)
{
    MUST(node->kind != SNAPSHOT_OFFSET);
    return node->kind == SNAPSHOT_GROUP ? ((const struct offsets_group *)node)->number
                                        : ((const struct offsets_topic *)node)->number;
}

static int
compare_number(const void *key, const void *item)
{
    uint32_t a = *(const uint32_t *)key, b = number_of(*(struct snapshot_node *const *)item);
    return (a > b) - (a < b);
}

static struct snapshot_node *
find_node(struct snapshot_node *const *list, size_t count, uint32_t number)
{
    size_t at = array_lower_bound(&number, list, count, sizeof *list, compare_number);
    return at < count && number_of(list[at]) == number ? list[at] : NULL;
}

/** Returns a NUL-terminated copy, valid until the next call, or NULL if out of memory. */
static const char *
text_of(struct offsets *o, struct bytes text)
{
    buf_clear(&o->scratch);
    buf_put(&o->scratch, text.data, (size_t)text.len);
    buf_put(&o->scratch, "", 1);
    return buf_failed(&o->scratch) ? NULL : (const char *)o->scratch.data;
}

static void
reserve_number(struct offsets *o, uint32_t number)
{
    if (number >= o->next_number)
        o->next_number = number + 1;
}

static int
load_topic(struct offsets *o, const struct metastore_entry *stored)
{
    struct offsets_loader *loader = &o->loader;
    struct stored_topic value;
    int rc = snapshot_value_decode(&stored_topic_schema, stored, &value);
    if (rc < 0)
        return rc;
    if (value.name.len == 0)
        return snapshot_fail_malformed(stored);

    const char *name = text_of(o, value.name);
    uint32_t number = bytes_get_u32((const uint8_t *)stored->key + 1);
    struct offsets_topic *topic = name ? offsets_topic_add(o, name, &value.topic_id, number) : NULL;
    if (!topic)
        return err_no_memory();
    snapshot_mark_loaded(o->log, &topic->node);
    reserve_number(o, number);
    return append_node(
        &loader->topics, &loader->topic_count, &loader->topic_capacity, &topic->node);
}

static int
load_group(struct offsets *o, const struct metastore_entry *stored)
{
    struct offsets_loader *loader = &o->loader;
    struct stored_group value;
    int rc = snapshot_value_decode(&stored_group_schema, stored, &value);
    if (rc < 0)
        return rc;

    const char *name = text_of(o, value.name);
    if (name && offsets_group_find(o, name))
        return snapshot_fail_malformed(stored);
    struct offsets_group *group = name ? offsets_group_get(o, name) : NULL;
    if (!group)
        return err_no_memory();
    group->number = bytes_get_u32((const uint8_t *)stored->key + 1);
    reserve_number(o, group->number);

    group->metadata_uptime_ms = value.uptime_ms;
    if (value.metadata.len > 0)
        rc = offsets_group_set_metadata(
            o, group, value.metadata.data, (size_t)value.metadata.len, value.uptime_ms);
    snapshot_mark_loaded(o->log, &group->node);
    return rc < 0 ? rc
                  : append_node(&loader->groups, &loader->group_count, &loader->group_capacity,
                        &group->node);
}

static int
fill_entry(struct offsets *o, struct offsets_entry *entry, const struct stored_offset *value)
{
    snapshot_mark_loaded(o->log, &entry->node);
    entry->offset = value->offset;
    entry->leader_epoch = value->leader_epoch;
    entry->commit_ms = value->commit_ms;
    entry->uptime_ms = value->uptime_ms;
    entry->retention_ms = value->retention_ms;
    entry->read_epoch = (int32_t)max_i64(value->read_epoch, 0);
    return offsets_entry_set_metadata(
        o, entry, (const char *)value->metadata.data, (size_t)value->metadata.len);
}

static int
load_entry(struct offsets *o, const struct metastore_entry *stored)
{
    struct offsets_loader *loader = &o->loader;
    const uint8_t *key = stored->key;
    struct stored_offset value;
    int rc = snapshot_value_decode(&stored_offset_schema, stored, &value);
    if (rc < 0)
        return rc;
    if (stored->key_bytes != ENTRY_KEY_BYTES)
        return snapshot_fail_malformed(stored);

    struct snapshot_node *group =
        find_node(loader->groups, loader->group_count, bytes_get_u32(key + 1));
    struct snapshot_node *topic =
        find_node(loader->topics, loader->topic_count, bytes_get_u32(key + 5));
    if (!group || !topic)
        return snapshot_fail_malformed(stored);

    struct offsets_entry *entry = offsets_entry_get(
        o, (struct offsets_group *)group, (struct offsets_topic *)topic, bytes_get_i32(key + 9));
    return entry ? fill_entry(o, entry, &value) : -BUS_ERR_NO_MEMORY;
}

int
offsets_node_unpack(void *context, const struct metastore_entry *stored)
{
    struct offsets *o = context;
    switch (*(const uint8_t *)stored->key) {
    case SNAPSHOT_TOPIC:
        return load_topic(o, stored);
    case SNAPSHOT_GROUP:
        return load_group(o, stored);
    case SNAPSHOT_OFFSET:
        return load_entry(o, stored);
    default:
        return snapshot_fail_malformed(stored);
    }
}
