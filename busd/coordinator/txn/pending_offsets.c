/* SPDX-License-Identifier: Apache-2.0
 * The entries of pending offsets. The name in their key is the group id, and the suffix is
 * `producer_id:i64 epoch:i16`, and `number:i64` unless that is 0. With the epoch, one flush stores
 * both the marker of a transaction and the offsets of the next.
 *
 * An entry is OPEN until its marker arrives, and then DECIDED. A lazy marker leaves it so until
 * the group's next offsets or a request for the flush make it TOUCHED. It becomes ENCODED when a
 * write takes its tombstone, and is freed when that write is stored.
 *
 * See docs/design/transactions.md.
 */
#include "coordinator/txn/pending_offsets.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "controller/controller.h"
#include "coordinator/offsets/offsets.h"
#include "protocol/arena.h"
#include "runtime/task.h"

#include <stdlib.h>
#include <string.h>

enum {
    SUFFIX_BYTES = 8 + 2,
    NUMBERED_SUFFIX_BYTES = SUFFIX_BYTES + 8,
    RECORD_BYTES = 128, /* at least the size of a commit record without its strings */
};

struct pending_offset {
    struct txn_partition partition;
    struct offsets_position position;
    size_t record_bytes;
    UT_hash_handle hh;
    char metadata[];
};

enum pending_step {
    PENDING_OPEN,
    PENDING_DECIDED,
    PENDING_TOUCHED, /* the write of the decision is scheduled */
    PENDING_ENCODED, /* the last write that was encoded deletes the entry */
};

/** The offsets of one group in one transaction. */
struct pending_entry {
    struct pending_group *group;
    struct pending_entry *prev, *next, *bucket_prev, *bucket_next;
    struct txn_producer producer;
    int64_t number;
    enum pending_step step;
    bool commits;                   /* once it is decided */
    struct pending_offset *offsets; /* owned; hash table by partition */
    size_t record_bytes;            /* of all offsets; the marker must fit in one batch */
    uint64_t first_serial, last_serial, encoded_serial, stored_serial;
    struct state_log_object *object;
    struct wait_list waiters; /* woken by each write, and when the entry is freed */
    char user[];
};

/** A partition for which entries of a group have an offset. */
struct unstable_partition {
    struct txn_partition partition;
    size_t entry_count;
    struct wait_list waiters; /* woken when it is freed */
    UT_hash_handle hh;
};

struct pending_group {
    /* Owned; hash table by partition. Searching each entry would make OffsetFetch quadratic. */
    struct unstable_partition *unstable;
    struct pending_entry *entries; /* owned; list, never empty */
    int32_t partition;             /* of the state log */
    UT_hash_handle hh;
    char name[];
};

/* ---- the table ------------------------------------------------------------------------------- */

static struct pending_entry *
entries_of(const struct pending_offsets *table, const char *name)
{
    struct pending_group *group = NULL;
    if (table->groups)
        HASH_FIND(hh, table->groups, name, strlen(name), group);
    return group ? group->entries : NULL;
}

static struct pending_entry **
bucket_of(struct pending_offsets *table, int64_t producer_id)
{
    return &table->buckets[txn_bucket_of(producer_id)];
}

static struct pending_entry *
find_entry(const struct pending_offsets *table, const char *group, struct txn_producer producer)
{
    struct pending_entry *e = entries_of(table, group);
    while (e && (e->producer.id != producer.id || e->producer.epoch != producer.epoch))
        e = e->next;
    return e;
}

/** Returns the entry after `e` in the whole table, or the first one if `e` is NULL. */
static struct pending_entry *
next_entry(const struct pending_offsets *table, const struct pending_entry *e)
{
    if (e && e->next)
        return e->next;
    const struct pending_group *group = e ? e->group->hh.next : table->groups;
    return group ? group->entries : NULL;
}

