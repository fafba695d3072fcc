/* SPDX-License-Identifier: Apache-2.0
 * The records of __consumer_offsets, in Kafka's key and value formats: encoding, decoding, and
 * applying them to the cache.
 */
#include "coordinator/offsets/record.h"

#include "base/err.h"
#include "base/math.h"
#include "base/programs.h"
#include "base/trace.h"
#include "coordinator/offsets/cache.h"
#include "coordinator/offsets/offsets_internal.h"
#include "coordinator/state_log/unusable.h"
#include "metadata/boot.h"
#include "runtime/clock_source.h"

#include <string.h>

enum {
    KEY_COMMIT = 1, /* the obsolete version 0 is identical */
    KEY_GROUP = 2,
    VALUE_COMMIT = 3,
    VALUE_COMMIT_EXPIRES = 1, /* the version that has an expire timestamp */
    VALUE_COMMIT_TAGGED = 4,
    VALUE_GROUP = 3,
    VALUE_GROUP_TAGGED = 4,
};

static int
check_group(const void *content)
{
    const struct group_metadata_value *value = content;
    bool may_have_members = value->protocol && !value->is_consumer_group;
    if (value->generation < 0 || (value->members_count > 0 && !may_have_members))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the group has an invalid generation or protocol");
    for (int32_t i = 0; i < value->members_count; i++) {
        const struct group_metadata_value_member *m = &value->members[i];
        if (m->member_id[0] == '\0' || m->session_timeout < 0 || m->rebalance_timeout < 0)
            return err_set(BUS_ERR_CORRUPT_MESSAGE, "the group has an invalid member");
    }
    return 0;
}

static const struct state_log_format commit_key_format = {&offset_commit_key_schema, NULL};
static const struct state_log_format commit_format = {&offset_commit_value_schema, NULL};
static const struct state_log_format group_key_format = {&group_metadata_key_schema, NULL};
static const struct state_log_format group_format = {&group_metadata_value_schema, check_group};

/* ---- encoding -------------------------------------------------------------------------------- */

/**
 * Returns the leader epoch in which the client has reached the offset. Many clients send none, and
 * one above the current epoch may come from another cluster.
 */
static int32_t
read_epoch_of(const struct metadata_image *image, const struct topic_image *topic,
    const struct offsets_item *item)
{
    const struct partition_info *p = topic ? image_find_partition(topic, item->partition) : NULL;
    int32_t current = p ? image_leader_epoch(image, p) : 0;
    return item->leader_epoch >= 0 && item->leader_epoch < current ? item->leader_epoch : current;
}

struct offsets_position
offsets_position_of(const struct offsets *o, const struct offsets_item *item)
{
    return (struct offsets_position){.offset = item->offset,
        .leader_epoch = item->leader_epoch,
        .read_epoch = read_epoch_of(o->image, image_find_topic(o->image, item->topic), item),
        .metadata = item->metadata ? item->metadata : ""};
}

/** Keeps an earlier deferred commit from being stored after the record that is being queued. */
static void
supersede_deferred(const struct offsets *o, struct offset_commit_key key, int64_t offset)
{
    struct offsets_entry *entry =
        o->deferred ? offsets_entry_lookup(o, key.group, key.topic, key.partition) : NULL;
    if (entry && entry->deferred) {
        entry->deferred->has_record = true;
        entry->deferred->record_offset = offset;
    }
}

static int
put_commit(const struct offsets *o, struct state_log_job *job, struct offset_commit_key key,
    const struct offsets_position *position, int64_t wall_ms, int64_t retention_ms)
{
    struct offset_commit_value value = {
        .offset = position->offset,
        .leader_epoch = position->leader_epoch,
        .read_epoch = position->read_epoch,
        .metadata = position->metadata,
        .commit_timestamp = wall_ms,
        .expire_timestamp = -1,
        .expiry = -1,
    };

    const struct topic_image *topic = image_find_topic(o->image, key.topic);
    /* In a cluster, a topic can be deleted and recreated while its offsets have no coordinator to
     * write tombstones. The id keeps the new topic from inheriting them. */
    bool has_id = topic && !state_log_is_single_broker(o->log);
    if (has_id)
        value.topic_id = topic->id;

    /* Use an untagged version of Kafka's if one has all the fields. None has the topic id or the
     * read epoch, whose default is 0. The one with an expiry lacks the leader epoch, which is -1 if
     * the client has sent none, and the tagged one keeps the expiry in a tag. A negative retention
     * means that the broker's applies. */
    bool expires = retention_ms >= 0;
    bool needs_tags = has_id || value.read_epoch != 0 || (expires && value.leader_epoch != -1);
    int64_t *expires_ms = needs_tags ? &value.expiry : &value.expire_timestamp;
    if (expires && __builtin_add_overflow(wall_ms, retention_ms, expires_ms))
        *expires_ms = INT64_MAX;

    int16_t version = VALUE_COMMIT;
    if (needs_tags)
        version = VALUE_COMMIT_TAGGED;
    else if (expires)
        version = VALUE_COMMIT_EXPIRES;

    supersede_deferred(o, key, position->offset);
    return state_log_job_add(job, &(struct state_log_message){&commit_key_format, KEY_COMMIT, &key},
        &(struct state_log_message){&commit_format, version, &value});
}

