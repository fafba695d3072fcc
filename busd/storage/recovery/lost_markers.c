/* SPDX-License-Identifier: Apache-2.0
 * Finds the markers that a follower (the *copy*) needs in place of a range that no replica has.
 *
 * A log knows the offsets of its ABORT markers and of its recent COMMIT markers. Of other
 * transactions it knows only the status: one that is neither open nor in the index is committed.
 * Each of those that is open in the copy gets a COMMIT, unless the log shows that it needs none
 * in this range. The search reads no further than the next corruption, because the copy may get
 * either the originals of that range or replacements.
 *
 * A search has up to four stages. search_memory() is enough for a recent range. Otherwise
 * list_candidates() lists the transactions that may have ended in the range, read_step() finds
 * which of them need a marker, and assign_offsets() places the markers. A status is never guessed:
 * the search ends as ambiguous instead. See docs/design/storage.md.
 */
#include "storage/recovery/lost_markers.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "base/trace.h"
#include "storage/log/transactions.h"
#include "storage/log/transactions_internal.h"

#include <inttypes.h>
#include <stdlib.h>

enum { STEP_BYTES = 1 << 20 };

enum txn_status { STATUS_OPEN, STATUS_COMMITTED, STATUS_ABORTED, STATUS_UNKNOWN };

/* Whether a marker must separate the producer's records in the copy from its next batch. */
enum need { NEED_UNKNOWN, NEED_YES, NEED_NO };

struct candidate {
    struct lost_marker marker; /* its offset is -1 until it has one */
    enum need need;
};

struct marker_search {
    struct log *log;
    int64_t offset, end_offset;
    int64_t read_offset; /* 0 until the candidates have been listed */
    struct candidate *candidates;
    size_t count, capacity;
    bool lacks_memory;
};

void
marker_search_free(struct marker_search **search)
{
    if (*search)
        free((*search)->candidates);
    free(*search);
    *search = NULL;
}

const struct lost_marker *
marker_search_next(const struct marker_search *s, int64_t offset)
{
    const struct lost_marker *next = NULL;
    for (size_t i = 0; i < s->count; i++) {
        const struct lost_marker *marker = &s->candidates[i].marker;
        if (marker->offset >= offset && (!next || marker->offset < next->offset))
            next = marker;
    }
    return next;
}

/* ---- the status of a transaction ------------------------------------------------------------- */

struct status_query {
    int64_t producer_id, offset;
    enum txn_status status;
};

static void
match_aborted(void *context, const struct aborted_txn *txn)
{
    struct status_query *query = context;
    if (txn->producer_id == query->producer_id && txn->last_offset > query->offset)
        query->status = STATUS_ABORTED;
}

/* Returns the enum txn_status that a producer's record at `offset` would have, or an error. */
static int
find_status(struct log *log, int64_t producer_id, int64_t offset)
{
    pthread_mutex_lock(&log->mutex);
    const struct open_txn *open = txns_find_open(log, producer_id);
    struct status_query query = {
        producer_id, offset, open && open->first_offset <= offset ? STATUS_OPEN : STATUS_COMMITTED};
    int rc =
        txns_search_index(log, &(struct txn_search){offset, offset + 1, match_aborted, &query});
    pthread_mutex_unlock(&log->mutex);
    return rc < 0 ? rc : (int)query.status;
}

/* Appends batches to `bytes`, and advances `*offset`. A range that may lack markers is corrupt. */
static int
read_batches(struct log *log, int64_t *offset, size_t max_bytes, struct buf *bytes)
{
    struct log_slice slice;
    const struct log_read_options options = {
        .offset = *offset, .max_bytes = max_bytes, .isolation = LOG_READ_END, .at_least_one = true};
    int rc = log_read(log, &options, &slice);
    if (rc == LOG_READ_OK)
        rc = slice.may_lack_markers ? -BUS_ERR_CORRUPT_MESSAGE : log_slice_copy(&slice, bytes);
    *offset = slice.next_offset;
    log_slice_release(&slice);
    return rc;
}

/*
 * Returns 1 if the index would list a transaction of the copy, had that been aborted; 0 if it might
 * not; or an error. Only with 1 does a missing entry prove a commit. Compaction removes an entry
 * after its records, and a rebuild of the index misses corrupt records.
 */
