/* SPDX-License-Identifier: Apache-2.0
 * Derives the state of a log's transactions from its batches. An append changes only memory. The
 * background flush saves the state at a committed offset, and opening the log reads on from there.
 *
 * Below the transaction checkpoint, the index file lists the aborted transactions, and every other
 * transaction that has ended is committed. From the checkpoint on, txns->recent has them all.
 *
 * A corrupt or lost batch that the state has never seen may have been a marker. The status of a
 * transaction is never guessed, so the state then has:
 *
 * - an *unknown range* of offsets, for which read_committed reads fail;
 * - an *unresolved* transaction, the oldest that was open at that batch.
 *
 * A repair, a *resolution* (the decision of an administrator or of the leader), or the deletion of
 * the records ends that. They set `needs_rebuild`, as a corrupt index does. Searches then fail with
 * a retriable error until maintenance has read the whole log again. See docs/design/storage.md.
 */
#include "storage/log/transactions.h"

#include "base/array.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/trace.h"
#include "storage/log/offset_lookup.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/log/transactions_internal.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

/** The decision of an administrator, or of the leader, about an unresolved transaction. */
struct txn_resolution {
    int64_t first_offset;
    bool commits;
};

/** Guarded by log->mutex. */
struct log_txns {
    int64_t first_offset; /* no transactional batch is below it */
    struct recent_txns recent;
    struct txn_index index; /* the background flush may also read it under file_lock */
    struct txn_unknown_range unknown;
    struct txn_unknown_range repairable; /* the part of it that a repair may restore */
    struct unresolved_txn unresolved;    /* the oldest one */
    struct txn_resolution *resolutions;  /* owned; only their effect on the index is saved */
    size_t resolution_count, resolution_capacity;
    int64_t saved_offset;        /* of the transaction checkpoint; 0 if there is none */
    int64_t saved_stable_offset; /* the last stable offset there */
    int64_t compacted_offset;    /* the saved entries below it have no records left */
    int64_t applied_offset; /* the end of what it describes; INT64_MAX if it may lack a batch */
    bool needs_rebuild;     /* maintenance must read the whole log */
    bool lacks_repaired;    /* a part of the unknown range has been repaired */
    bool save_failed;       /* has been logged */

    pthread_mutex_t file_lock; /* held to change the files; innermost lock */
    uint64_t version;          /* a change, under both locks, cancels a save that has begun */
};

/* Why the batches of a range are unknown. */
enum unknown_cause {
    UNKNOWN_DATA,    /* a corrupt data batch, which may have started a transaction */
    UNKNOWN_CORRUPT, /* any corrupt batches, which may also have ended some */
    UNKNOWN_LOST,    /* the same for a loss batch, which no repair replaces */
};

static int add_unknown_range(
    struct log *log, int64_t offset, int64_t end_offset, enum unknown_cause cause);

static int
create_state(struct log *log, int64_t first_offset)
{
    log->txns = calloc(1, sizeof *log->txns);
    if (!log->txns)
        return err_no_memory();
    log->txns->first_offset = first_offset;
    pthread_mutex_init(&log->txns->file_lock, NULL);

    /* Relaxed: the append of the first transactional batch releases it. */
    if (log->generation)
        atomic_fetch_and_explicit(&log->generation->mapping.control->flags,
            ~(uint32_t)SHM_FLAG_NO_TXNS, memory_order_relaxed);
    return 0;
}

static void
clear_state(struct log_txns *txns)
{
    recent_txns_clear(&txns->recent);
    txn_index_clear(&txns->index);
    txns->unknown = txns->repairable = (struct txn_unknown_range){0};
    txns->unresolved = (struct unresolved_txn){0};
    txns->saved_offset = txns->saved_stable_offset = txns->compacted_offset = 0;
}

void
txns_free(struct log *log)
{
    if (!log->txns)
        return;
    clear_state(log->txns);
    pthread_mutex_destroy(&log->txns->file_lock);
    free(log->txns->resolutions);
    free(log->txns);
    log->txns = NULL;
}

/* Creates the index file if it is missing, and truncates it to `count` entries. */
static int
resize_index_file(const struct log *log, int64_t count)
{
    char *path = files_path(log->dir, TXN_INDEX_FILE);
    if (!path)
        return err_no_memory();

    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    int rc = fd >= 0 && ftruncate(fd, count * ABORTED_TXN_BYTES) == 0
                 ? 0
                 : err_sys(errno, "cannot write %s", path);
    if (fd >= 0)
        close(fd);
    free(path);
    return rc;
}