static struct unstable_partition *
find_unstable(const struct pending_group *group, const struct txn_partition *partition)
{
    struct unstable_partition *u;
    HASH_FIND(hh, group->unstable, partition, sizeof *partition, u);
    return u;
}

/** Returns false if out of memory. */
static bool
ref_unstable(struct pending_group *group, const struct txn_partition *partition)
{
    struct unstable_partition *u = find_unstable(group, partition);
    if (!u && (u = calloc(1, sizeof *u))) {
        u->partition = *partition;
        HASH_ADD(hh, group->unstable, partition, sizeof *partition, u);
    }
    if (!u || !hash_added(&u->hh)) {
        free(u);
        return false;
    }
    u->entry_count++;
    return true;
}

static void
unref_unstable(struct pending_group *group, const struct txn_partition *partition)
{
    struct unstable_partition *u = find_unstable(group, partition);
    MUST(u);
    if (--u->entry_count > 0)
        return;
    HASH_DEL(group->unstable, u);
    wait_list_wake(&u->waiters);
    free(u);
}

static void
free_entry(struct pending_offsets *table, struct pending_entry *e)
{
    struct pending_offset *offset = e->offsets, *next;
    HASH_CLEAR(hh, e->offsets);
    for (; offset; offset = next) {
        next = offset->hh.next;
        unref_unstable(e->group, &offset->partition);
        free(offset);
    }

    struct pending_entry **bucket = bucket_of(table, e->producer.id);
    DL_DELETE2(*bucket, e, bucket_prev, bucket_next);
    DL_DELETE(e->group->entries, e);
    if (!e->group->entries) {
        HASH_DEL(table->groups, e->group);
        free(e->group);
    }

    state_log_close(&e->object);
    wait_list_wake(&e->waiters);
    free(e);
}

static struct pending_group *
get_group(struct pending_offsets *table, const char *name)
{
    const struct pending_entry *first = entries_of(table, name);
    if (first)
        return first->group;

    size_t length = strlen(name);
    struct pending_group *group = calloc(1, sizeof *group + length + 1);
    if (!group)
        return NULL;
    memcpy(group->name, name, length);
    group->partition = state_log_partition_for(table->deps->state_log, name);
    HASH_ADD_KEYPTR(hh, table->groups, group->name, length, group);
    if (hash_added(&group->hh))
        return group;
    free(group);
    return NULL;
}

/** Creates an empty entry. Returns NULL, and sets `*rc`, after a failure. */
static struct pending_entry *
add_entry(struct pending_offsets *table, const char *group, struct txn_producer producer,
    int64_t number, const char *user, int *rc)
{
    size_t length = strlen(user);
    struct pending_entry *e = calloc(1, sizeof *e + length + 1);
    if (!e || !(e->group = get_group(table, group))) {
        free(e);
        *rc = err_no_memory();
        return NULL;
    }

    struct pending_entry **bucket = bucket_of(table, producer.id);
    DL_APPEND2(*bucket, e, bucket_prev, bucket_next);
    DL_APPEND(e->group->entries, e);
    memcpy(e->user, user, length);
    e->producer = producer;
    e->first_serial = ++table->serial;
    e->number = number;

    uint8_t suffix[NUMBERED_SUFFIX_BYTES];
    bytes_put_i64(suffix, producer.id);
    bytes_put_i16(suffix + 8, producer.epoch);
    bytes_put_i64(suffix + SUFFIX_BYTES, number);
    const struct state_log_key key = {STATE_LOG_PENDING_OFFSETS, group,
        {suffix, number != 0 ? NUMBERED_SUFFIX_BYTES : SUFFIX_BYTES}};
    if ((*rc = state_log_open(table->deps->state_log, &key, e, &e->object)) == 0)
        return e;
    free_entry(table, e);
    return NULL;
}

/* ---- offsets --------------------------------------------------------------------------------- */

static struct pending_offset *
find_offset(const struct pending_entry *e, const struct txn_partition *partition)
{
    struct pending_offset *offset;
    HASH_FIND(hh, e->offsets, partition, sizeof *partition, offset);
    return offset;
}

