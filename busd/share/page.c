/* SPDX-License-Identifier: Apache-2.0
 * The leader's side of a take page; see page.h and docs/design/take-page.md.
 *
 * A server cannot be made to unmap a page, and a stopped one may write to its row at any later
 * time. So a row is never given to another session. Instead, the whole page is closed, and the
 * remaining servers get a new one with their long polls.
 */
#include "share/page.h"

#include "base/math.h"
#include "base/trace.h"
#include "metadata/origin.h"
#include "partition/log_cache.h"
#include "share/leader_state.h"
#include "shm/take_page.h"
#include "storage/log/log.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    VALID_MS = 1000, /* well below SHARE_GRACE_MS, for which the next load waits for the servers */
    BUSY_INTERVAL_MS = STORE_DELAY_MS,
    IDLE_INTERVAL_MS = 3 * STORE_DELAY_MS,
    DISCARD_BACKOFF_MS = 1000,
    ADVANCE_ATTEMPTS_MAX = 16,
    PAGES_MAX = 256, /* of a broker; each needs a descriptor */
};

struct share_page {
    struct take_page *shared; /* owned; untrusted */
    int fd;
    struct quota_charge charge;
    unsigned last_row;
    uint64_t holders[TAKE_ROWS];
    int64_t offset; /* of the cursor, when it was last absorbed */
    int64_t due_ms; /* of the periodic work */
    bool is_closed;
};

/** A request that is running in a seat. */
struct seated {
    int64_t offset;
    unsigned seat;
};

/**
 * Returns how many more records busd may lock. A server fills its seats without asking, so each
 * seat counts against the limits of the group, even while it is free.
 */
static int64_t
count_spare_locks(const struct share_leader *l)
{
    const struct share_config config = share_leader_config(l);
    int64_t seats = l->page ? l->page->last_row * TAKE_ROW_SEATS : 0;
    int64_t locks = config.acquired_max - l->state.counts[SHARE_ACQUIRED];
    int64_t unfinished = config.unfinished_max - share_partition_unfinished(&l->state);
    return min_i64(locks, unfinished) - seats;
}

/* ---- absorbing ------------------------------------------------------------------------------- */

static uint64_t
close_cursor(struct share_page *page)
{
    page->is_closed = true;
    return take_page_close(page->shared);
}

static int
compare_seated(const void *a, const void *b)
{
    const struct seated *left = a, *right = b;
    return (left->offset > right->offset) - (left->offset < right->offset);
}

/** Lists the running requests between `next` and the cursor, in order. Returns their number. */
static size_t
find_seated(const struct share_leader *l, uint64_t cursor, struct seated *found)
{
    const struct share_page *page = l->page;
    size_t count = 0;

    take_page_mark_winner(page->shared, cursor);
    for (unsigned seat = TAKE_ROW_SEATS; seat / TAKE_ROW_SEATS <= page->last_row; seat++) {
        int64_t offset = take_page_seat_offset(page->shared, seat);
        if (offset >= l->state.next && offset < take_cursor_offset(cursor))
            found[count++] = (struct seated){offset, seat};
    }

    qsort(found, count, sizeof *found, compare_seated);
    return count;
}

/** Moves `next` up to a valid cursor. Returns false, with nothing changed, if out of memory. */
static bool
apply_cursor(struct share_leader *l, uint64_t cursor)
{
    struct share_page *page = l->page;
    struct seated seated[TAKE_SEATS];
    size_t count = find_seated(l, cursor, seated);
    if (share_partition_reserve(&l->state, count) < 0)
        return false;

    /* The servers can fill the freed seats again at once, which must not exceed a limit. */
    if (count_spare_locks(l) <= (int64_t)count)
        close_cursor(page);

    int64_t accepted = take_cursor_offset(cursor) - l->state.next;
    int64_t deadline_ms = now_ms(l) + share_leader_config(l).lock_ms;
    for (const struct seated *s = seated; s < seated + count; s++) {
        /* Only in a corrupt page do two seats have one offset. If the seat is free by now, its
         * server has accepted the request. */
        if (s->offset < l->state.next || !take_page_free_seat(page->shared, s->seat, s->offset))
            continue;
        share_partition_lock_taken(
            &l->state, s->offset, page->holders[s->seat / TAKE_ROW_SEATS], deadline_ms);
        accepted--;
    }
    l->state.next = take_cursor_offset(cursor);

    if (accepted > 0)
        share_leader_defer_records(l, accepted);
    l->progress_ms = now_ms(l);
    task_wake(&l->task);
    return true;
}