static int
is_covered_by_index(struct log *log, const struct open_txn *txn)
{
    struct buf bytes = {0};
    struct batch_header first;
    int rc = read_batches(log, &(int64_t){txn->first_offset}, 1, &bytes);
    if (rc == 0) {
        /* The log still has the first records, so compaction has not removed an entry. */
        rc = batch_header_read(bytes.data, bytes.length, &first) == BATCH_OK &&
             first.base_offset <= txn->first_offset && batch_has_txn_records(&first);
    } else if (rc == -BUS_ERR_CORRUPT_MESSAGE || rc == -BUS_ERR_OFFSET_OUT_OF_RANGE) {
        /* The records cannot be read. The index is still complete if the log was never compacted,
         * and has no unknown range from there on. */
        pthread_mutex_lock(&log->mutex);
        rc = !log_has_gaps(log) && txns_unknown_range(log).end_offset <= txn->first_offset;
        pthread_mutex_unlock(&log->mutex);
    }

    buf_fini(&bytes);
    return rc;
}

/* Returns the enum txn_status of a transaction that the copy has open at `offset`, or an error. */
static int
find_status_in_copy(struct log *log, const struct open_txn *txn, int64_t offset)
{
    int status = find_status(log, txn->producer_id, offset - 1);
    if (status != STATUS_COMMITTED)
        return status;

    /* The transaction may have been aborted earlier here, by an administrator, with no offset at
     * which the copy could get that marker. So its first record must be committed too. */
    status = find_status(log, txn->producer_id, txn->first_offset);
    if (status != STATUS_COMMITTED)
        return status < 0 ? status : STATUS_UNKNOWN;

    int rc = is_covered_by_index(log, txn);
    if (rc < 0)
        return rc;
    return rc ? STATUS_COMMITTED : STATUS_UNKNOWN;
}

enum txn_event
marker_find_resolution(struct log *log, const struct unresolved_txn *txn)
{
    if (txn->first_offset < 0 || txn->first_offset >= txn->corrupt_offset)
        return TXN_EVENT_NONE;

    /* This log can answer only if it extends past the follower's corrupt batch, and has no unknown
     * range of its own within the transaction. */
    pthread_mutex_lock(&log->mutex);
    const struct txn_unknown_range unknown = txns_unknown_range(log);
    bool is_known =
        log_has_txns(log) && txn->corrupt_offset < log->end_offset &&
        (unknown.end_offset <= txn->first_offset || unknown.first_offset >= txn->corrupt_offset);
    pthread_mutex_unlock(&log->mutex);

    const struct open_txn open = {
        .producer_id = txn->producer_id, .first_offset = txn->first_offset};
    int status = is_known ? find_status_in_copy(log, &open, txn->corrupt_offset) : STATUS_UNKNOWN;
    if (status == STATUS_COMMITTED)
        return TXN_EVENT_COMMITTED;
    return status == STATUS_ABORTED ? TXN_EVENT_ABORTED : TXN_EVENT_NONE;
}

/* ---- candidates ------------------------------------------------------------------------------ */

static bool
is_taken(const struct marker_search *s, int64_t offset)
{
    const struct lost_marker *next = marker_search_next(s, offset);
    return next && next->offset == offset;
}

static void
add_candidate(struct marker_search *s, struct lost_marker marker)
{
    if (ARRAY_RESERVE(s->candidates, s->capacity, s->count + 1))
        s->candidates[s->count++] = (struct candidate){marker, NEED_UNKNOWN};
    else
        s->lacks_memory = true;
}

/* Adds a candidate for a transaction whose marker is known to lie in the range. */
static void
add_ended(void *context, const struct aborted_txn *range, bool commits)
{
    struct marker_search *s = context;
    if (range->last_offset < s->offset || range->last_offset >= s->end_offset)
        return;

    /* Several resolutions can share an offset. assign_offsets() places all but the first. */
    int64_t offset = is_taken(s, range->last_offset) ? -1 : range->last_offset;
    add_candidate(s, (struct lost_marker){offset, range->producer_id, commits});
}

/*
 * Adds an aborted transaction only if it has records before the range. A large range can contain
 * millions of whole transactions, of which the copy gets no record, and so needs no marker.
 */
static void
add_aborted(void *context, const struct aborted_txn *range)
{
    struct marker_search *s = context;
    if (range->first_offset < s->offset)
        add_ended(s, range, false);
}

/*
 * Lists the ABORT markers that the index has in the range, and a COMMIT for each committed
 * transaction that is open in the copy. Returns MARKER_SEARCH_MORE, MARKER_SEARCH_AMBIGUOUS or an
 * error.
 */