int
offsets_put_commit(const struct offsets *o, struct state_log_job *job,
    const struct offsets_commit *commit, const struct offsets_item *item, int64_t wall_ms)
{
    const struct offset_commit_key key = {commit->group, item->topic, item->partition};
    const struct offsets_position position = offsets_position_of(o, item);
    return put_commit(o, job, key, &position, wall_ms, commit->retention_ms);
}

int
offsets_put_position(const struct offsets *o, struct state_log_job *job, const char *group,
    const char *topic, int32_t partition, const struct offsets_position *position)
{
    const struct offset_commit_key key = {group, topic, partition};
    return put_commit(o, job, key, position, clock_source_wall_ms(o->clock), -1);
}

int
offsets_put_deferred(
    const struct offsets *o, struct state_log_job *job, const struct deferred_commit *deferred)
{
    const struct offsets_entry *entry = deferred->entry;
    const struct offset_commit_key key = {entry->group->name, entry->topic->name, entry->partition};
    return put_commit(
        o, job, key, &deferred->position, deferred->position.commit_ms, deferred->retention_ms);
}

int
offsets_put_tombstone(const struct offsets *o, struct state_log_job *job, const char *group,
    const char *topic, int32_t partition)
{
    struct offset_commit_key key = {.group = group, .topic = topic, .partition = partition};
    supersede_deferred(o, key, -1);
    return state_log_job_add(
        job, &(struct state_log_message){&commit_key_format, KEY_COMMIT, &key}, NULL);
}

int
offsets_put_group(const struct offsets *o, struct state_log_job *job, const char *group,
    const struct group_metadata_value *metadata)
{
    const struct state_log_message key = {
        &group_key_format, KEY_GROUP, &(struct group_metadata_key){.group = group}};
    if (!metadata)
        return state_log_job_add(job, &key, NULL);

    struct group_metadata_value value = *metadata;
    if (value.current_state_timestamp < 0)
        value.current_state_timestamp = clock_source_wall_ms(o->clock);

    bool has_tags = value.is_consumer_group || value.subscribed.len > 0;
    for (int32_t i = 0; i < value.members_count; i++)
        has_tags |= value.members[i].principal_hash != 0 || boot_is_known(&value.members[i].boot);
    int16_t version = has_tags ? VALUE_GROUP_TAGGED : VALUE_GROUP;
    return state_log_job_add(
        job, &key, &(struct state_log_message){&group_format, version, &value});
}

/* ---- decoding -------------------------------------------------------------------------------- */

static int
read_commit(const struct state_log_record *raw, struct offsets_record *record, struct arena *arena)
{
    struct offset_commit_key key;
    int rc = state_log_decode(&commit_key_format, raw->key, &key, arena);
    if (rc < 0)
        return rc;
    record->type = OFFSETS_RECORD_COMMIT;
    record->group = key.group;
    record->topic = key.topic;
    record->partition = key.partition;
    return record->is_tombstone
               ? 0
               : state_log_decode(&commit_format, raw->value, &record->commit, arena);
}

int
offsets_metadata_read(
    const struct offsets_group *group, struct group_metadata_value *metadata, struct arena *arena)
{
    struct bytes value = {group->metadata, (int32_t)group->metadata_bytes};
    return state_log_decode(&group_format, value, metadata, arena);
}

static int
read_group(const struct state_log_record *raw, struct offsets_record *record, struct arena *arena)
{
    struct group_metadata_key key;
    int rc = state_log_decode(&group_key_format, raw->key, &key, arena);
    if (rc < 0)
        return rc;
    record->type = OFFSETS_RECORD_GROUP;
    record->group = key.group;
    return record->is_tombstone
               ? 0
               : state_log_decode(&group_format, raw->value, &record->metadata, arena);
}

/** Decodes a record, with strings in o->arena. Returns 0, CORRUPT_MESSAGE or NO_MEMORY. */
static int
read_record(struct offsets *o, const struct state_log_record *raw, struct offsets_record *record)
{
    *record = (struct offsets_record){.is_tombstone = raw->value.len < 0};
    arena_reset(&o->arena);
    int16_t version = state_log_version_of(raw->key);
    if (version <= KEY_COMMIT)
        return read_commit(raw, record, &o->arena);
    /* Ignore higher key versions, which belong to Kafka's newer group protocols. */
    return version == KEY_GROUP ? read_group(raw, record, &o->arena) : 0;
}

struct pending_visitor {
    struct offsets *offsets;
    offsets_record_visit *visit;
    void *context;
};

static void
visit_commit(void *context, const struct state_log_record *raw)
{
    const struct pending_visitor *visitor = context;
    struct offsets_record record;
    if (state_log_version_of(raw->key) == KEY_COMMIT && raw->value.len >= 0 &&
        read_record(visitor->offsets, raw, &record) == 0)
        visitor->visit(visitor->context, &record);
}

