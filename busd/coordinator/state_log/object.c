/* SPDX-License-Identifier: Apache-2.0
 * The coordinator's side of entries: owners, and the writes of their objects.
 *
 *     stored --touch--> changed --encode--> in flight --commit--> stored
 *                          ^                    |
 *                          +--------------------+  the write has failed, or there was another touch
 *
 * An object has at most one write in flight, and exists only while its partition is ready. A
 * deleted object stays, without an owner, until its tombstone is stored.
 *
 * See docs/design/metadata.md.
 */
#include "coordinator/state_log/object.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/programs.h"
#include "base/trace.h"
#include "coordinator/state_log/cost.h"
#include "coordinator/state_log/entry.h"
#include "coordinator/state_log/object_internal.h"
#include "record/batch_header.h"
#include "runtime/clock_source.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    BACKOFF_MIN_MS = 50,
    BACKOFF_MAX_MS = 1000,
    SPARE_BYTES = 256, /* in a batch: the framing of two records, and the other record's value */
};

/** An object is in state_log_partition.touched if it has changed and has no write in flight. */
struct state_log_object {
    UT_hash_handle hh; /* in state_log_partition.objects */
    struct state_log_object *prev, *next;
    struct state_log_partition *partition;
    const struct state_log_owner *owner; /* NULL after state_log_delete() */
    void *state;
    struct buf key;
    bool has_changed;                         /* since the last write was encoded */
    struct state_log_job *job;                /* the write in flight, or NULL */
    const uint64_t *version;                  /* see state_log_track_version(); may be NULL */
    uint64_t encoded_version, stored_version; /* in the last write, and in the last committed one */
    int64_t backoff_ms;                       /* 0 unless the last write has failed */
    int64_t retry_ms;                         /* no write starts before this time */
    struct quota_charge space; /* the growth that is admitted but not stored, and its user */
};

static struct bytes
key_of(const struct state_log_object *object)
{
    return (struct bytes){object->key.data, (int32_t)object->key.length};
}

static int64_t
now_ms(const struct state_log_partition *partition)
{
    return clock_source_mono_ms(partition->state_log->options.clock);
}

static void
free_object(struct state_log_object *object)
{
    struct state_log_partition *partition = object->partition;
    if (object->job)
        state_log_job_cancel_callback(object->job);
    else if (object->has_changed)
        DL_DELETE(partition->touched, object);
    HASH_DEL(partition->objects, object);
    fair_quota_release(&partition->state_log->space, &object->space);
    buf_fini(&object->key);
    free(object);
}

/* ---- owners ---------------------------------------------------------------------------------- */

static const struct state_log_owner *
find_owner(const struct state_log *log, int16_t type)
{
    const struct state_log_owner *owner = log->owners;
    while (owner && owner->type != type)
        owner = owner->next;
    return owner;
}

static int
load_entry(struct state_log_partition *partition, const struct state_log_owner *owner,
    struct state_log_entry *entry)
{
    state_log_entry_mark(partition, entry, false);
    int rc = owner->load(owner->context, &entry->key, entry->value);
    if (rc != -BUS_ERR_CORRUPT_MESSAGE && rc != -BUS_ERR_UNUSABLE_STATE)
        return rc;

    trace(TRACE_ERROR, "cannot load the stored state of %.200s: %s; see `" BUSCTL " health`",
        entry->key.name, err_text());
    state_log_entry_mark(partition, entry, true);
    return 0;
}

static int
load_entries(struct state_log_partition *partition, const struct state_log_owner *owner)
{
    int rc = 0;
    for (struct state_log_entry *e = partition->entries; e && rc == 0; e = e->hh.next)
        if (e->key.type == owner->type)
            rc = load_entry(partition, owner, e);
    return rc;
}