/** Logs that the page is corrupt. Returns false. */
static bool
report_corruption(const struct share_leader *l)
{
    trace(TRACE_WARNING,
        "service %s: a server has overwritten the take page of partition %" PRId32
        ", so running requests may be delivered again: check the servers for memory errors",
        l->key.group, l->key.partition);
    return false;
}

/** Validates a cursor, and absorbs the offsets below it. Returns false if that is not possible. */
static bool
absorb_below(struct share_leader *l, uint64_t cursor)
{
    int64_t end = take_cursor_offset(cursor);
    if (end < l->page->offset || ((cursor & TAKE_CLOSED) && !l->page->is_closed))
        return report_corruption(l);
    l->page->offset = end;
    if (end <= l->state.next)
        return true;

    /* The end of the log is read after the cursor, so no correct server can be past it. */
    struct cached_log *log =
        log_cache_find(l->table->deps->cache, l->key.topic_id.b, l->key.partition);
    struct log_bounds bounds;
    if (!log || log_bounds(log->log, &bounds) < 0)
        return false;
    return end <= bounds.end_offset ? apply_cursor(l, cursor) : report_corruption(l);
}

static void
free_page(struct share_leader *l)
{
    take_page_unmap(l->page->shared);
    close(l->page->fd);
    fair_quota_release(&l->table->pages, &l->page->charge);
    free(l->page);
    l->page = NULL;

    for (struct share_handle *h = l->handles; h; h = h->next)
        h->take_row = 0;
    wait_list_wake(&l->store_waiters);
    wait_list_wake(&l->record_waiters);
}

/**
 * Frees a page that cannot be absorbed. Its latest requests are delivered again, as after a crash
 * of busd, and the servers skip those that have receipts. They fetch for a while, so that a server
 * which overwrites each new page cannot keep busd replacing it.
 */
static void
discard_page(struct share_leader *l)
{
    close_cursor(l->page);
    free_page(l);
    l->next_page_ms = now_ms(l) + DISCARD_BACKOFF_MS;
}

void
share_page_close(struct share_leader *l)
{
    if (!l->page)
        return;

    if (absorb_below(l, close_cursor(l->page)))
        free_page(l);
    else
        discard_page(l);
}

/** Closes an absorbed page if the servers must take nothing more from it. */
static void
close_if_outdated(struct share_leader *l)
{
    /* A fetch finishes a whole batch if that is aborted or lost, and can so overtake the cursor. */
    bool is_overtaken = l->page->offset < l->state.next;
    if (is_overtaken || l->page->is_closed || count_spare_locks(l) <= 0)
        share_page_close(l);
}

void
share_page_absorb(struct share_leader *l)
{
    if (!l->page)
        return;

    if (absorb_below(l, take_page_cursor(l->page->shared)))
        close_if_outdated(l);
    else
        discard_page(l);
}

void
share_pages_close_all(struct share_leaders *leaders)
{
    for (struct share_leader *l = leaders->by_key; l; l = l->hh.next)
        share_page_close(l);
}

/* ---- fetching beside a page ------------------------------------------------------------------ */

/** Takes up to `count` offsets below `end` as a server would, and makes them available. */
static void
take_for_fetch(struct share_leader *l, int64_t count, int64_t end)
{
    struct share_page *page = l->page;
    for (int attempt = 0; attempt < ADVANCE_ATTEMPTS_MAX; attempt++) {
        uint64_t cursor = take_page_cursor(page->shared);
        int64_t taken_end = min_i64(take_cursor_offset(cursor) + count, end);
        if (taken_end <= take_cursor_offset(cursor))
            break;
        if (!take_page_advance(page->shared, cursor, taken_end, 0))
            continue;

        /* These offsets are in no seat. If they were not made available now, they would count as
         * accepted when the page is next absorbed. */
        if (!absorb_below(l, cursor) || share_partition_add_available(&l->state, taken_end) < 0) {
            discard_page(l);
            return;
        }
        page->offset = taken_end;
        task_wake(&l->task);
        close_if_outdated(l);
        return;
    }

    /* The servers were faster. If so, this moves `next`. If not, one of them is moving the cursor
     * back and forth, and the fetch would be woken for the same record again and again. */
    int64_t next = l->state.next;
    share_page_absorb(l);
    if (l->page && l->state.next == next) {
        report_corruption(l);
        discard_page(l);
    }
}

void
share_page_begin_acquire(
    struct share_leader *l, int64_t count, int64_t end, struct share_config *config)
{
    if (end > TAKE_OFFSET_MAX)
        share_page_close(l);
    if (l->page && l->state.counts[SHARE_AVAILABLE] == 0 && l->state.next < end)
        take_for_fetch(l, min_i64(count, count_spare_locks(l)), end);