int
txns_detect(struct log *log)
{
    MUST_HOLD(&log->mutex);

    if (log->checkpoint.flags & CHECKPOINT_TRANSACTIONS)
        return create_state(log, 0);

    /* Without the flag, no transactional batch precedes the checkpoint. The index file shows
     * whether one has been appended since. */
    char *path = files_path(log->dir, TXN_INDEX_FILE);
    if (!path)
        return err_no_memory();
    bool is_missing = access(path, F_OK) < 0 && errno == ENOENT;
    free(path);
    return is_missing ? 0 : create_state(log, log->checkpoint.durable_offset);
}

/*
 * The index file is not flushed, because it need not survive a power loss. Recovery then meets the
 * batch if that lies after the recovery checkpoint, and a checkpoint past the batch has
 * CHECKPOINT_TRANSACTIONS.
 */
int
txns_enable(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->mutex);

    if (log->txns)
        return 0;
    int rc = resize_index_file(log, 0);
    return rc < 0 ? rc : create_state(log, offset);
}

/*
 * Applies one batch to the state. A follower stores a loss batch among other batches, and not as a
 * loss segment, so that case is handled here as well as in scan_run().
 */
static int
apply_batch(struct log *log, const void *batch, const struct batch_header *header)
{
    if (batch_may_lack_markers(header))
        return add_unknown_range(log, header->base_offset, batch_next_offset(header), UNKNOWN_LOST);
    return recent_txns_apply(&log->txns->recent, batch, header);
}

void
txns_apply(struct log *log, const void *batch, const struct batch_header *header)
{
    MUST_HOLD(&log->mutex);

    if (!log->txns)
        return;

    log->txns->applied_offset = max_i64(log->txns->applied_offset, batch_next_offset(header));
    if (apply_batch(log, batch, header) < 0) {
        txns_invalidate(log);
        (void)log_mark_corrupt(log, "out of memory");
    }
}

void
txns_invalidate(struct log *log)
{
    MUST_HOLD(&log->mutex);
    if (log->txns)
        log->txns->applied_offset = INT64_MAX;
}

void
txns_check_invariants(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    const struct log_txns *txns = log->txns;
    if (!txns)
        return;

    MUST(txns->saved_stable_offset <= txns->saved_offset);
    MUST(txns->resolution_count <= txns->resolution_capacity);

    /* The unknown range includes all that is in doubt. */
    MUST(txns->unknown.first_offset <= txns->unknown.corrupt_offset);
    MUST(txns->unknown.corrupt_offset <= txns->unknown.end_offset);
    MUST(txns->repairable.end_offset <= txns->unknown.end_offset);
    MUST(txns->unresolved.corrupt_offset <= txns->unknown.end_offset);

    /* The last stable offset is taken from the first open transaction. */
    int64_t previous_offset = 0;
    for (const struct open_txn *t = open_txns_first(&txns->recent.open); t; t = open_txns_next(t)) {
        MUST(t->first_offset >= previous_offset);
        previous_offset = t->first_offset;
    }
}

/* ---- queries --------------------------------------------------------------------------------- */

int64_t
txns_stable_offset(const struct log *log, int64_t visible_offset)
{
    MUST_HOLD(&log->mutex);

    if (!log->txns)
        return visible_offset;
    return recent_txns_stable_offset(&log->txns->recent, visible_offset);
}

struct txn_unknown_range
txns_unknown_range(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    if (!log->txns)
        return (struct txn_unknown_range){0};
    return log->txns->unknown;
}

bool
txns_need_rebuild(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->txns && log->txns->needs_rebuild;
}

const struct open_txn *
txns_find_open(const struct log *log, int64_t producer_id)
{
    MUST_HOLD(&log->mutex);
    return log->txns ? open_txns_find(&log->txns->recent.open, producer_id) : NULL;
}

bool
log_find_open_txn(struct log *log, int64_t producer_id, struct open_txn *out)
{
    pthread_mutex_lock(&log->mutex);
    const struct open_txn *txn = txns_find_open(log, producer_id);
    bool is_open = txn != NULL;
    if (is_open)
        *out = *txn;
    pthread_mutex_unlock(&log->mutex);
    return is_open;
}

void
log_each_open_txn(
    struct log *log, void (*visit)(void *context, const struct open_txn *txn), void *context)
{
    pthread_mutex_lock(&log->mutex);
    const struct open_txn *txn = log->txns ? open_txns_first(&log->txns->recent.open) : NULL;
    for (; txn; txn = open_txns_next(txn))
        visit(context, txn);
    pthread_mutex_unlock(&log->mutex);
}

int
log_summarize_txns(struct log *log, struct txn_summary *out)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    const struct log_txns *txns = log->txns;
    *out = (struct txn_summary){.end_offset = log->end_offset,
        .is_incomplete = txns && txns->unknown.end_offset > log->start_offset};

    const struct open_txn *txn = txns ? open_txns_first(&txns->recent.open) : NULL;
    for (; txn && rc == 0; txn = open_txns_next(txn))
        rc = open_txns_add(&out->open, txn);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

