/* SPDX-License-Identifier: Apache-2.0
 * A copy of the transactional batches of each replica. It is read again whenever the log has
 * changed other than by an append.
 */
#include "sim/cluster/transaction/logs.h"

#include "base/array.h"
#include "base/check.h"
#include "base/math.h"
#include "replication/replica.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/transaction/ledger.h"
#include "storage/log/transactions.h"

#include <inttypes.h>

enum { ORPHAN_MS = 10000 };

#define OPEN INT64_MAX

/** A record or a marker. */
struct entry {
    int64_t offset, producer_id;
    int16_t epoch;
    struct sim_record *record;   /* NULL for a marker */
    int64_t marker_offset;       /* that ends the record, or OPEN; a marker has its own offset */
    bool commits;                /* of that marker */
    bool is_indexed;             /* during check_index() */
    const struct sim_txn *ended; /* by a marker at the latest; may be NULL */
};

static struct copy {
    int topic;
    int32_t node;
    bool is_valid;
    bool has_gap; /* some offset has no record */
    int32_t starts;
    struct log_bounds bounds;
    int64_t bytes;            /* of the log */
    int64_t first_end_offset; /* when it was last read from its start */
    struct entry *entries;
    size_t count, capacity;
    size_t visible, stable; /* the number of entries below the visible end, and below the LSO */
} copies[TOPICS][NODES];

/* ---- reading --------------------------------------------------------------------------------- */

/**
 * With V1, a marker without records does not show which transaction it ends. That is the one that
 * was registered when the leader appended it. Returns NULL if that append was not observed.
 */
static const struct sim_txn *
find_ended_txn(const struct copy *c, const struct batch_header *header)
{
    static struct known_markers {
        struct known_marker {
            int32_t next_epoch; /* after the latest leader epoch that has had a marker here */
            const struct sim_txn *txn;
        } * at;
        size_t count, capacity;
    } topics[TOPICS];

    struct known_markers *known = &topics[c->topic];
    size_t offset = (size_t)header->base_offset;
    MUST(ARRAY_RESERVE(known->at, known->capacity, offset + 1));
    while (known->count <= offset)
        known->at[known->count++] = (struct known_marker){0};

    struct known_marker *marker = &known->at[offset];
    if (c->is_valid && c->bounds.role != LOG_ROLE_FOLLOWER &&
        marker->next_epoch <= header->leader_epoch)
        *marker = (struct known_marker){
            header->leader_epoch + 1, ledger_registered_txn(header->producer_id)};

    /* The marker of an orphan has that one's epoch, and may come during a later transaction. */
    if (marker->txn && header->producer_epoch < marker->txn->registered_epoch)
        return NULL;
    return marker->next_epoch == header->leader_epoch + 1 ? marker->txn : NULL;
}

/** Returns the producer's entry before `entry`, or NULL. */
static struct entry *
previous_entry(const struct copy *c, struct entry *entry)
{
    for (int64_t producer_id = entry->producer_id; entry > c->entries;)
        if ((--entry)->producer_id == producer_id)
            return entry;
    return NULL;
}

static void
add_batch(struct copy *c, const uint8_t *batch, const struct batch_header *header)
{
    struct txn_marker marker = {0};
    struct sim_record *record = ledger_record_in(batch, header);
    if (!record && batch_read_marker(batch, header, &marker) != 1)
        return;

    MUST(ARRAY_RESERVE(c->entries, c->capacity, c->count + 1));
    struct entry *entry = &c->entries[c->count++];
    *entry = (struct entry){.offset = header->base_offset,
        .producer_id = header->producer_id,
        .epoch = header->producer_epoch,
        .record = record,
        .marker_offset = record ? OPEN : header->base_offset,
        .commits = marker.commits,
        .ended = record ? NULL : find_ended_txn(c, header)};

    /* A marker ends all records of its producer since the previous marker. */
    while (!record && (entry = previous_entry(c, entry)) && entry->record) {
        entry->marker_offset = header->base_offset;
        entry->commits = marker.commits;
        c->entries[c->count - 1].ended = entry->record->txn;
    }
}