int
state_log_add_owner(struct state_log *log, struct state_log_owner *owner)
{
    MUST(owner->type >= STATE_LOG_TYPE_FIRST && !find_owner(log, owner->type));
    LL_APPEND(log->owners, owner);
    int rc = 0;
    for (int32_t i = 0; i < log->partition_count && rc == 0; i++)
        if (log->partitions[i].ready)
            rc = load_entries(&log->partitions[i], owner);
    return rc;
}

void
state_log_remove_owner(struct state_log *log, struct state_log_owner *owner)
{
    if (find_owner(log, owner->type) == owner)
        LL_DELETE(log->owners, owner);
}

int
state_log_partition_load(struct state_log_partition *partition, int32_t epoch)
{
    MUST(!partition->ready && !partition->objects);
    partition->ready = true;
    partition->epoch = epoch;

    int rc = 0;
    for (struct state_log_owner *o = partition->state_log->owners; o && rc == 0; o = o->next)
        rc = load_entries(partition, o);
    if (rc < 0)
        state_log_partition_unload(partition);
    return rc;
}

void
state_log_partition_unload(struct state_log_partition *partition)
{
    if (!partition->ready)
        return;
    partition->ready = false;
    for (struct state_log_owner *o = partition->state_log->owners; o; o = o->next)
        o->unload(o->context, partition->index);

    /* Only deleted objects remain, whose tombstones are not stored yet. */
    for (struct state_log_object *object = partition->objects, *next; object; object = next) {
        next = object->hh.next;
        MUST(!object->owner);
        free_object(object);
    }
}

/* ---- objects --------------------------------------------------------------------------------- */

/** Adds an object that has its key to its partition. Returns 0 or a negative error. */
static int
add_object(struct state_log_object *object)
{
    struct state_log_partition *partition = object->partition;
    const struct state_log_entry *entry = state_log_entry_find(partition, key_of(object));
    if (entry && state_log_entry_is_unusable(entry))
        return err_set(BUS_ERR_UNUSABLE_STATE, "%s", bus_err_text(BUS_ERR_UNUSABLE_STATE));

    struct state_log_object *deleted;
    HASH_FIND(hh, partition->objects, object->key.data, object->key.length, deleted);
    MUST(!deleted || !deleted->owner);
    HASH_ADD_KEYPTR(hh, partition->objects, object->key.data, object->key.length, object);
    if (!hash_added(&object->hh))
        return err_no_memory();

    if (deleted) {
        /* The key was deleted, and the tombstone is not stored yet. A retry of that tombstone would
         * delete the new value, so a write of the new object takes its place. */
        free_object(deleted);
        state_log_touch(object);
    }
    return 0;
}

int
state_log_open(struct state_log *log, const struct state_log_key *key, void *state,
    struct state_log_object **out)
{
    int32_t index = state_log_writable_partition(log, key->name);
    if (index < 0)
        return index;

    struct state_log_object *object = calloc(1, sizeof *object);
    if (!object)
        return err_no_memory();
    object->partition = &log->partitions[index];
    object->owner = find_owner(log, key->type);
    object->state = state;
    MUST(object->owner);

    buf_init(&object->key);
    state_log_key_encode(key, &object->key);
    int rc = buf_failed(&object->key) ? err_no_memory() : add_object(object);
    if (rc < 0) {
        buf_fini(&object->key);
        free(object);
        return rc;
    }
    *out = object;
    return 0;
}

void
state_log_close(struct state_log_object **object)
{
    if (*object)
        free_object(*object);
    *object = NULL;
}

void
state_log_delete(struct state_log_object **object)
{
    (*object)->owner = NULL;
    (*object)->state = NULL;
    (*object)->version = NULL;
    state_log_touch(*object);
    *object = NULL;
}

size_t
state_log_value_bytes_max(const struct state_log_object *object)
{
    const struct state_log_partition *partition = object->partition;
    size_t batch_bytes = state_log_batch_bytes_max(partition->state_log, partition->index);
    size_t other_bytes = BATCH_HEADER_BYTES + 2 * object->key.length + SPARE_BYTES;
    return batch_bytes > other_bytes ? batch_bytes - other_bytes : 0;
}