static void
request_rebuild(struct log *log, const char *reason)
{
    if (log->txns->needs_rebuild)
        return;
    trace(TRACE_WARNING, "%s: rebuilding the transaction index: %s", log->name, reason);
    log->txns->needs_rebuild = true;
    log_wake_maintenance(log);
}

int
txns_search(struct log *log, const struct txn_search *search)
{
    MUST_HOLD(&log->mutex);

    struct log_txns *txns = log->txns;
    if (!txns || search->from_offset >= search->to_offset)
        return 0;

    /* The list would be incomplete within the unknown range. Report the corruption, so that a
     * replica repairs it. A pending rebuild may remove the range, and has its own error. */
    const struct txn_unknown_range *unknown = &txns->unknown;
    if (!txns->needs_rebuild && search->from_offset < unknown->end_offset &&
        search->to_offset > unknown->first_offset) {
        int64_t offset = max_i64(unknown->corrupt_offset, log->segments[0]->base_offset);
        log_report_corruption(log, log->segments[segments_find(log, offset)], offset);

        /* Clients retry after a storage error, and a replica is repaired or replaced. */
        return err_set(
            log_is_replicated(log) ? BUS_ERR_KAFKA_STORAGE_ERROR : BUS_ERR_CORRUPT_MESSAGE,
            "%s: offsets %" PRId64 " to %" PRId64 " may be aborted, because offset %" PRId64
            " is corrupt on disk and may be a transaction marker; seek to %" PRId64 " to continue",
            log->name, unknown->first_offset, unknown->end_offset - 1, unknown->corrupt_offset,
            unknown->end_offset);
    }

    return txns_search_index(log, search);
}

int
txns_search_index(struct log *log, const struct txn_search *search)
{
    MUST_HOLD(&log->mutex);

    struct log_txns *txns = log->txns;
    if (txn_index_search(&txns->index, search) < 0)
        request_rebuild(log, err_text());
    if (txns->needs_rebuild)
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "%s: the transaction index is being rebuilt; try again", log->name);

    recent_txns_search(&txns->recent, search);
    return 0;
}

int
log_each_aborted_txn(struct log *log, int64_t from_offset, int64_t to_offset,
    void (*visit)(void *context, const struct aborted_txn *txn), void *context)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log->txns ? log_tail(log, &tail) : 0;
    if (rc == 0)
        rc = txns_search(log, &(struct txn_search){from_offset, to_offset, visit, context});
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

/* ---- corrupt markers ------------------------------------------------------------------------- */

static int64_t
retained_corrupt_offset(const struct log *log, const struct txn_unknown_range *range)
{
    if (range->end_offset <= log->start_offset)
        return -1;
    return max_i64(range->corrupt_offset, log->start_offset);
}

int64_t
log_unknown_txn_offset(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    int64_t offset = log->txns ? retained_corrupt_offset(log, &log->txns->unknown) : -1;
    pthread_mutex_unlock(&log->mutex);
    return offset;
}

int64_t
log_repairable_txn_offset(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    int64_t offset = log->txns ? retained_corrupt_offset(log, &log->txns->repairable) : -1;
    pthread_mutex_unlock(&log->mutex);
    return offset;
}

bool
txns_has_unresolved(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->txns && log->txns->unresolved.corrupt_offset > 0 &&
           log->txns->unknown.end_offset > log->start_offset;
}

bool
log_find_unresolved_txn(struct log *log, struct unresolved_txn *out)
{
    pthread_mutex_lock(&log->mutex);
    bool is_found = txns_has_unresolved(log);
    if (is_found)
        *out = log->txns->unresolved;
    pthread_mutex_unlock(&log->mutex);
    return is_found;
}

struct marker_query {
    int64_t offset;
    struct txn_marker *marker;
    bool is_known;
};

static void
match_recent(void *context, const struct aborted_txn *range, bool commits)
{
    struct marker_query *query = context;
    if (range->last_offset != query->offset)
        return;
    *query->marker = (struct txn_marker){.producer_id = range->producer_id, .commits = commits};
    query->is_known = true;
}

bool
txns_recall_marker(const struct log *log, int64_t offset, struct txn_marker *marker)
{
    MUST_HOLD(&log->mutex);

    struct marker_query query = {offset, marker, false};
    if (log->txns && log->txns->resolution_count == 0) /* several can share an offset */
        recent_txns_each_ended(&log->txns->recent, match_recent, &query);
    return query.is_known;
}

bool
txns_has_resolutions(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->txns && log->txns->resolution_count > 0;
}