static size_t
record_bytes(const struct pending_entry *e, const char *topic, const char *metadata)
{
    return RECORD_BYTES + strlen(e->group->name) + strlen(topic) +
           (metadata ? strlen(metadata) : 0);
}

static int
set_offset(struct pending_entry *e, const struct txn_partition *partition, const char *topic,
    const struct offsets_position *position)
{
    size_t length = strlen(position->metadata);
    struct pending_offset *old = find_offset(e, partition);
    struct pending_offset *offset = calloc(1, sizeof *offset + length + 1);
    if (offset) {
        offset->partition = *partition;
        HASH_ADD(hh, e->offsets, partition, sizeof *partition, offset);
    }
    if (!offset || !hash_added(&offset->hh)) {
        free(offset);
        return err_no_memory();
    }
    if (!old && !ref_unstable(e->group, partition)) {
        HASH_DEL(e->offsets, offset);
        free(offset);
        return err_no_memory();
    }

    offset->position = *position;
    offset->position.metadata = memcpy(offset->metadata, position->metadata, length);
    offset->record_bytes = record_bytes(e, topic, offset->metadata);
    e->record_bytes += offset->record_bytes;

    if (old) {
        e->record_bytes -= old->record_bytes;
        HASH_DEL(e->offsets, old);
        free(old);
    }
    return 0;
}

static void
write_decision(struct pending_entry *e)
{
    if (e->step != PENDING_DECIDED)
        return;
    e->step = PENDING_TOUCHED;
    state_log_touch(e->object);
}

int
pending_offsets_put(struct pending_offsets *table, struct txn_producer producer, int64_t number,
    const struct offsets_commit *commit)
{
    const struct txn_deps *deps = table->deps;
    int rc = 0;

    /* Let the decisions of lazy markers share the flush of these offsets. */
    for (struct pending_entry *e = entries_of(table, commit->group); e; e = e->next)
        write_decision(e);

    struct pending_entry *e = find_entry(table, commit->group, producer);
    if (e && e->step != PENDING_OPEN)
        return err_set(BUS_ERR_CONCURRENT_TRANSACTIONS,
            "the offsets of the previous transaction are still being written: retry");
    if (!e && !(e = add_entry(table, commit->group, producer, number, commit->user, &rc)))
        return rc;

    /* Reserve for the commit records now, because the marker must not fail for its size. */
    size_t bytes = e->record_bytes + strlen(e->user);
    for (size_t i = 0; i < commit->count; i++)
        bytes += record_bytes(e, commit->items[i].topic, commit->items[i].metadata);
    rc = state_log_reserve_partitions(
        e->object, commit->user, bytes, HASH_COUNT(e->offsets) + commit->count);

    for (size_t i = 0; rc == 0 && i < commit->count; i++) {
        const struct offsets_item *item = &commit->items[i];
        const struct topic_image *topic = image_find_topic(&deps->controller->image, item->topic);
        const struct offsets_position position = offsets_position_of(deps->offsets, item);
        rc = set_offset(
            e, &(struct txn_partition){topic->id, item->partition}, item->topic, &position);
    }

    if (!e->offsets) {
        free_entry(table, e);
        return rc;
    }

    e->last_serial = ++table->serial;
    state_log_touch(e->object);
    return rc;
}

int
pending_offsets_check_stored(const struct pending_offsets *table, const char *group,
    uint64_t serial, struct txn_producer producer, struct wait_list **list)
{
    struct pending_entry *e = find_entry(table, group, producer);
    /* An entry that is younger than the change was loaded again, and may lack that change. */
    if (!e || e->first_serial > serial || e->step != PENDING_OPEN)
        return err_set(BUS_ERR_NOT_COORDINATOR,
            "the transaction has ended, or the group has another coordinator: retry");
    *list = &e->waiters;
    return e->stored_serial >= serial ? 0 : TXN_WAIT;
}