void
offsets_each_pending(
    struct offsets *o, int32_t partition, offsets_record_visit *visit, void *context)
{
    state_log_each_pending(
        o->log, partition, visit_commit, &(struct pending_visitor){o, visit, context});
}

/* ---- applying -------------------------------------------------------------------------------- */

static int64_t
retention_of(const struct offset_commit_value *value)
{
    int64_t expires_ms = max_i64(value->expire_timestamp, value->expiry);
    if (expires_ms < 0)
        return -1;
    int64_t retention_ms = expires_ms - value->commit_timestamp;
    return retention_ms > 0 ? retention_ms : 0;
}

/** Returns true if a commit of `offset` that is being applied is newer than the deferred one. */
static bool
replaces_deferred(const struct offsets *o, const struct offsets_entry *entry, int64_t offset)
{
    /* A replayed record may come from another coordinator. */
    if (!state_log_partition_is_ready(o->log, entry->group->partition))
        return true;
    return entry->deferred->has_record && entry->deferred->record_offset == offset;
}

static int
apply_commit(struct offsets *o, const struct offsets_record *record, const char *user)
{
    struct offsets_group *group = offsets_group_get(o, record->group);
    struct offsets_topic *topic =
        group ? offsets_topic_get(o, record->topic, &record->commit.topic_id) : NULL;
    struct offsets_entry *entry =
        topic ? offsets_entry_get(o, group, topic, record->partition) : NULL;
    if (!entry)
        return -BUS_ERR_NO_MEMORY;
    offsets_drop_superseded(o, group, record->topic, record->partition, topic);
    if (entry->deferred && replaces_deferred(o, entry, record->commit.offset))
        offsets_entry_end_deferral(o, entry);

    entry->offset = record->commit.offset;
    entry->repeated_ms = 0;
    entry->leader_epoch = record->commit.leader_epoch;
    entry->read_epoch = (int32_t)max_i64(record->commit.read_epoch, 0);
    entry->commit_ms = record->commit.commit_timestamp;
    entry->retention_ms = retention_of(&record->commit);
    entry->uptime_ms = state_log_uptime_ms(o->log);

    snapshot_mark_dirty(o->log, &entry->node);
    offsets_entry_charge(o, entry, user);
    const char *metadata = record->commit.metadata;
    return offsets_entry_set_metadata(o, entry, metadata, strlen(metadata));
}

static void
apply_tombstone(struct offsets *o, const struct offsets_record *record)
{
    struct offsets_group *group = offsets_group_find(o, record->group);
    if (!group)
        return;
    struct offsets_entry *entry =
        offsets_entry_lookup(o, record->group, record->topic, record->partition);
    if (entry)
        offsets_entry_drop(o, entry);
    offsets_drop_superseded(o, group, record->topic, record->partition, NULL);

    if (offsets_group_drop(o, group) && o->options.ops->on_group_removed)
        o->options.ops->on_group_removed(o->options.context, record->group);
}

static int
apply_group(struct offsets *o, const struct state_log_record *raw, const char *name)
{
    struct offsets_group *group;
    if (raw->value.len >= 0) {
        group = offsets_group_get(o, name);
        return group ? offsets_group_set_metadata(o, group, raw->value.data, (size_t)raw->value.len,
                           state_log_uptime_ms(o->log))
                     : -BUS_ERR_NO_MEMORY;
    }

    group = offsets_group_find(o, name);
    if (!group)
        return 0;
    offsets_group_set_metadata(o, group, NULL, 0, 0);
    if (offsets_group_drop(o, group) && o->options.ops->on_group_removed)
        o->options.ops->on_group_removed(o->options.context, name);
    return 0;
}

int
offsets_apply(void *context, const struct state_log_record *raw, const char *user)
{
    struct offsets *o = context;
    struct offsets_record record;
    int rc = read_record(o, raw, &record);

    /* The key is readable, but the value is not. Skipping the record would let an offset go back or
     * a group become empty, so the group is unusable until a later record replaces this one. */
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && record.group) {
        trace(TRACE_ERROR, "cannot load a record of group %.200s: %s; see `" BUSCTL " health`",
            record.group, err_text());
        return state_log_mark_record(o->log, record.group, raw->key, true);
    }

    /* A readable record clears the mark of its key. A record of an unknown type has no group. */
    if (rc == 0 && record.group)
        rc = state_log_mark_record(o->log, record.group, raw->key, false);

    if (rc == 0 && record.type == OFFSETS_RECORD_GROUP)
        rc = apply_group(o, raw, record.group);
    else if (rc == 0 && record.type == OFFSETS_RECORD_COMMIT && record.is_tombstone)
        apply_tombstone(o, &record);
    else if (rc == 0 && record.type == OFFSETS_RECORD_COMMIT)
        rc = apply_commit(o, &record, user);

    /* A record whose key is unreadable belongs to no group that could be marked. */
    if (rc < 0 && rc != -BUS_ERR_NO_MEMORY) {
        trace(TRACE_WARNING, OFFSETS_TOPIC ": %s: skipping the record", err_text());
        rc = 0;
    }
    return rc;
}