const struct recent_txns *
txns_recall_from(const struct log *log, int64_t offset)
{
    MUST_HOLD(&log->mutex);

    const struct log_txns *txns = log->txns;
    if (!txns || txns_has_resolutions(log))
        return NULL;

    bool is_complete = offset >= max_i64(txns->recent.min_offset, txns->unknown.end_offset);
    return is_complete ? &txns->recent : NULL;
}

/*
 * If the marker's producer has an aborted transaction at this offset, the marker can only be the
 * ABORT that ends it. If that transaction ends elsewhere, the batch was no marker.
 */
static void
match_aborted(void *context, const struct aborted_txn *txn)
{
    struct marker_query *query = context;
    if (txn->producer_id != query->marker->producer_id)
        return;
    query->marker->commits = false;
    query->is_known = txn->last_offset == query->offset;
}

bool
txns_infer_marker(struct log *log, int64_t offset, struct txn_marker *marker)
{
    MUST_HOLD(&log->mutex);

    const struct log_txns *txns = log->txns;
    /* The index proves a commit only by omission, so it must be complete up to the offset. */
    if (!txns || offset >= txns->saved_offset || txns->unknown.end_offset > log->start_offset)
        return false;

    /* A transaction that began earlier and is still open cannot have had a marker here. */
    const struct open_txn *open = open_txns_find(&txns->recent.open, marker->producer_id);
    struct marker_query query = {offset, marker, !open || open->first_offset > offset};
    const struct txn_search search = {offset, offset + 1, match_aborted, &query};
    marker->commits = true;
    return txns_search_index(log, &search) == 0 && query.is_known;
}

static const struct txn_resolution *
find_resolution(const struct log_txns *txns, int64_t first_offset)
{
    for (size_t i = 0; i < txns->resolution_count; i++)
        if (txns->resolutions[i].first_offset == first_offset)
            return &txns->resolutions[i];
    return NULL;
}

static int
add_resolution(struct log *log, struct txn_resolution resolution)
{
    struct log_txns *txns = log->txns;
    const struct txn_resolution *earlier =
        txns ? find_resolution(txns, resolution.first_offset) : NULL;

    /* A request may be repeated, but cannot change a decision. */
    if (earlier && earlier->commits == resolution.commits)
        return 0;

    if (earlier || !txns_has_unresolved(log) ||
        txns->unresolved.first_offset != resolution.first_offset)
        return err_set(BUS_ERR_INVALID_TXN_STATE,
            "no unresolved transaction starts at offset %" PRId64
            ": use the offset in the leader's health report",
            resolution.first_offset);

    if (!ARRAY_RESERVE(txns->resolutions, txns->resolution_capacity, txns->resolution_count + 1))
        return err_no_memory();
    txns->resolutions[txns->resolution_count++] = resolution;
    request_rebuild(log, resolution.commits ? "a transaction has been resolved as committed"
                                            : "a transaction has been resolved as aborted");
    return 0;
}