/** Reads up to the end of the log. Returns false if it cannot; checks/history.c checks why. */
static bool
read_batches(struct copy *c, struct log *log, int64_t offset)
{
    static struct buf bytes;
    struct log_read_options options = {
        .offset = offset, .max_bytes = 1 << 20, .isolation = LOG_READ_END};
    while (options.offset < c->bounds.end_offset) {
        struct log_slice slice = {0};
        struct batch_header header;
        buf_clear(&bytes);
        bool ok = log_read(log, &options, &slice) == 0 && slice.bytes > 0 &&
                  log_slice_copy(&slice, &bytes) == 0;
        options.offset = slice.next_offset;
        log_slice_release(&slice);
        if (!ok)
            return false;

        for (size_t at = 0; at < bytes.length; at += batch_bytes(&header)) {
            MUST(batch_header_read(bytes.data + at, bytes.length - at, &header) == BATCH_OK);
            add_batch(c, bytes.data + at, &header);
            c->has_gap |= header.base_offset > offset || header.count == 0;
            offset = batch_next_offset(&header);
        }
        c->has_gap |= options.offset > offset;
        c->bytes += (int64_t)bytes.length;
    }
    return true;
}

/* ---- checking -------------------------------------------------------------------------------- */

/** Returns the newest committed record with a key before `entry`, or NULL. */
static const struct sim_record *
find_value(const struct copy *c, const struct entry *entry, int32_t key)
{
    while (entry > c->entries)
        if ((--entry)->record && entry->record->key == key && entry->commits)
            return entry->record;
    return NULL;
}

/* Checks that compaction was allowed to remove what is missing before an entry. */
static void
check_gap_before(const struct copy *c, const struct entry *entry)
{
    int64_t offset = entry > c->entries ? entry[-1].offset + 1 : c->bounds.start_offset;
    ledger_check_gap(c->topic, c->node, offset, entry->offset);

    for (; offset < entry->offset && ledger_is_strict(); offset++) {
        const struct sim_record *removed = ledger_committed_at(c->topic, offset);
        if (!removed || ledger_is_replaced(removed))
            continue;

        const struct sim_record *kept = find_value(c, entry, removed->key);
        SIM_MUST(!kept || kept->is_tombstone,
            "isolation: %s: node %d lacks the tombstone at offset %" PRId64
            ", but has a value of its key",
            sim_topic_name(c->topic), c->node, offset);
    }
}

static void
check_visible(const struct copy *c, struct entry *entry)
{
    struct entry *previous = previous_entry(c, entry);
    const struct sim_record *record = entry->record;
    const char *marker = entry->commits ? "COMMIT" : "ABORT";
    if (cluster.sim->verbose && c->is_valid && c->bounds.role != LOG_ROLE_FOLLOWER)
        SIM_TRACE("%s: node %d shows offset %" PRId64 ": %s of producer %" PRId64 "/%d",
            sim_topic_name(c->topic), c->node, entry->offset, record ? "a record" : marker,
            entry->producer_id, entry->epoch);

    if (sim_is_compacted(c->topic))
        check_gap_before(c, entry);
    for (; !record && previous && previous->record; previous = previous_entry(c, previous))
        ledger_decide(previous->record->txn, entry->commits, "a marker");

    if (!record || !previous || !ledger_is_strict())
        return;
    SIM_MUST(entry->epoch >= previous->epoch && previous->ended != record->txn,
        "ordering: %s: node %d has a batch of transaction %d at offset %" PRId64 ", after its end",
        sim_topic_name(c->topic), c->node, record->txn->number, entry->offset);
    SIM_MUST(!previous->record || previous->record->txn == record->txn,
        "atomicity: %s: node %d has no marker between the transactions at offsets %" PRId64
        " and %" PRId64,
        sim_topic_name(c->topic), c->node, previous->offset, entry->offset);
}

/** After a restart, the high watermark may be below a marker that is known to be committed. The
 * history has not seen that commit if it came in the step of the crash. */
static bool
may_be_stable(const struct copy *c, const struct entry *entry)
{
    int64_t marker = entry->marker_offset;
    return marker < c->bounds.visible_offset ||
           (marker < c->first_end_offset && sim_history_add_commit(c->topic, c->node, marker));
}

