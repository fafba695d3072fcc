/* SPDX-License-Identifier: Apache-2.0
 * The records of __consumer_offsets, in Kafka's key and value formats: encoding, decoding, and
 * applying them to the cache.
 */
#include "coordinator/offsets/record.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "coordinator/offsets/cache.h"
#include "coordinator/offsets/offsets_internal.h"
#include "coordinator/offsets/snapshot.h"
#include "protocol/wire.h"
#include "record/builder.h"

#include <stdlib.h>

enum {
    KEY_COMMIT = 1, /* the obsolete version 0 is identical */
    KEY_GROUP = 2,
    VALUE_COMMIT = 3,
    VALUE_COMMIT_EXPIRES = 1, /* the version that has an expire timestamp */
    VALUE_COMMIT_TAGGED = 4,
    VALUE_GROUP = 3,
    VERSION_BYTES = 2,
    LENGTH_BYTES = 4, /* prefix of each key and value in a job */
};

/* ---- jobs ----------------------------------------------------------------------------------- */

struct offsets_job *
offsets_job_new(struct offsets_partition *partition, const struct offsets_waiter *waiter)
{
    struct offsets_job *job = calloc(1, sizeof *job);
    if (!job) {
        err_no_memory();
        return NULL;
    }
    job->partition = partition;
    if (waiter)
        job->waiter = *waiter;
    buf_init(&job->records);
    return job;
}

void
offsets_job_free(struct offsets_job *job)
{
    fair_share_release(&job->partition->offsets->space, &job->space);
    buf_fini(&job->records);
    free(job);
}

/** Appends the length, version and content of a key or a value. */
static int
put_field(
    struct offsets_job *job, const struct schema *schema, int16_t version, const void *content)
{
    size_t at = job->records.length;
    buf_extend(&job->records, LENGTH_BYTES + VERSION_BYTES);
    if (buf_failed(&job->records))
        return err_no_memory();
    int rc = wire_encode(schema, version, content, &job->records);
    if (rc < 0)
        return rc;
    size_t n = job->records.length - at - LENGTH_BYTES;
    if (n > INT32_MAX)
        return err_set(BUS_ERR_INVALID_COMMIT_OFFSET_SIZE, "a record of %zu bytes is too large", n);
    bytes_put_i32(job->records.data + at, (int32_t)n);
    bytes_put_i16(job->records.data + at + LENGTH_BYTES, version);
    job->bytes_max += n;
    return 0;
}

static int
put_tombstone(struct offsets_job *job)
{
    uint8_t null_length[LENGTH_BYTES];
    bytes_put_i32(null_length, -1);
    buf_put(&job->records, null_length, sizeof null_length);
    return buf_failed(&job->records) ? err_no_memory() : 0;
}

/** Counts the record that starts at `before`, or removes it if `rc` is an error. */
static int
end_record(struct offsets_job *job, size_t before, int rc)
{
    if (rc < 0) {
        job->records.length = before;
        return rc;
    }
    job->count++;
    job->bytes_max += BUILDER_RECORD_OVERHEAD_MAX;
    return 0;
}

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

int
offsets_put_commit(struct offsets_job *job, const struct offsets_commit *commit,
    const struct offsets_item *item, int64_t wall_ms)
{
    struct offset_commit_key key = {
        .group = commit->group, .topic = item->topic, .partition = item->partition};
    struct offset_commit_value value = {
        .offset = item->offset,
        .leader_epoch = item->leader_epoch,
        .metadata = item->metadata ? item->metadata : "",
        .commit_timestamp = wall_ms,
        .expire_timestamp = -1,
    };
    if (commit->retention_ms >= 0 &&
        __builtin_add_overflow(wall_ms, commit->retention_ms, &value.expire_timestamp))
        value.expire_timestamp = INT64_MAX;
    value.expiry = value.expire_timestamp;
    const struct offsets *o = job->partition->offsets;
    const struct metadata_image *image = &o->options.controller->image;
    const struct topic_image *topic = image_find_topic(image, item->topic);
    value.read_epoch = read_epoch_of(image, topic, item);
    /* In a cluster, a topic can be deleted and recreated while its offsets have no coordinator to
     * write tombstones. The id keeps the new topic from inheriting them. */
    bool has_id = topic && !offsets_is_single_broker(o);
    if (has_id)
        value.topic_id = topic->id;
    int16_t version = has_id || value.read_epoch > 0 ? VALUE_COMMIT_TAGGED
                      : commit->retention_ms >= 0    ? VALUE_COMMIT_EXPIRES
                                                     : VALUE_COMMIT;
    size_t before = job->records.length;
    job->has_commits = true;
    int rc = put_field(job, &offset_commit_key_schema, KEY_COMMIT, &key);
    if (rc == 0)
        rc = put_field(job, &offset_commit_value_schema, version, &value);
    return end_record(job, before, rc);
}

int
offsets_put_tombstone(
    struct offsets_job *job, const char *group, const char *topic, int32_t partition)
{
    struct offset_commit_key key = {.group = group, .topic = topic, .partition = partition};
    size_t before = job->records.length;
    int rc = put_field(job, &offset_commit_key_schema, KEY_COMMIT, &key);
    if (rc == 0)
        rc = put_tombstone(job);
    return end_record(job, before, rc);
}

int
offsets_put_group(
    struct offsets_job *job, const char *group, const struct group_metadata_value *metadata)
{
    struct group_metadata_key key = {.group = group};
    size_t before = job->records.length;
    int rc = put_field(job, &group_metadata_key_schema, KEY_GROUP, &key);
    if (rc == 0)
        rc = metadata ? put_field(job, &group_metadata_value_schema, VALUE_GROUP, metadata)
                      : put_tombstone(job);
    return end_record(job, before, rc);
}