bool
pending_offsets_has_group(const struct pending_offsets *table, const char *group)
{
    return entries_of(table, group) != NULL;
}

struct wait_list *
pending_offsets_find_unstable(
    const struct pending_offsets *table, const char *group, const char *name, int32_t partition)
{
    struct pending_entry *e = entries_of(table, group);
    const struct topic_image *topic =
        e ? image_find_topic(&table->deps->controller->image, name) : NULL;
    struct unstable_partition *u =
        topic ? find_unstable(e->group, &(struct txn_partition){topic->id, partition}) : NULL;
    return u ? &u->waiters : NULL;
}

struct wait_list *
pending_offsets_find_committing(
    const struct pending_offsets *table, const char *group, uint64_t serial)
{
    for (struct pending_entry *e = entries_of(table, group); e; e = e->next)
        if (e->step != PENDING_OPEN && e->commits && e->last_serial <= serial)
            return &e->waiters;
    return NULL;
}

/* ---- markers --------------------------------------------------------------------------------- */

int64_t
pending_offsets_find_number(
    struct pending_offsets *table, int32_t partition, struct txn_producer producer)
{
    for (const struct pending_entry *e = *bucket_of(table, producer.id); e; e = e->bucket_next)
        if (e->producer.id == producer.id && e->producer.epoch == producer.epoch &&
            e->group->partition == partition && e->step == PENDING_OPEN)
            return e->number;
    return -1;
}

bool
pending_offsets_decide(struct pending_offsets *table, int32_t partition,
    struct txn_producer producer, bool commits, const struct txn_history *history)
{
    bool has_next = false;
    for (struct pending_entry *e = *bucket_of(table, producer.id); e; e = e->bucket_next) {
        if (e->producer.id != producer.id || e->group->partition != partition ||
            e->step != PENDING_OPEN)
            continue;
        if (e->producer.epoch > producer.epoch) {
            has_next = true;
            continue;
        }

        /* An entry with an earlier number has lost its marker, and takes its status from the
         * history. Otherwise only an entry of the marker's own epoch can be committed. */
        e->step = PENDING_DECIDED;
        const struct txn_position start = {e->producer.epoch, e->number};
        e->commits = e->number < history->end.offset
                         ? txn_history_has_commit(history, start)
                         : commits && e->producer.epoch == producer.epoch;
        e->last_serial = ++table->serial;
    }
    return has_next;
}

struct wait_list *
pending_offsets_find_decided(
    struct pending_offsets *table, int32_t partition, int64_t producer_id, bool writes)
{
    struct wait_list *list = NULL;
    for (struct pending_entry *e = *bucket_of(table, producer_id); e; e = e->bucket_next) {
        if (e->producer.id != producer_id || e->group->partition != partition ||
            e->step == PENDING_OPEN)
            continue;
        if (writes)
            write_decision(e);
        list = &e->waiters;
    }
    return list;
}

void
pending_offsets_each(
    const struct pending_offsets *table, pending_offsets_visit *visit, void *context)
{
    for (const struct pending_entry *e = NULL; (e = next_entry(table, e));)
        if (e->step == PENDING_OPEN)
            visit(context, e->group->name, e->producer, e->first_serial);
}

/* ---- the state log --------------------------------------------------------------------------- */

static const struct state_log_format value_format = {&pending_offsets_value_schema, NULL};

static int
put_commits(const struct txn_deps *deps, const struct pending_entry *e, struct state_log_job *job)
{
    int rc = 0;
    state_log_job_charge(job, e->user, 0);
    for (const struct pending_offset *o = e->offsets; o && rc == 0; o = o->hh.next) {
        const struct topic_image *topic =
            image_find_topic_by_id(&deps->controller->image, &o->partition.topic_id);
        if (topic)
            rc = offsets_put_position(
                deps->offsets, job, e->group->name, topic->name, o->partition.index, &o->position);
    }
    return rc;
}