static int
list_candidates(struct marker_search *s, const struct txn_summary *copy)
{
    /* Only the follower knows which batches it got before they became corrupt here. Its report must
     * be complete, and must be for the start of the range. */
    if (copy->end_offset != s->offset)
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "offset %" PRId64 " is corrupt, and the follower has yet to report its transactions",
            s->offset);

    if (copy->is_incomplete)
        return MARKER_SEARCH_AMBIGUOUS;

    pthread_mutex_lock(&s->log->mutex);
    int rc =
        txns_search_index(s->log, &(struct txn_search){s->offset, s->end_offset, add_aborted, s});
    pthread_mutex_unlock(&s->log->mutex);

    for (const struct open_txn *t = open_txns_first(&copy->open); t && rc >= 0;
         t = open_txns_next(t)) {
        rc = find_status_in_copy(s->log, t, s->offset);
        if (rc == STATUS_UNKNOWN)
            return MARKER_SEARCH_AMBIGUOUS;
        if (rc == STATUS_COMMITTED)
            add_candidate(s, (struct lost_marker){-1, t->producer_id, true});
    }

    s->read_offset = s->end_offset;
    return rc < 0 ? rc : MARKER_SEARCH_MORE;
}

static int64_t
count_candidates(const struct marker_search *s, bool commits, enum need need)
{
    int64_t count = 0;
    for (size_t i = 0; i < s->count; i++)
        count += s->candidates[i].marker.commits == commits && s->candidates[i].need == need;
    return count;
}

static void
remove_candidates(struct marker_search *s, bool commits, enum need need)
{
    size_t kept = 0;
    for (size_t i = 0; i < s->count; i++)
        if (s->candidates[i].marker.commits != commits || s->candidates[i].need != need)
            s->candidates[kept++] = s->candidates[i];
    s->count = kept;
}

/*
 * Chooses the markers to send, and gives each an offset of its own in the range. Returns 0, or
 * MARKER_SEARCH_AMBIGUOUS if they do not fit.
 */
static int
assign_offsets(struct marker_search *s)
{
    pthread_mutex_lock(&s->log->mutex);
    bool has_resolutions = txns_has_resolutions(s->log);
    pthread_mutex_unlock(&s->log->mutex);

    /* A COMMIT is not needed if the producer's next transaction commits too. An ABORT stays even if
     * it is not needed, because a later repair must still match the index. */
    remove_candidates(s, true, NEED_NO);
    int64_t size = s->end_offset - s->offset;
    int64_t certain_count = (int64_t)s->count - count_candidates(s, true, NEED_UNKNOWN);

    /* If the certain markers fill the range, it had no other, so the doubtful commits lie
     * elsewhere. That does not follow for resolutions, which had no offset in the original. Only
     * they can exceed the range, and then the unneeded aborts make room. */
    if (certain_count == size && !has_resolutions)
        remove_candidates(s, true, NEED_UNKNOWN);
    else if (certain_count > size)
        remove_candidates(s, false, NEED_NO);
    if ((int64_t)s->count > size)
        return MARKER_SEARCH_AMBIGUOUS;

    int64_t offset = s->offset;
    for (size_t i = 0; i < s->count; i++) {
        while (is_taken(s, offset))
            offset++;
        if (s->candidates[i].marker.offset < 0)
            s->candidates[i].marker.offset = offset;
        MUST(s->candidates[i].marker.offset < s->end_offset);
    }
    return 0;
}

/* ---- reading the log ------------------------------------------------------------------------- */

/* Sets the need of a candidate if this is the next batch of its producer. Returns 0 or an error. */
static int
apply_batch(struct marker_search *s, const uint8_t *batch, const struct batch_header *header)
{
    for (size_t i = 0; i < s->count; i++) {
        struct candidate *c = &s->candidates[i];
        struct txn_marker marker;
        int next;
        if (c->marker.producer_id != header->producer_id || c->need != NEED_UNKNOWN)
            continue;

        if (batch_read_marker(batch, header, &marker) == 1)
            next = marker.commits ? STATUS_COMMITTED : STATUS_ABORTED;
        else if (!batch_has_txn_records(header))
            return 0;
        else if ((next = find_status(s->log, header->producer_id, header->base_offset)) < 0)
            return next;

        /* Without a marker, the earlier records would take the status of this batch. */
        int status = c->marker.commits ? STATUS_COMMITTED : STATUS_ABORTED;
        c->need = next == status ? NEED_NO : NEED_YES;
    }
    return 0;
}