static int
check_size(const struct state_log_object *object, size_t value_bytes)
{
    if (value_bytes <= state_log_value_bytes_max(object))
        return 0;
    return err_set(BUS_ERR_INVALID_COMMIT_OFFSET_SIZE,
        "a state of %zu bytes exceeds max.message.bytes of " OFFSETS_TOPIC, value_bytes);
}

int
state_log_reserve(struct state_log_object *object, const char *user, size_t value_bytes)
{
    return state_log_reserve_partitions(object, user, value_bytes, 0);
}

int
state_log_reserve_partitions(
    struct state_log_object *object, const char *user, size_t value_bytes, size_t partition_count)
{
    struct state_log *log = object->partition->state_log;
    const struct state_log_entry *entry = state_log_entry_find(object->partition, key_of(object));
    const struct value_summary value = {.bytes = value_bytes, .partition_count = partition_count};
    int64_t growth = state_log_cost(key_of(object), &value) - (entry ? entry->space.amount : 0) -
                     object->space.amount;
    /* A state that does not grow is admitted even if the limits were lowered since. */
    if (entry && growth <= 0 && value_bytes <= (size_t)entry->value.len)
        return 0;

    int rc = check_size(object, value_bytes);
    if (rc < 0 || growth <= 0 || (rc = state_log_check_space(log, user, (size_t)growth)) < 0)
        return rc;
    fair_quota_charge(&log->space, &object->space, user, object->space.amount + growth);
    return 0;
}

const char *
state_log_user(const struct state_log_object *object)
{
    const char *user = fair_quota_user(&object->space);
    const struct state_log_entry *entry =
        user ? NULL : state_log_entry_find(object->partition, key_of(object));
    return entry ? fair_quota_user(&entry->space) : user;
}

int64_t
state_log_idle_ms(const struct state_log_object *object)
{
    const struct state_log_entry *entry = state_log_entry_find(object->partition, key_of(object));
    if (!entry || !state_log_is_stored(object))
        return 0;
    return max_i64(state_log_uptime_ms(object->partition->state_log) - entry->uptime_ms, 0);
}

void
state_log_renew(struct state_log *log, const struct state_log_key *key, int64_t lifetime_ms)
{
    struct buf encoded = {0};
    struct state_log_entry *entry = NULL;
    state_log_key_encode(key, &encoded);
    if (log->partition_count > 0 && !buf_failed(&encoded))
        entry = state_log_entry_find(&log->partitions[state_log_partition_for(log, key->name)],
            (struct bytes){encoded.data, (int32_t)encoded.length});
    if (entry)
        state_log_renew_node(log, &entry->node, &entry->uptime_ms, lifetime_ms);
    buf_fini(&encoded);
}

void
state_log_touch(struct state_log_object *object)
{
    if (!object->has_changed && !object->job) {
        DL_APPEND(object->partition->touched, object);
        task_wake(&object->partition->state_log->task);
    }
    object->has_changed = true;
}

bool
state_log_is_stored(const struct state_log_object *object)
{
    return !object->has_changed && !object->job;
}

void
state_log_track_version(struct state_log_object *object, const uint64_t *version)
{
    object->version = version;
}

uint64_t
state_log_stored_version(const struct state_log_object *object)
{
    return object->stored_version;
}

int
state_log_get(const struct state_log *log, const struct state_log_key *key, struct bytes *value)
{
    struct buf encoded = {0};
    state_log_key_encode(key, &encoded);
    int rc = buf_failed(&encoded) ? err_no_memory() : 0;
    const struct state_log_entry *entry = NULL;
    if (rc == 0)
        entry = state_log_entry_find(&log->partitions[state_log_partition_for(log, key->name)],
            (struct bytes){encoded.data, (int32_t)encoded.length});
    *value = entry ? entry->value : (struct bytes){.len = -1};
    buf_fini(&encoded);
    return rc;
}

