/* SPDX-License-Identifier: Apache-2.0
 * A log knows the offsets of its ABORT markers and of its recent COMMIT markers. Of other
 * transactions it knows only the status: one that is neither open nor in the index is committed.
 * The search then reads the log, as if the known markers were intact. Where a producer's status
 * still changes across corruption, it puts a marker at the first free corrupt offset after the
 * earlier batch. It meets those intervals in the order of their ends, so each gets an offset.
 */
#include "storage/recovery/lost_markers.h"

#include "base/array.h"
#include "base/err.h"
#include "base/math.h"
#include "storage/log/transactions_internal.h"

#include <inttypes.h>
#include <stdlib.h>

enum { STEP_BYTES = 1 << 20 };

enum txn_status { STATUS_OPEN, STATUS_COMMITTED, STATUS_ABORTED };

struct corrupt_range {
    int64_t free_offset; /* the offsets before it have markers */
    int64_t end_offset;
};

/* The markers from `offset` to `end_offset`, in no order. */
struct marker_list {
    int64_t offset, end_offset;
    struct lost_marker *at;
    size_t count, capacity;
    bool lacks_memory;
};

struct marker_search {
    struct log *log;
    int64_t offset, end_offset;
    int64_t read_offset;
    struct open_txns open; /* `first_offset` is that of the producer's latest batch */
    struct corrupt_range *ranges;
    size_t range_count, range_capacity;
    struct marker_list found;
    struct marker_list early; /* put into an earlier range, but may have been in this one */
};

void
marker_search_free(struct marker_search **search)
{
    if (!*search)
        return;
    open_txns_clear(&(*search)->open);
    free((*search)->ranges);
    free((*search)->found.at);
    free((*search)->early.at);
    free(*search);
    *search = NULL;
}

const struct lost_marker *
marker_search_next(const struct marker_search *s, int64_t offset)
{
    const struct lost_marker *next = NULL;
    for (size_t i = 0; i < s->found.count; i++) {
        const struct lost_marker *marker = &s->found.at[i];
        if (marker->offset >= offset && (!next || marker->offset < next->offset))
            next = marker;
    }
    return next;
}

static void
add_marker(struct marker_list *list, struct lost_marker marker)
{
    if (marker.offset < list->offset || marker.offset >= list->end_offset)
        return;
    if (ARRAY_RESERVE(list->at, list->capacity, list->count + 1))
        list->at[list->count++] = marker;
    else
        list->lacks_memory = true;
}

static void
add_ended(void *list, const struct aborted_txn *range, bool commits)
{
    add_marker(list, (struct lost_marker){range->last_offset, range->producer_id, commits});
}

/* A large range can contain millions of whole transactions, which need no marker. */
static void
add_if_begun_before(struct marker_list *list, const struct aborted_txn *range, bool commits)
{
    if (range->first_offset < list->offset)
        add_ended(list, range, commits);
}

static void
add_aborted(void *list, const struct aborted_txn *range)
{
    add_if_begun_before(list, range, false);
}

static void
add_committed(void *list, const struct aborted_txn *range, bool commits)
{
    if (commits)
        add_if_begun_before(list, range, true);
}

static int
compare_offsets(const void *a, const void *b)
{
    const struct lost_marker *x = a, *y = b;
    return (x->offset > y->offset) - (x->offset < y->offset);
}

/* Fills a list with the markers whose offsets the log knows, and sorts it. */
static int
list_known_markers(struct log *log, struct marker_list *list)
{
    pthread_mutex_lock(&log->mutex);
    int rc = txns_search_index(
        log, &(struct txn_search){list->offset, list->end_offset, add_aborted, list});
    recent_txns_each_ended(&log->txns->recent, add_committed, list);
    pthread_mutex_unlock(&log->mutex);
    if (list->count > 0)
        qsort(list->at, list->count, sizeof *list->at, compare_offsets);
    return list->lacks_memory ? err_no_memory() : rc;
}

/* Returns the first range with a free offset after `offset`, or NULL. */
static struct corrupt_range *
find_free_range(const struct marker_search *s, int64_t offset)
{
    for (size_t i = 0; i < s->range_count; i++) {
        struct corrupt_range *range = &s->ranges[i];
        if (range->free_offset > offset && range->free_offset < range->end_offset)
            return range;
    }
    return NULL;
}