static const uint8_t *
next_field(const struct offsets_job *job, size_t *at, int32_t *n)
{
    const uint8_t *from = job->records.data + *at;
    *n = bytes_get_i32(from);
    *at += LENGTH_BYTES + (*n > 0 ? (size_t)*n : 0);
    return *n < 0 ? NULL : from + LENGTH_BYTES;
}

bool
offsets_next_record(const struct offsets_job *job, size_t *at, struct offsets_raw_record *raw)
{
    if (*at >= job->records.length)
        return false;
    raw->key = next_field(job, at, &raw->key_bytes);
    raw->value = next_field(job, at, &raw->value_bytes);
    MUST(raw->key && *at <= job->records.length);
    return true;
}

/* ---- decoding -------------------------------------------------------------------------------- */

/** Returns the version prefix of a key or value, or -1 if it is missing. */
static int16_t
version_of(const uint8_t *bytes, int64_t n)
{
    return n >= VERSION_BYTES ? bytes_get_i16(bytes) : (int16_t)-1;
}

static int
fail_bad_version(const char *what, int16_t version)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "a record of " OFFSETS_TOPIC " has %s of unsupported version %d", what, version);
}

static int
read_commit(
    const struct offsets_raw_record *raw, struct offsets_record *record, struct arena *arena)
{
    struct offset_commit_key key;
    int rc = wire_decode(&offset_commit_key_schema, version_of(raw->key, raw->key_bytes),
        raw->key + VERSION_BYTES, (size_t)raw->key_bytes - VERSION_BYTES, &key, arena);
    if (rc < 0)
        return rc;
    record->type = OFFSETS_RECORD_COMMIT;
    record->group = key.group;
    record->topic = key.topic;
    record->partition = key.partition;
    if (record->is_tombstone)
        return 0;
    int16_t version = version_of(raw->value, raw->value_bytes);
    if (version < 0 || version > offset_commit_value_schema.max)
        return fail_bad_version("an offset", version);
    return wire_decode(&offset_commit_value_schema, version, raw->value + VERSION_BYTES,
        (size_t)raw->value_bytes - VERSION_BYTES, &record->commit, arena);
}

int
offsets_metadata_read(
    const uint8_t *value, size_t n, struct group_metadata_value *metadata, struct arena *arena)
{
    int16_t version = version_of(value, (int64_t)n);
    if (version < 0 || version > group_metadata_value_schema.max)
        return fail_bad_version("a group", version);
    return wire_decode(&group_metadata_value_schema, version, value + VERSION_BYTES,
        n - VERSION_BYTES, metadata, arena);
}

static int
read_group(const struct offsets_raw_record *raw, struct offsets_record *record, struct arena *arena)
{
    struct group_metadata_key key;
    int rc = wire_decode(&group_metadata_key_schema, KEY_GROUP, raw->key + VERSION_BYTES,
        (size_t)raw->key_bytes - VERSION_BYTES, &key, arena);
    if (rc < 0)
        return rc;
    record->type = OFFSETS_RECORD_GROUP;
    record->group = key.group;
    return record->is_tombstone ? 0
                                : offsets_metadata_read(raw->value, (size_t)raw->value_bytes,
                                      &record->metadata, arena);
}

int
offsets_record_read(
    const struct offsets_raw_record *raw, struct offsets_record *record, struct arena *arena)
{
    *record = (struct offsets_record){.is_tombstone = raw->value_bytes < 0};
    int16_t version = version_of(raw->key, raw->key_bytes);
    if (version == KEY_GROUP)
        return read_group(raw, record, arena);
    if (version >= 0 && version <= KEY_COMMIT)
        return read_commit(raw, record, arena);
    /* Ignore higher key versions, which belong to Kafka's newer group protocols. */
    return version < 0 ? fail_bad_version("a key", version) : 0;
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
    entry->offset = record->commit.offset;
    entry->leader_epoch = record->commit.leader_epoch;
    entry->read_epoch = (int32_t)max_i64(record->commit.read_epoch, 0);
    entry->commit_ms = record->commit.commit_timestamp;
    entry->retention_ms = retention_of(&record->commit);
    entry->uptime_ms = offsets_uptime_ms(o);
    offsets_mark_dirty(o, &entry->node);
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
apply_group(struct offsets *o, const struct offsets_raw_record *raw, const char *name)
{
    struct offsets_group *group;
    if (raw->value_bytes >= 0) {
        group = offsets_group_get(o, name);
        return group ? offsets_group_set_metadata(
                           o, group, raw->value, (size_t)raw->value_bytes, offsets_uptime_ms(o))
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
offsets_apply(struct offsets *o, const struct offsets_raw_record *raw, const char *user)
{
    struct offsets_record record;
    arena_reset(&o->arena);
    int rc = offsets_record_read(raw, &record, &o->arena);
    if (rc == 0 && record.type == OFFSETS_RECORD_GROUP)
        rc = apply_group(o, raw, record.group);
    else if (rc == 0 && record.type == OFFSETS_RECORD_COMMIT && record.is_tombstone)
        apply_tombstone(o, &record);
    else if (rc == 0 && record.type == OFFSETS_RECORD_COMMIT)
        rc = apply_commit(o, &record, user);
    if (rc < 0 && rc != -BUS_ERR_NO_MEMORY) {
        trace(TRACE_WARNING, "%s: skipping the record", err_text());
        rc = 0;
    }
    return rc;
}