/* Returns like marker_search_run(). */
static int
read_step(struct marker_search *s)
{
    struct buf bytes = {0};
    struct batch_header header;
    int64_t offset = s->read_offset;
    int rc = read_batches(s->log, &s->read_offset, STEP_BYTES, &bytes);

    for (size_t at = 0; rc == 0 && at < bytes.length; at += batch_bytes(&header)) {
        if (batch_header_read(bytes.data + at, bytes.length - at, &header) != BATCH_OK) {
            rc = -BUS_ERR_CORRUPT_MESSAGE;
            break;
        }
        rc = apply_batch(s, bytes.data + at, &header);
    }
    buf_fini(&bytes);
    if (rc < 0 && rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;

    /* Stop at the next corruption, when every need is known, or at the end of the log. */
    bool is_decided = count_candidates(s, true, NEED_UNKNOWN) == 0 &&
                      count_candidates(s, false, NEED_UNKNOWN) == 0;
    return rc < 0 || is_decided || s->read_offset <= offset ? assign_offsets(s)
                                                            : MARKER_SEARCH_MORE;
}

/* ---- the search ------------------------------------------------------------------------------ */

/*
 * Completes the search if the log remembers all markers of the range. Returns 0 then,
 * MARKER_SEARCH_MORE if the log must be read, or an error. Requires log->mutex.
 */
static int
search_memory(struct marker_search *s)
{
    MUST_HOLD(&s->log->mutex);

    if (!log_has_txns(s->log))
        return 0;

    /* If a part of the unknown range has been repaired, the index is outdated, and is rebuilt
     * first. */
    txns_end_repair(s->log);
    const struct recent_txns *recent = txns_recall_from(s->log, s->offset);

    /* A search of the log depends on the status of other transactions, so it must wait while one is
     * unresolved. Recent markers must not wait for that: the repair of the older corruption may
     * need this follower to stay in sync. */
    if (txns_need_rebuild(s->log) || (txns_has_unresolved(s->log) && !recent))
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "offset %" PRId64 " is corrupt, and may be the marker of a transaction whose status is "
            "unknown: check the health of this broker",
            s->offset);

    if (!recent)
        return MARKER_SEARCH_MORE;

    s->count = 0;
    recent_txns_each_ended(recent, add_ended, s);
    return 0;
}

/*
 * Logs the status of each transaction that is open in the copy. An administrator needs those if the
 * follower becomes the leader before it has queried them.
 */
static void
trace_statuses(const struct marker_search *s, const struct txn_summary *copy)
{
    static const char *const names[] = {[STATUS_OPEN] = "open",
        [STATUS_COMMITTED] = "committed",
        [STATUS_ABORTED] = "aborted",
        [STATUS_UNKNOWN] = "unknown"};
    for (const struct open_txn *t = open_txns_first(&copy->open); t; t = open_txns_next(t)) {
        int status = find_status_in_copy(s->log, t, s->offset);
        trace(TRACE_ERROR,
            "%s: the markers in the corrupt offsets %" PRId64 " to %" PRId64 " cannot be rebuilt, "
            "so a follower must resolve the transaction at offset %" PRId64
            "; its status here is '%s'",
            s->log->name, s->offset, s->end_offset - 1, t->first_offset,
            names[status < 0 ? STATUS_UNKNOWN : status]);
    }
}

int
marker_search_run(struct marker_search **search, struct log *log, const struct txn_summary *copy,
    int64_t offset, int64_t end_offset)
{
    struct marker_search *s = *search;
    if (!s || s->offset != offset || s->end_offset != end_offset) {
        marker_search_free(search);
        if (!(s = *search = malloc(sizeof *s)))
            return err_no_memory();
        *s = (struct marker_search){.log = log, .offset = offset, .end_offset = end_offset};
    }

    pthread_mutex_lock(&log->mutex);
    int rc = search_memory(s);
    pthread_mutex_unlock(&log->mutex);

    if (rc == MARKER_SEARCH_MORE)
        rc = s->read_offset == 0 ? list_candidates(s, copy) : read_step(s);
    if (rc == MARKER_SEARCH_AMBIGUOUS)
        trace_statuses(s, copy);
    return s->lacks_memory ? err_no_memory() : rc;
}