int
state_log_put(struct state_log_job *job, const struct state_log_key *key, struct bytes value)
{
    struct buf encoded = {0};
    state_log_key_encode(key, &encoded);
    const struct state_log_record record = {{encoded.data, (int32_t)encoded.length}, value};
    int rc = buf_failed(&encoded) ? err_no_memory() : state_log_job_add_record(job, &record);
    buf_fini(&encoded);
    return rc;
}

bool
state_log_is_unwritable(const struct state_log *log, int32_t partition)
{
    if (partition >= log->partition_count)
        return false;
    for (const struct state_log_object *o = log->partitions[partition].objects; o; o = o->hh.next)
        if (o->backoff_ms > 0)
            return true;
    return false;
}

/* ---- writes ---------------------------------------------------------------------------------- */

static void
back_off(struct state_log_object *object)
{
    object->backoff_ms = min_i64(max_i64(2 * object->backoff_ms, BACKOFF_MIN_MS), BACKOFF_MAX_MS);
    object->retry_ms = now_ms(object->partition) + object->backoff_ms;
}

static void
on_write_done(void *context, int rc)
{
    struct state_log_object *object = context;
    bool has_changed = object->has_changed;
    object->job = NULL;
    object->has_changed = false;
    if (has_changed || rc < 0)
        state_log_touch(object);
    if (rc < 0) {
        back_off(object);
        return;
    }

    object->backoff_ms = 0;
    object->stored_version = object->encoded_version;
    /* The entry now carries the charge. A later change still needs its reservation. */
    if (!has_changed)
        fair_quota_release(&object->partition->state_log->space, &object->space);

    if (object->owner)
        object->owner->stored(object->owner->context, object->state);
    else if (!has_changed)
        free_object(object);
}

static int
encode_object(const struct state_log_object *object, struct state_log_job *job)
{
    const struct state_log_owner *owner = object->owner;
    struct buf value;
    buf_init(&value);
    int rc =
        owner ? owner->encode(owner->context, object->state, &value, job) : STATE_LOG_TOMBSTONE;

    struct state_log_record record = {key_of(object), {.len = -1}};
    if (rc == 0 &&
        (rc = buf_failed(&value) ? err_no_memory() : check_size(object, value.length)) == 0)
        record.value = (struct bytes){value.data, (int32_t)value.length};
    if (rc >= 0)
        rc = state_log_job_add_record(job, &record);
    buf_fini(&value);
    return rc;
}

static int
start_write(struct state_log_object *object)
{
    struct state_log_partition *partition = object->partition;
    struct state_log_job *job = state_log_job_new(partition->state_log, partition->index);
    if (!job)
        return -BUS_ERR_NO_MEMORY;

    state_log_job_charge(job, fair_quota_user(&object->space), 0);
    int rc = encode_object(object, job);
    if (rc < 0) {
        state_log_job_free(job);
        return rc;
    }

    DL_DELETE(partition->touched, object);
    object->has_changed = false;
    object->encoded_version = object->version ? *object->version : 0;
    object->job = job;
    state_log_job_queue(job, &(struct state_log_callback){on_write_done, object});
    return 0;
}

void
state_log_objects_write(struct state_log_partition *partition)
{
    for (struct state_log_object *object = partition->touched, *next; object; object = next) {
        next = object->next;
        if (object->retry_ms > now_ms(partition) || start_write(object) == 0)
            continue;
        trace(TRACE_ERROR, OFFSETS_TOPIC "-%" PRId32 ": cannot encode an entry; retrying: %s",
            partition->index, err_text());
        back_off(object);
    }
}

int64_t
state_log_objects_deadline_ms(const struct state_log_partition *partition)
{
    int64_t deadline = -1;
    for (const struct state_log_object *object = partition->touched; object; object = object->next)
        if (deadline < 0 || object->retry_ms < deadline)
            deadline = object->retry_ms;
    return deadline;
}