int
log_resolve_txn(struct log *log, int64_t first_offset, bool commits)
{
    pthread_mutex_lock(&log->mutex);
    int rc = add_resolution(log, (struct txn_resolution){first_offset, commits});
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

/* Writes the marker for a transaction's resolution to `batch`. Returns false if it has none. */
static bool
build_resolved_marker(
    const struct log *log, const struct open_txn *txn, int64_t offset, uint8_t *batch)
{
    const struct txn_resolution *resolution = find_resolution(log->txns, txn->first_offset);
    if (!resolution)
        return false;
    log_build_marker(log,
        &(struct txn_marker){.producer_id = txn->producer_id, .commits = resolution->commits},
        offset, batch);
    return true;
}

/* Ends the open transactions that have been resolved, at the corrupt `offset`. */
static int
apply_resolutions(struct log *log, int64_t offset)
{
    struct log_txns *txns = log->txns;
    int rc = 0;
    for (const struct open_txn *t = open_txns_first(&txns->recent.open), *next; t && rc == 0;
         t = next) {
        uint8_t batch[BATCH_MARKER_BYTES];
        struct batch_header header;
        next = open_txns_next(t);
        if (build_resolved_marker(log, t, offset, batch) &&
            batch_header_read(batch, sizeof batch, &header) == BATCH_OK)
            rc = recent_txns_apply(&txns->recent, batch, &header);
    }
    return rc;
}

/*
 * Overwrites a corrupt range with the marker of a resolved transaction, so that readers need not
 * seek past it. That is possible only if one transaction is open, and the range has the size of one
 * marker. A replica gets the marker by a repair instead.
 */
static void
write_resolution(
    struct log *log, struct segment *segment, const struct batch_reader *reader, int64_t offset)
{
    const struct open_txn *txn = open_txns_first(&log->txns->recent.open);
    uint8_t batch[BATCH_MARKER_BYTES];
    if (txn && !open_txns_next(txn) && !log_is_replicated(log) &&
        log_skipped_marker_size(reader, offset) && build_resolved_marker(log, txn, offset, batch))
        (void)log_rewrite_marker(log, segment, reader->corrupt_position, batch);
}

static void
extend_range(struct txn_unknown_range *range, int64_t offset, int64_t end_offset)
{
    if (range->end_offset == 0)
        range->first_offset = range->corrupt_offset = offset;
    range->end_offset = end_offset;
}

/* Records that the batches from `offset` to `end_offset` cannot be read. Returns 0 or an error. */
static int
add_unknown_range(struct log *log, int64_t offset, int64_t end_offset, enum unknown_cause cause)
{
    struct log_txns *txns = log->txns;

    /* If the range may have had markers, every transaction that is open here is in doubt, unless it
     * has been resolved. */
    bool may_end = cause != UNKNOWN_DATA;
    int rc = may_end ? apply_resolutions(log, offset) : 0;
    const struct open_txn *oldest = may_end ? open_txns_first(&txns->recent.open) : NULL;

    /* With no transaction in doubt, the range matters only if a repair may bring its records back:
     * they would be readable, but the state would not know their status. */
    bool is_repairable = log_is_replicated(log) && cause != UNKNOWN_LOST;
    if (rc < 0 || (!oldest && !is_repairable))
        return rc; /* no repair can bring their records back */

    /* Only the first transaction in doubt is named; a corrupt_offset of 0 means none so far. */
    if (oldest && txns->unresolved.corrupt_offset == 0)
        txns->unresolved =
            (struct unresolved_txn){oldest->producer_id, oldest->first_offset, offset};

    if (cause != UNKNOWN_LOST) /* an unreplicated log may get replicas */
        extend_range(&txns->repairable, offset, end_offset);

    /* The doubt begins with the first record of the oldest open transaction. */
    extend_range(&txns->unknown, offset, end_offset);
    if (oldest)
        txns->unknown.first_offset = min_i64(txns->unknown.first_offset, oldest->first_offset);
    return 0;
}

/*
 * Returns true if a corrupt range is one data batch. Two disjoint sets of fields can show that, so
 * that one wrong field does not hide it.
 */
static bool
is_data_batch(const struct batch_reader *reader, int64_t offset_count)
{
    uint8_t header[BATCH_HEADER_BYTES];
    if (!reader->window || reader->corrupt_position < 0 ||
        pread_exact(reader->fd, header, sizeof header, reader->corrupt_position) < 0)
        return false;

    /* The length says that one batch fills the range, and no marker has that size. */
    int64_t size = reader->batch_position - reader->corrupt_position;
    if (size != BATCH_MARKER_BYTES &&
        bytes_get_i32(header + BATCH_AT_LENGTH) == size - BATCH_OVERHEAD_BYTES)
        return true;

    /* Or the header spans all offsets of the range, and differs from a marker's in two ways: it has
     * no control flag, and it has either a sequence number or no producer. */
    int64_t producer_id = bytes_get_i64(header + BATCH_AT_PRODUCER_ID);
    bool has_sequence = producer_id > 0 && bytes_get_i32(header + BATCH_AT_BASE_SEQUENCE) >= 0;
    return !(bytes_get_i16(header + BATCH_AT_ATTRIBUTES) & BATCH_ATTR_CONTROL) &&
           bytes_get_i32(header + BATCH_AT_LAST_OFFSET_DELTA) == offset_count - 1 &&
           (producer_id == -1 || has_sequence);
}

/* ---- loading --------------------------------------------------------------------------------- */

/* Applies the reader's batch. Returns 1, 0 if it is corrupt, or an error. */
static int
scan_batch(struct log *log, struct segment *segment, struct batch_reader *reader)
{
    const struct batch_header *header = &reader->batch;
    bool is_control = header->attributes & BATCH_ATTR_CONTROL;

    /* A plain batch does not affect the state, so its CRC need not be read. Corruption would have
     * to hit both the producer id and the attributes to make a transactional batch look plain. A
     * loss batch that may stand for markers is not plain: it puts the open transactions in
     * doubt. */
    if (header->producer_id == -1 && !is_control && !batch_has_txn_records(header) &&
        !batch_may_lack_markers(header))
        return 1;

    int rc = log_verify_batch(segment, reader);
    if (rc != 1)
        return rc;

    /* The decision of a marker is in its record. For any other batch, the header is enough. */
    void *batch = is_control ? malloc(batch_bytes(header)) : NULL;
    if (is_control)
        rc = batch ? pread_exact(reader->fd, batch, batch_bytes(header), reader->batch_position)
                   : err_no_memory();

    if (rc >= 0)
        rc = apply_batch(log, batch, header);
    free(batch);
    return rc < 0 ? rc : 1;
}

/* Advances `*offset` past a run of valid batches in one segment, or past a corrupt range. */
static int
scan_run(struct log *log, int64_t *offset)
{
    struct batch_reader reader;
    struct segment *segment = log->segments[segments_find(log, *offset)];
    int64_t from = *offset, end_offset = segment_end_offset(log, segment);
    segment->verified = (struct range_set){0};

    if (segment->is_loss) {
        *offset = end_offset;
        return add_unknown_range(log, from, end_offset, UNKNOWN_LOST);
    }

    /* If the first batch is corrupt, the lookup leaves the reader at the end of that range. */
    int rc = log_locate(log, segment, from, &reader);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && reader.batch.base_offset > from)
        end_offset = min_i64(end_offset, reader.batch.base_offset);
    bool is_data = rc == -BUS_ERR_CORRUPT_MESSAGE && is_data_batch(&reader, end_offset - from);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && !is_data)
        write_resolution(log, segment, &reader, from);

    /* A batch that claims offsets past the end of the segment is corrupt, and ends the run. */
    while (rc == READER_BATCH && batch_next_offset(&reader.batch) <= end_offset &&
           (rc = scan_batch(log, segment, &reader)) == 1) {
        *offset = batch_next_offset(&reader.batch);
        rc = batch_reader_next(&reader);
    }

    batch_reader_fini(&reader);
    segment_close_file(log, segment);
    if (rc < 0 && rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;

    /* If corruption has ended a run, the next call starts there and finds its extent. */
    if (*offset > from)
        return 0;

    *offset = end_offset;
    return add_unknown_range(log, from, end_offset, is_data ? UNKNOWN_DATA : UNKNOWN_CORRUPT);
}