/* Assigns the first free corrupt offset after `offset` to a marker. */
static void
place_marker(struct marker_search *s, int64_t offset, int64_t producer_id, bool commits)
{
    struct corrupt_range *range = find_free_range(s, offset);
    if (!range)
        return;
    const struct lost_marker marker = {range->free_offset++, producer_id, commits};
    add_marker(&s->found, marker);
    if (find_free_range(s, s->offset - 1))
        add_marker(&s->early, marker);
}

/* ---- the status of a batch ------------------------------------------------------------------- */

struct status_query {
    int64_t producer_id;
    enum txn_status status;
};

static void
match_aborted(void *context, const struct aborted_txn *txn)
{
    struct status_query *query = context;
    if (txn->producer_id == query->producer_id)
        query->status = STATUS_ABORTED;
}

/* Returns the enum txn_status of a producer's batch, or an error. */
static int
find_status(struct log *log, int64_t producer_id, int64_t offset)
{
    pthread_mutex_lock(&log->mutex);
    const struct open_txn *open = open_txns_find(&log->txns->recent.open, producer_id);
    struct status_query query = {
        producer_id, open && open->first_offset <= offset ? STATUS_OPEN : STATUS_COMMITTED};
    int rc =
        txns_search_index(log, &(struct txn_search){offset, offset + 1, match_aborted, &query});
    pthread_mutex_unlock(&log->mutex);
    return rc < 0 ? rc : (int)query.status;
}

/* ---- reading the log ------------------------------------------------------------------------- */

/* Places a marker after the batch `last`, if that has ended with another status than `next`. */
static int
separate(struct marker_search *s, const struct open_txn *last, int next)
{
    int status = next < 0 ? next : find_status(s->log, last->producer_id, last->first_offset);
    if (status > STATUS_OPEN && status != next)
        place_marker(s, last->first_offset, last->producer_id, status == STATUS_COMMITTED);
    return status < 0 ? status : 0;
}

/* Returns a producer's latest batch if corruption follows it, or NULL. */
static const struct open_txn *
find_before_corruption(const struct marker_search *s, int64_t producer_id)
{
    const struct open_txn *last = open_txns_find(&s->open, producer_id);
    int64_t end_offset = s->range_count > 0 ? s->ranges[s->range_count - 1].end_offset : 0;
    return last && last->first_offset < end_offset ? last : NULL;
}

static int
apply_marker(struct marker_search *s, int64_t producer_id, bool commits)
{
    const struct open_txn *last = find_before_corruption(s, producer_id);
    int rc = last ? separate(s, last, commits ? STATUS_COMMITTED : STATUS_ABORTED) : 0;
    open_txns_remove(&s->open, producer_id);
    return rc;
}

static int
apply_batch(struct marker_search *s, const uint8_t *batch, const struct batch_header *header)
{
    struct txn_marker marker;
    if (batch_read_marker(batch, header, &marker) == 1)
        return apply_marker(s, header->producer_id, marker.commits);
    if (!batch_has_txn_records(header))
        return 0;
    const struct open_txn *last = find_before_corruption(s, header->producer_id);
    int rc = 0;
    if (last)
        rc = separate(s, last, find_status(s->log, header->producer_id, header->base_offset));
    open_txns_remove(&s->open, header->producer_id);
    if (rc < 0 || header->base_offset >= s->offset)
        return rc;
    return open_txns_add(&s->open, &(struct open_txn){.producer_id = header->producer_id,
                                       .first_offset = header->base_offset});
}

static int
apply_slice(struct marker_search *s, const struct log_slice *slice)
{
    struct buf bytes = {0};
    struct batch_header header;
    int rc = log_slice_copy(slice, &bytes);
    for (size_t at = 0; rc == 0 && at < bytes.length; at += batch_bytes(&header)) {
        if (batch_header_read(bytes.data + at, bytes.length - at, &header) != BATCH_OK) {
            rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "a batch has changed since it was verified");
            break;
        }
        rc = apply_batch(s, bytes.data + at, &header);
    }
    buf_fini(&bytes);
    return rc;
}

static int
add_range(struct marker_search *s, int64_t offset, int64_t end_offset)
{
    if (!ARRAY_RESERVE(s->ranges, s->range_capacity, s->range_count + 1))
        return err_no_memory();
    if (offset < end_offset)
        s->ranges[s->range_count++] = (struct corrupt_range){offset, end_offset};
    return 0;
}

