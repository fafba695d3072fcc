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

#include <string.h>

enum {
    ID_BYTES = 16,
    ENTRY_KEY_BYTES = 1 + 4 + 4 + 4,
    ENTRY_BYTES = 8 + 4 + 8 + 8 + 8 + 4, /* excluding the metadata string */
};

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

static void
put_topic(struct buf *out, const struct offsets_topic *topic)
{
    size_t n = strlen(topic->name);
    uint8_t *at = buf_extend(out, ID_BYTES + n);
    if (!at)
        return;
    memcpy(at, topic->id.b, ID_BYTES);
    memcpy(at + ID_BYTES, topic->name, n);
}

static void
put_group(struct buf *out, const struct offsets_group *group)
{
    size_t n = strlen(group->name);
    uint8_t *at = buf_extend(out, 8 + 4 + n + group->metadata_bytes);
    if (!at)
        return;
    bytes_put_i64(at, group->metadata_uptime_ms);
    bytes_put_u32(at + 8, (uint32_t)n);
    memcpy(at + 12, group->name, n);
    if (group->metadata_bytes > 0)
        memcpy(at + 12 + n, group->metadata, group->metadata_bytes);
}

static void
put_entry(struct buf *out, const struct offsets_entry *entry)
{
    size_t n = entry->metadata ? strlen(entry->metadata) : 0;
    uint8_t *at = buf_extend(out, ENTRY_BYTES + n);
    if (!at)
        return;
    bytes_put_i64(at, entry->offset);
    bytes_put_i32(at + 8, entry->leader_epoch);
    bytes_put_i64(at + 12, entry->commit_ms);
    bytes_put_i64(at + 20, entry->uptime_ms);
    bytes_put_i64(at + 28, entry->retention_ms);
    bytes_put_i32(at + 36, entry->read_epoch);
    if (n > 0)
        memcpy(at + ENTRY_BYTES, entry->metadata, n);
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
text_of(struct offsets *o, const uint8_t *bytes, size_t n)
{
    buf_clear(&o->scratch);
    buf_put(&o->scratch, bytes, n);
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
    const uint8_t *value = stored->value;
    if (stored->value_bytes <= ID_BYTES)
        return snapshot_fail_malformed(stored);
    struct uuid id;
    memcpy(id.b, value, ID_BYTES);
    const char *name = text_of(o, value + ID_BYTES, stored->value_bytes - ID_BYTES);
    uint32_t number = bytes_get_u32((const uint8_t *)stored->key + 1);
    struct offsets_topic *topic = name ? offsets_topic_add(o, name, &id, number) : NULL;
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
    const uint8_t *value = stored->value;
    if (stored->value_bytes < 12 || bytes_get_u32(value + 8) > stored->value_bytes - 12)
        return snapshot_fail_malformed(stored);
    size_t name_bytes = bytes_get_u32(value + 8);
    const char *name = text_of(o, value + 12, name_bytes);
    if (name && offsets_group_find(o, name))
        return snapshot_fail_malformed(stored);
    struct offsets_group *group = name ? offsets_group_get(o, name) : NULL;
    if (!group)
        return err_no_memory();
    group->number = bytes_get_u32((const uint8_t *)stored->key + 1);
    reserve_number(o, group->number);
    size_t metadata_bytes = stored->value_bytes - 12 - name_bytes;
    group->metadata_uptime_ms = bytes_get_i64(value);
    int rc = 0;
    if (metadata_bytes > 0)
        rc = offsets_group_set_metadata(
            o, group, value + 12 + name_bytes, metadata_bytes, bytes_get_i64(value));
    snapshot_mark_loaded(o->log, &group->node);
    return rc < 0 ? rc
                  : append_node(&loader->groups, &loader->group_count, &loader->group_capacity,
                        &group->node);
}

static int
fill_entry(struct offsets *o, struct offsets_entry *entry, const struct metastore_entry *stored)
{
    const uint8_t *value = stored->value;
    size_t n = stored->value_bytes - ENTRY_BYTES;
    snapshot_mark_loaded(o->log, &entry->node);
    entry->offset = bytes_get_i64(value);
    entry->leader_epoch = bytes_get_i32(value + 8);
    entry->commit_ms = bytes_get_i64(value + 12);
    entry->uptime_ms = bytes_get_i64(value + 20);
    entry->retention_ms = bytes_get_i64(value + 28);
    entry->read_epoch = (int32_t)max_i64(bytes_get_i32(value + 36), 0);
    return offsets_entry_set_metadata(o, entry, (const char *)value + ENTRY_BYTES, n);
}

static int
load_entry(struct offsets *o, const struct metastore_entry *stored)
{
    struct offsets_loader *loader = &o->loader;
    const uint8_t *key = stored->key;
    if (stored->key_bytes != ENTRY_KEY_BYTES || stored->value_bytes < ENTRY_BYTES)
        return snapshot_fail_malformed(stored);
    struct snapshot_node *group =
        find_node(loader->groups, loader->group_count, bytes_get_u32(key + 1));
    struct snapshot_node *topic =
        find_node(loader->topics, loader->topic_count, bytes_get_u32(key + 5));
    if (!group || !topic)
        return snapshot_fail_malformed(stored);
    struct offsets_entry *entry = offsets_entry_get(
        o, (struct offsets_group *)group, (struct offsets_topic *)topic, bytes_get_i32(key + 9));
    return entry ? fill_entry(o, entry, stored) : -BUS_ERR_NO_MEMORY;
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