static int
encode_entry(void *context, void *state, struct buf *out, struct state_log_job *job)
{
    const struct pending_offsets *table = context;
    struct pending_entry *e = state;
    if (e->step != PENDING_OPEN) {
        e->step = PENDING_ENCODED;
        int rc = e->commits ? put_commits(table->deps, e, job) : 0;
        return rc < 0 ? rc : STATE_LOG_TOMBSTONE;
    }

    e->encoded_serial = e->last_serial;
    struct pending_offsets_value value = {
        .user = e->user, .offsets = calloc(HASH_COUNT(e->offsets) + 1, sizeof *value.offsets)};
    if (!value.offsets)
        return err_no_memory();
    for (const struct pending_offset *o = e->offsets; o; o = o->hh.next)
        value.offsets[value.offsets_count++] =
            (struct pending_offsets_value_offset){o->partition.topic_id, o->partition.index,
                o->position.offset, o->position.leader_epoch, o->position.read_epoch, o->metadata};

    int rc = state_log_encode(&(struct state_log_message){&value_format, 0, &value}, out);
    free(value.offsets);
    return rc;
}

static void
on_stored(void *context, void *state)
{
    struct pending_entry *e = state;
    e->stored_serial = e->encoded_serial;
    wait_list_wake(&e->waiters);
    if (e->step == PENDING_ENCODED)
        free_entry(context, e);
}

static int
restore_entry(struct pending_offsets *table, const struct state_log_key *key,
    const struct pending_offsets_value *value)
{
    int64_t number = key->suffix.len == NUMBERED_SUFFIX_BYTES
                         ? bytes_get_i64(key->suffix.data + SUFFIX_BYTES)
                         : 0;
    if (key->suffix.len != SUFFIX_BYTES && number <= 0)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the key of its pending offsets is malformed");

    const struct txn_producer producer = {
        bytes_get_i64(key->suffix.data), bytes_get_i16(key->suffix.data + 8)};
    int rc = 0;
    struct pending_entry *e = add_entry(table, key->name, producer, number, value->user, &rc);
    for (int32_t i = 0; e && rc == 0 && i < value->offsets_count; i++) {
        const struct pending_offsets_value_offset *o = &value->offsets[i];
        const struct topic_image *topic =
            image_find_topic_by_id(&table->deps->controller->image, &o->topic_id);
        rc = set_offset(e, &(struct txn_partition){o->topic_id, o->partition},
            topic ? topic->name : "",
            &(struct offsets_position){o->offset, o->leader_epoch, o->read_epoch, o->metadata, 0});
    }
    return rc;
}

static int
load_entry(void *context, const struct state_log_key *key, struct bytes encoded)
{
    struct pending_offsets_value value;
    struct arena arena;
    arena_init(&arena, STATE_LOG_ARENA_BYTES_MAX);
    int rc = state_log_decode(&value_format, encoded, &value, &arena);
    if (rc == 0)
        rc = restore_entry(context, key, &value);
    arena_fini(&arena);
    return rc;
}

static void
unload_partition(void *context, int32_t partition)
{
    struct pending_offsets *table = context;
    for (struct pending_entry *e = next_entry(table, NULL), *next; e; e = next) {
        next = next_entry(table, e);
        if (e->group->partition != partition)
            continue;
        table->unload_count++;
        free_entry(table, e);
    }
}

void
pending_offsets_init(struct pending_offsets *table, const struct txn_deps *deps)
{
    *table = (struct pending_offsets){.deps = deps,
        .owner = {STATE_LOG_PENDING_OFFSETS, load_entry, unload_partition, encode_entry, on_stored,
            table, NULL}};
}

void
pending_offsets_fini(struct pending_offsets *table)
{
    while (table->groups)
        free_entry(table, table->groups->entries); /* NOLINT(*.Malloc): unlinks the entry */
}