/* Applies the known markers of a corrupt range, and adds the offsets between them as free. */
static int
apply_corruption(struct marker_search *s, int64_t offset, int64_t end_offset)
{
    /* The copy may already have the first part of the requested range. */
    if (end_offset > s->offset)
        offset = max_i64(offset, s->offset);
    struct marker_list known = {.offset = offset, .end_offset = end_offset};
    int rc = list_known_markers(s->log, &known);
    for (size_t i = 0; rc == 0 && i < known.count && offset < end_offset; i++) {
        struct lost_marker marker = known.at[i];
        marker.offset = max_i64(marker.offset, offset); /* resolutions can share an offset */
        rc = add_range(s, offset, marker.offset);
        if (rc == 0)
            rc = apply_marker(s, marker.producer_id, marker.commits);
        add_marker(&s->found, marker);
        offset = marker.offset + 1;
    }
    free(known.at);
    return rc < 0 ? rc : add_range(s, offset, end_offset);
}

/* Returns like marker_search_run(). */
static int
read_step(struct marker_search *s)
{
    struct log_slice slice;
    const struct log_read_options options = {.offset = s->read_offset,
        .max_bytes = STEP_BYTES,
        .isolation = LOG_READ_END,
        .at_least_one = true};
    int rc = log_read(s->log, &options, &slice);
    bool has_advanced = slice.next_offset > options.offset;
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && has_advanced)
        rc = apply_corruption(s, options.offset, slice.next_offset);
    else if (rc == LOG_READ_OK)
        rc = apply_slice(s, &slice);
    s->read_offset = slice.next_offset;
    bool is_at_end = !has_advanced || !slice.has_more;
    log_slice_release(&slice);
    if (rc == 0 && !is_at_end && (s->read_offset < s->end_offset || open_txns_first(&s->open)))
        return MARKER_SEARCH_MORE;
    for (const struct open_txn *t = open_txns_first(&s->open); t && rc == 0; t = open_txns_next(t))
        rc = separate(s, t, STATUS_OPEN);
    return rc;
}

/* ---- the search ------------------------------------------------------------------------------ */

/*
 * The copy lacks an early marker if it got that range before the corruption, or from memory. A
 * second COMMIT has no effect, unless the producer has begun a transaction with another status.
 */
static int
repeat_early_commits(struct marker_search *s)
{
    for (size_t i = 0; i < s->early.count; i++) {
        const struct lost_marker marker = s->early.at[i];
        const struct corrupt_range *range = find_free_range(s, s->offset - 1);
        if (!range || !marker.commits)
            continue;
        int status = find_status(s->log, marker.producer_id, range->free_offset);
        if (status < 0)
            return status;
        if (status == STATUS_COMMITTED)
            place_marker(s, s->offset - 1, marker.producer_id, true);
    }
    return 0;
}

/* Returns MARKER_SEARCH_MORE if the log must be read. Requires log->mutex. */
static int
search_memory(struct marker_search *s)
{
    const struct log_txns *txns = s->log->txns;
    if (!txns)
        return 0;
    /* Several resolutions can share an offset. */
    bool is_recent = s->offset >= txns->recent.min_offset && txns->resolution_count == 0;
    /* In the log, whether a marker is needed also depends on the status of later transactions.
     * Recent markers must not wait for older corruption, whose repair may need this follower. */
    bool is_known = is_recent && s->offset >= txns->unknown.end_offset;
    if (txns->needs_rebuild || (txns_has_unresolved(s->log) && !is_known))
        return err_set(BUS_ERR_KAFKA_STORAGE_ERROR,
            "offset %" PRId64 " is corrupt, and may be the marker of a transaction whose status is "
            "unknown: check the health of this broker",
            s->offset);
    s->read_offset = max_i64(s->read_offset, s->log->start_offset);
    if (!is_recent)
        return MARKER_SEARCH_MORE;
    s->found.count = 0;
    recent_txns_each_ended(&txns->recent, add_ended, &s->found);
    return 0;
}

int
marker_search_run(
    struct marker_search **search, struct log *log, int64_t offset, int64_t end_offset)
{
    struct marker_search *s = *search;
    if (!s || s->offset != offset || s->end_offset != end_offset) {
        marker_search_free(search);
        if (!(s = *search = malloc(sizeof *s)))
            return err_no_memory();
        *s = (struct marker_search){.log = log,
            .offset = offset,
            .end_offset = end_offset,
            .found = {.offset = offset, .end_offset = end_offset},
            .early = {.end_offset = offset}};
    }
    pthread_mutex_lock(&log->mutex);
    int rc = search_memory(s);
    pthread_mutex_unlock(&log->mutex);
    if (rc == MARKER_SEARCH_MORE && (rc = read_step(s)) == 0)
        rc = repeat_early_commits(s);
    return s->found.lacks_memory || s->early.lacks_memory ? err_no_memory() : rc;
}