/*
 * The checkpoint must lie within the log: if records after it have been deleted, those may include
 * the markers of its open transactions. A checkpoint with an unknown range is not used either,
 * since that range may have been repaired.
 */
static bool
is_checkpoint_usable(
    const struct log *log, const struct txn_checkpoint *checkpoint, int64_t start_offset)
{
    return checkpoint->offset > start_offset && checkpoint->offset <= log->end_offset &&
           checkpoint->unknown.end_offset <= start_offset;
}

/* Fills the cleared state from the files, unless they are unusable. Requires file_lock. */
static void
load_files(struct log *log, int64_t start_offset)
{
    MUST_HOLD(&log->txns->file_lock);

    struct log_txns *txns = log->txns;
    struct txn_checkpoint checkpoint;
    char *path = files_path(log->dir, TXN_INDEX_FILE);
    int rc = txn_checkpoint_read(log->dir, &checkpoint);

    bool applies = rc == 0 && path && !txns->needs_rebuild &&
                   is_checkpoint_usable(log, &checkpoint, start_offset);
    if (applies)
        rc = txn_index_load(&txns->index, path, checkpoint.index_count, checkpoint.index_crc);
    free(path);

    if (rc < 0 && rc != -BUS_ERR_RESOURCE_NOT_FOUND)
        trace(TRACE_WARNING, "%s: rebuilding the transaction index: %s", log->name, err_text());

    if (applies && rc == 0) {
        txns->recent.open = checkpoint.open;
        txns->saved_offset = checkpoint.offset;
        txns->saved_stable_offset = recent_txns_stable_offset(&txns->recent, checkpoint.offset);
    } else {
        open_txns_clear(&checkpoint.open);
        (void)files_remove(log->dir, TXN_CHECKPOINT_FILE);
    }

    /* A failure is harmless, because only the entries that a checkpoint counts are read. */
    (void)resize_index_file(log, txns->index.count);
}

/*
 * Replaces the state with that of the files and of the batches after them. Requires file_lock, and
 * releases it.
 */
static int
load_and_unlock(struct log *log)
{
    MUST_HOLD(&log->txns->file_lock);

    struct log_txns *txns = log->txns;
    int64_t offset = max_i64(log->start_offset, log->segments[0]->base_offset);
    txns->version++;
    clear_state(txns);
    load_files(log, offset);
    pthread_mutex_unlock(&txns->file_lock);

    txns->needs_rebuild = txns->lacks_repaired = false;
    txns->first_offset = min_i64(txns->first_offset, log->end_offset);
    txns->recent.min_offset =
        max_i64(txns->saved_offset, log_is_replicated(log) ? log->high_watermark : log->end_offset);

    offset = max_i64(offset, max_i64(txns->saved_offset, txns->first_offset));
    int rc = 0;
    while (rc == 0 && offset < log->end_offset)
        rc = scan_run(log, &offset);

    txns->applied_offset = rc == 0 ? log->end_offset : INT64_MAX;
    return err_prefix(rc, "cannot read the transactions at offset %" PRId64, offset);
}