    if (l->page) {
        config->acquired_max -= l->page->last_row * TAKE_ROW_SEATS;
        config->unfinished_max = 0;
    }
}

bool
share_page_has_repeats(const struct share_handle *handle)
{
    return handle->leader->state.counts[SHARE_AVAILABLE] > 0;
}

/* ---- issuing and renewing -------------------------------------------------------------------- */

/** Returns true, and reads its bounds, if the log may have a page at present. */
static bool
is_log_suitable(const struct share_leader *l, struct log_bounds *bounds)
{
    /* An acceptance in the page is final without a Store, which needs the receipts of a service. */
    const struct topic_image *topic = image_find_topic_by_id(image_of(l), &l->key.topic_id);
    struct cached_log *log;
    if (!topic || !origin_is_service(image_of(l), topic) ||
        share_open_log(l->table->deps, &l->key, &log, bounds) < 0)
        return false;

    /* A server does not know which transactions are committed. */
    bool has_open_transaction = bounds->stable_offset < bounds->visible_offset;
    return bounds->is_volatile && !has_open_transaction && bounds->end_offset < TAKE_OFFSET_MAX;
}

static void
renew_page(const struct share_leader *l)
{
    /* Relaxed: it orders nothing. A server that reads an old value is woken in the next period. */
    atomic_store_explicit(&l->page->shared->expires_ms, now_ms(l) + VALID_MS, memory_order_relaxed);
}

static bool
open_page(struct share_leader *l)
{
    if (now_ms(l) < l->next_page_ms || !fair_quota_allows(&l->table->pages, l->user, 1, PAGES_MAX))
        return false;

    struct share_page *page = calloc(1, sizeof *page);
    if (!page || (page->fd = take_page_create(l->state.next, &page->shared)) < 0) {
        free(page);
        return false;
    }

    page->offset = l->state.next;
    fair_quota_charge(&l->table->pages, &page->charge, l->user, 1);
    l->page = page;
    renew_page(l);
    task_wake(&l->task);
    return true;
}

static bool
has_room_for_row(const struct share_leader *l)
{
    /* Without room for a second row, the first locks would close the page again. */
    return (!l->page || l->page->last_row + 1 < TAKE_ROWS) &&
           count_spare_locks(l) >= 2 * TAKE_ROW_SEATS;
}

int
share_page_attach(struct share_handle *handle, int *fd)
{
    struct share_leader *l = handle->leader;
    struct log_bounds bounds;
    if (!handle->is_server || share_must_confirm(handle) || share_handle_is_slowed(handle) ||
        !is_log_suitable(l, &bounds))
        return 0;

    /* This also absorbs the page, so a server that gets its row again finds its seats free. */
    share_leader_trim(l, &bounds);

    if (handle->take_row == 0) {
        if (!has_room_for_row(l) || (!l->page && !open_page(l)))
            return 0;
        handle->take_row = (uint8_t)++l->page->last_row;
        l->page->holders[handle->take_row] = handle->holder;
    }

    *fd = fcntl(l->page->fd, F_DUPFD_CLOEXEC, 3);
    return *fd >= 0 ? handle->take_row : 0;
}

bool
share_page_is_usable(const struct share_handle *handle)
{
    return handle->take_row != 0 && !share_handle_is_slowed(handle);
}

static void
run_period(struct share_leader *l)
{
    struct log_bounds bounds;
    if (!is_log_suitable(l, &bounds)) {
        share_page_close(l);
        return;
    }

    share_leader_trim(l, &bounds);
    if (!l->page)
        return;
    renew_page(l);

    /* A request may be waiting beside idle servers: those that watch the log are stopped, its
     * caller died before the wake-up, or the page had expired. The servers have no timer for it. */
    if (l->state.next < bounds.visible_offset)
        take_page_wake_all(l->page->shared);

    bool is_busy = now_ms(l) - l->progress_ms < IDLE_INTERVAL_MS;
    l->page->due_ms = next_period_ms(l, is_busy ? BUSY_INTERVAL_MS : IDLE_INTERVAL_MS);
}

int64_t
share_page_run(struct share_leader *l)
{
    /* Do not absorb the page in each run of the task. A request that becomes a lock must be
     * acknowledged through the socket, which would cause the next run. */
    if (l->page && now_ms(l) >= l->page->due_ms)
        run_period(l);
    if (!l->page)
        return INT64_MAX;

    /* The long polls of the page's servers wait here, where no append wakes them. */
    if (l->state.counts[SHARE_AVAILABLE] > 0)
        wait_list_wake(&l->store_waiters);
    return l->page->due_ms;
}