static void
check_stable_offset(struct copy *c)
{
    const struct log_bounds *bounds = &c->bounds;
    while (c->stable < c->count && c->entries[c->stable].marker_offset < bounds->visible_offset)
        c->stable++;

    size_t at = c->stable;
    while (at < c->count && c->entries[at].offset < bounds->stable_offset &&
           may_be_stable(c, &c->entries[at]))
        at++;
    int64_t expected =
        min_i64(bounds->visible_offset, at < c->count ? c->entries[at].offset : OPEN);

    /* A transaction stays open when retention deletes its records. */
    bool starts_earlier = bounds->start_offset > 0 && bounds->stable_offset <= bounds->start_offset;
    /* The same goes for a first batch that was corrupted before it was replicated. */
    starts_earlier |=
        bounds->stable_offset < expected &&
        sim_history_is_excused(c->topic, bounds->stable_offset, bounds->stable_offset + 1);

    SIM_MUST(bounds->stable_offset == expected || starts_earlier,
        "ordering: %s: the LSO of node %d is %" PRId64 " instead of %" PRId64,
        sim_topic_name(c->topic), c->node, bounds->stable_offset, expected);
}

/** Returns the index of the first entry at or after `offset`. */
static size_t
find_entry(const struct copy *c, int64_t offset)
{
    size_t low = 0;
    for (size_t high = c->count; low < high;) {
        size_t middle = (low + high) / 2;
        if (c->entries[middle].offset < offset)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/** Compaction may have removed the records of a range, but not its marker. */
static void
check_range(void *context, const struct aborted_txn *range)
{
    struct copy *c = context;
    bool has_marker = false, has_other = false;
    for (size_t i = find_entry(c, range->first_offset);
         i < c->count && c->entries[i].offset <= range->last_offset; i++) {
        struct entry *entry = &c->entries[i];
        if (entry->producer_id != range->producer_id)
            continue;
        has_marker |= !entry->record;
        has_other |=
            entry->commits || entry->is_indexed || entry->marker_offset != range->last_offset;
        entry->is_indexed = true;
    }

    SIM_MUST(has_marker && !has_other,
        "abort index: %s: the index of node %d has the range from %" PRId64 " to %" PRId64
        ", but its log does not",
        sim_topic_name(c->topic), c->node, range->first_offset, range->last_offset);
}

static void
check_index(struct copy *c, struct log *log)
{
    int rc =
        log_each_aborted_txn(log, c->bounds.start_offset, c->bounds.end_offset, check_range, c);
    for (size_t i = 0; i < c->count; i++) {
        struct entry *entry = &c->entries[i];
        if (rc == 0 && entry->record && entry->marker_offset != OPEN && !entry->commits)
            SIM_MUST(entry->is_indexed,
                "abort index: %s: the index of node %d lacks offset %" PRId64,
                sim_topic_name(c->topic), c->node, entry->offset);
        entry->is_indexed = false;
    }
}

/* Brings a copy up to date, and checks what is new. Returns false if the log cannot be read. */
static bool
update_copy(struct copy *c, struct log *log)
{
    struct log_bounds old = c->bounds;
    struct log_usage usage;
    size_t old_count = c->count;
    if (log_bounds(log, &c->bounds) < 0 || c->bounds.state != SHM_STATE_OPEN)
        return false;

    /* If the new batches do not add up to the size of the log, older ones have been rewritten. */
    log_usage(log, &usage);
    c->is_valid = c->is_valid && c->starts == sim_broker_starts(c->node) &&
                  old.generation == c->bounds.generation &&
                  old.start_offset == c->bounds.start_offset &&
                  read_batches(c, log, old.end_offset) && c->bytes == usage.bytes;
    if (!c->is_valid) {
        c->first_end_offset = c->bounds.end_offset;
        c->has_gap = false;
        c->count = c->visible = c->stable = 0;
        if (!read_batches(c, log, c->bounds.start_offset))
            return false;
    }
    c->starts = sim_broker_starts(c->node);
    c->bytes = usage.bytes;

    while (c->visible < c->count && c->entries[c->visible].offset < c->bounds.visible_offset)
        check_visible(c, &c->entries[c->visible++]);

    /* busd may remember a marker that the log has lost. Its own LSO must still reach the end. */
    if (c->has_gap && sim_history_may_lose(c->topic)) {
        c->stable = c->count;
        return true;
    }

    check_stable_offset(c);
    bool has_abort = false;
    for (size_t i = old_count; i < c->count; i++)
        has_abort |= !c->entries[i].record && !c->entries[i].commits;
    if (!c->is_valid || has_abort)
        check_index(c, log);
    return true;
}

/**
 * A marker can be corrupted before it is replicated, and its leader can then crash. The operator
 * does what health advises, with the status that the application has.
 */
static void
resolve_txn(struct log *log)
{
    struct unresolved_txn txn;
    struct log_slice slice;
    struct batch_header header;
    struct buf batch = {0};
    if (!log_find_unresolved_txn(log, &txn))
        return;

    const struct log_read_options options = {.offset = txn.first_offset,
        .max_bytes = 1,
        .isolation = LOG_READ_END,
        .at_least_one = true};
    bool is_read = log_read(log, &options, &slice) == 0 && log_slice_copy(&slice, &batch) == 0 &&
                   batch_header_read(batch.data, batch.length, &header) == BATCH_OK;
    const struct sim_record *record = is_read ? ledger_record_in(batch.data, &header) : NULL;

    if (record && record->txn->status != SIM_TXN_UNKNOWN) {
        SIM_TRACE("the operator resolves transaction %d", record->txn->number);
        (void)log_resolve_txn(log, txn.first_offset, record->txn->status == SIM_TXN_COMMITTED);
    }

    log_slice_release(&slice);
    buf_fini(&batch);
}

/** Returns true if a leader has found that no other replica has its corrupt batches. */
static bool
needs_operator(const struct cached_log *log)
{
    int64_t offset = log_repairable_txn_offset(log->log);
    return offset >= 0 && replica_check_leader(log) == 0 && !replica_expects_repair(log, offset);
}

void
logs_step(void)
{
    for (int topic = 0; topic < TOPICS; topic++) {
        const struct topic_image *image = image_find_topic(sim_metadata(), sim_topic_name(topic));
        for (int32_t node = 1; image && node <= cluster.size; node++) {
            struct copy *c = &copies[topic][node];
            struct broker *broker = sim_broker_enter(node);
            struct cached_log *log = broker ? log_cache_find(&broker->cache, image->id.b, 0) : NULL;

            c->topic = topic;
            c->node = node;
            c->is_valid = log && log->log && !sim_history_needs_repair(topic, node) &&
                          update_copy(c, log->log);
            if (cluster.is_calm && log && log->log && needs_operator(log))
                resolve_txn(log->log);
            sim_broker_leave();
        }
    }
}

bool
logs_have_open_txn(void)
{
    for (int i = 0; i < TOPICS * NODES; i++) {
        const struct copy *c = &copies[i / NODES][i % NODES];
        if (c->is_valid &&
            (c->stable < c->count || c->bounds.stable_offset < c->bounds.visible_offset))
            return true;
    }
    return false;
}

void
logs_check_age(int64_t recovered_ms)
{
    for (int i = 0; i < TOPICS * NODES; i++) {
        const struct copy *c = &copies[i / NODES][i % NODES];
        if (!c->is_valid || c->stable == c->count || !c->entries[c->stable].record)
            continue;

        /* A corrupt replica may be copied again, and then has old records before their markers. */
        const struct partition_info *p = sim_partition(sim_topic_name(c->topic));
        if (!nodes_contain(p->isr, p->isr_count, c->node))
            continue;

        const struct sim_txn *txn = c->entries[c->stable].record->txn;
        SIM_MUST(sim_now() - max_i64(recovered_ms, txn->began_ms) <= txn->timeout_ms + ORPHAN_MS,
            "termination: %s: transaction %d is still open at offset %" PRId64 " of node %d",
            sim_topic_name(c->topic), txn->number, c->entries[c->stable].offset, c->node);
    }
}