int
txns_load(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    if (!log->txns)
        return 0;
    pthread_mutex_lock(&log->txns->file_lock);
    return load_and_unlock(log);
}

int
txns_recover(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    const struct log_txns *txns = log->txns;
    /* Only an unreplicated log depends on the state in memory, since a replica gets lost markers by
     * a repair. The state must have been loaded, and must describe no batch past the new end. It
     * must have no unknown range, because that may be readable again. */
    bool is_current = txns && !log_is_replicated(log) && txns->applied_offset > 0 &&
                      txns->applied_offset <= log->end_offset &&
                      txns->unknown.end_offset <= log->start_offset;
    return is_current ? 0 : txns_load(log);
}

int
txns_maintain(struct log *log)
{
    MUST_HOLD(&log->maintenance_lock);
    MUST_HOLD(&log->mutex);

    struct log_txns *txns = log->txns;

    /* Health no longer reports an unresolved transaction whose records have been deleted. Without a
     * rebuild it would stay open, and hold back the last stable offset unnoticed. */
    if (txns && txns->unresolved.corrupt_offset > 0 && !txns_has_unresolved(log))
        request_rebuild(log, "the records of an unresolved transaction have been deleted");

    /* A save holds file_lock across flushes. Waiting for that lock here, with log->mutex held,
     * would block the event loop, so a later pass tries again. */
    if (!txns || !txns->needs_rebuild || pthread_mutex_trylock(&txns->file_lock) != 0)
        return 0;
    return load_and_unlock(log);
}

int
txns_truncate(struct log *log)
{
    MUST_HOLD(&log->mutex);

    struct txn_checkpoint checkpoint;
    if (!log->txns)
        return 0;

    pthread_mutex_lock(&log->txns->file_lock);
    int rc = txn_checkpoint_read(log->dir, &checkpoint);
    open_txns_clear(&checkpoint.open);
    log->txns->resolution_count = 0; /* their offsets may be used again */
    log->txns->version++;

    /* A checkpoint past the end would seem valid again once new records have those offsets. An
     * unreadable one is deleted too. If the file is missing, an interrupted call may not have
     * flushed its deletion, so flush the directory in that case as well. */
    if (rc < 0 || max_i64(checkpoint.offset, checkpoint.unknown.end_offset) > log->end_offset) {
        if (log->txns->saved_offset > 0)
            txns_invalidate(log);
        rc = files_remove(log->dir, TXN_CHECKPOINT_FILE);
        if (rc == 0 && !log->in_memory)
            rc = file_sync_dir(log->dir);
    }
    pthread_mutex_unlock(&log->txns->file_lock);
    return rc;
}

void
txns_repaired(struct log *log, int64_t offset, int64_t end_offset)
{
    MUST_HOLD(&log->mutex);
    if (log->txns && offset < log->txns->unknown.end_offset &&
        end_offset > log->txns->unknown.corrupt_offset)
        log->txns->lacks_repaired = true;
}

void
txns_end_repair(struct log *log)
{
    MUST_HOLD(&log->mutex);
    if (log->txns && log->txns->lacks_repaired)
        request_rebuild(log, "batches that it lacks have been repaired");
}

/* ---- saving ---------------------------------------------------------------------------------- */

void
txns_compacted(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->mutex);
    if (log->txns)
        log->txns->compacted_offset = max_i64(log->txns->compacted_offset, offset);
}

int64_t
txns_cleanable_offset(const struct log *log)
{
    MUST_HOLD(&log->mutex);

    const struct log_txns *txns = log->txns;
    if (!txns)
        return INT64_MAX;
    bool has_unknown = txns->unknown.end_offset > log->start_offset;
    return min_i64(txns->saved_stable_offset, has_unknown ? txns->unknown.first_offset : INT64_MAX);
}

int64_t
txns_awaiting_save_offset(const struct log *log)
{
    MUST_HOLD(&log->mutex);
    return log->txns && !log->txns->save_failed ? log->txns->saved_offset : INT64_MAX;
}

/*
 * Returns true if the index should be rewritten. An entry whose records were compacted must go at
 * once, because its marker cannot be removed before. The entries of deleted segments only take
 * space, so they wait until they are half of the file.
 */
static bool
has_obsolete_entries(const struct log *log)
{
    const struct log_txns *txns = log->txns;
    return txn_index_starts_below(&txns->index, txns->compacted_offset) ||
           txn_index_is_mostly_below(&txns->index, log->segments[0]->base_offset);
}

bool
txns_need_save(const struct log *log, int64_t offset)
{
    MUST_HOLD(&log->mutex);
    return log->txns && (log->txns->saved_offset < offset || has_obsolete_entries(log));
}

/* What a save writes without log->mutex. */
struct txn_save {
    uint64_t version;
    struct txn_checkpoint checkpoint;
    struct buf entries;
    int64_t min_offset; /* see struct txn_index_update */
    struct txn_index index;
};

enum { SAVE_SKIPPED = 1 };

/* Returns 0, SAVE_SKIPPED or NO_MEMORY. */
static int
prepare_save(struct log *log, struct txn_save *save)
{
    struct log_txns *txns = log->txns;
    struct shm_tail tail;
    if (!txns || txns->needs_rebuild || log_tail(log, &tail) < 0)
        return SAVE_SKIPPED;

    /* Entries are dropped by the first segment, and not by the start offset. The start offset of a
     * memory topic is not saved, and can fall back to its first segment after a crash. */
    int64_t deleted_offset = log->segments[0]->base_offset;
    recent_txns_forget(&txns->recent, deleted_offset); /* even if every save fails */

    /* Save the state at the committed end, which an ordinary truncation does not go below. */
    int64_t offset = max_i64(log_read_limit(log, &tail, LOG_READ_DURABLE), txns->saved_offset);
    if (has_obsolete_entries(log))
        save->min_offset = max_i64(txns->compacted_offset, deleted_offset);

    /* The state below recent.min_offset cannot be derived. Nor is a save needed if nothing would
     * change. */
    if (offset < txns->recent.min_offset || (offset == txns->saved_offset && save->min_offset == 0))
        return SAVE_SKIPPED;

    save->version = txns->version;
    save->checkpoint = (struct txn_checkpoint){.offset = offset, .unknown = txns->unknown};
    return recent_txns_export(&txns->recent, offset, &save->checkpoint.open, &save->entries);
}

/* Requires file_lock. */
static int
write_files(struct log *log, struct txn_save *save)
{
    MUST_HOLD(&log->txns->file_lock);

    char *path = files_path(log->dir, TXN_INDEX_FILE);
    const struct txn_index_update update = {.path = path,
        .entries = save->entries.data,
        .bytes = save->entries.length,
        .min_offset = save->min_offset,
        .flushes = !log->in_memory};
    int rc = path ? txn_index_write(&log->txns->index, &update, &save->index) : err_no_memory();
    free(path);
    if (rc < 0)
        return rc;

    save->checkpoint.index_count = save->index.count;
    save->checkpoint.index_crc = save->index.crc;

    /* It is harmless if a power loss brings an older checkpoint back, so the directory is normally
     * not flushed. But a removed entry must not return: compaction will remove its marker, and
     * clients that got the entry would then discard the producer's later records. */
    enum file_sync sync = save->min_offset > 0 ? FILE_SYNC_ALL : FILE_SYNC_CONTENT;
    return txn_checkpoint_write(
        log->dir, &save->checkpoint, log->in_memory ? FILE_SYNC_NONE : sync);
}

/*
 * Applies the result of a save. The old index moves to `save`, so that the caller closes its file
 * without log->mutex.
 */
static void
finish_save(struct log *log, struct txn_save *save, int rc)
{
    struct log_txns *txns = log->txns;
    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        request_rebuild(log, err_text());
    else if (rc < 0 && !txns->save_failed)
        trace(TRACE_WARNING, "%s: cannot save the transaction index, which delays compaction: %s",
            log->name, err_text());
    txns->save_failed = rc < 0;
    if (rc < 0)
        return;

    struct txn_index old = txns->index;
    txns->index = save->index;
    save->index = old;
    txns->saved_offset = save->checkpoint.offset;
    txns->saved_stable_offset = recent_txns_stable_offset(&txns->recent, txns->saved_offset);
    recent_txns_forget(&txns->recent, txns->saved_offset);
}

void
txns_save(struct log *log)
{
    struct txn_save save = {0};
    pthread_mutex_lock(&log->mutex);
    int rc = prepare_save(log, &save);
    pthread_mutex_unlock(&log->mutex);
    if (rc == SAVE_SKIPPED)
        return;

    /* The files are written without log->mutex. A load or a truncation in the meantime changes the
     * version, and what was prepared then no longer describes the log. */
    pthread_mutex_lock(&log->txns->file_lock);
    if (rc == 0 && save.version == log->txns->version)
        rc = write_files(log, &save);
    pthread_mutex_unlock(&log->txns->file_lock);

    pthread_mutex_lock(&log->mutex);
    if (save.version == log->txns->version)
        finish_save(log, &save, rc);
    pthread_mutex_unlock(&log->mutex);

    open_txns_clear(&save.checkpoint.open);
    buf_fini(&save.entries);
    txn_index_clear(&save.index);
}
