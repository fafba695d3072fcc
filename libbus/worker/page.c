/* SPDX-License-Identifier: Apache-2.0
 * Takes and accepts requests without busd; see page.h and docs/design/take-page.md.
 */
#include "worker/page.h"

#include "base/list.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "client/local_broker.h"
#include "reader/partition_reader.h"
#include "shm/take_page.h"
#include "worker/unread.h"

#include <stdlib.h>

enum {
    PARTITIONS_MAX = 32, /* each page needs two words of one wait set */
    BACKOFF_MS_MIN = 1000,
    BACKOFF_MS_MAX = 60000,
    TAKE_ATTEMPTS_MAX = 64, /* in one step of a poll, which holds the worker's lock */
};

struct worker_page {
    struct take_page *shared; /* owned; untrusted */
    unsigned row;
    int64_t min_offset;              /* the cursor has been seen here, and must not go back */
    int64_t offsets[TAKE_ROW_SEATS]; /* the last one that each seat has won */
    bool has_checked_clock;
    bool is_waiting;
};

/* ---- getting and dropping a page ------------------------------------------------------------- */

bool
worker_pages_are_wanted(const struct worker_context *context, int64_t now_ns)
{
    return context->is_server && context->readers->settings->direct != SETTING_DIRECT_NEVER &&
           context->count <= PARTITIONS_MAX && now_ns >= context->page_backoff.due_ns &&
           !local_broker_has_other_clock(context->readers->bus);
}

static void
end_wait(struct worker_page *page)
{
    if (page->is_waiting)
        take_page_end_wait(page->shared, page->row);
    page->is_waiting = false;
}

void
worker_page_drop(struct worker_context *context, struct worker_partition *partition)
{
    MUST_HOLD(context->lock);
    if (!partition->page)
        return;

    end_wait(partition->page);
    take_page_unmap(partition->page->shared);
    free(partition->page);
    partition->page = NULL;
    context->page_count--;

    /* The long poll in flight brings no new requests. This makes the next poll replace it. */
    partition->is_listed = false;
    wait_word_wake(context->poll_word);
}

void
worker_page_fail(struct worker_context *context, struct worker_partition *partition)
{
    worker_page_drop(context, partition);
    backoff_fail(&context->page_backoff, clock_mono_ns(), BACKOFF_MS_MIN * NS_PER_MS,
        BACKOFF_MS_MAX * NS_PER_MS);
}

void
worker_page_receive(struct worker_context *context, struct worker_partition *partition,
    const struct share_fetch_response_topic_partition *entry, int fd)
{
    worker_page_drop(context, partition);

    /* The leader may have lost the last acceptances in the page, and deliver those requests again.
     * The count makes a server check which requests have been answered. */
    if (entry->take_row == SHARE_PAGE_WITHDRAWN) {
        counter_add(&context->readers->lost_sessions, 1);
        return;
    }

    bool is_valid = entry->take_row > 0 && entry->take_row < TAKE_ROWS;
    struct worker_page *page = calloc(1, sizeof *page);
    if (!is_valid || context->page_count == PARTITIONS_MAX || !page ||
        take_page_map(fd, &page->shared) < 0) {
        free(page);
        worker_page_fail(context, partition);
        return;
    }

    page->row = (unsigned)entry->take_row;
    partition->page = page;
    context->page_count++;
    context->local_node = partition->leader;
    worker_partition_set_epoch(context, partition, entry->leader_epoch);
}

bool
worker_page_needs_attach(const struct worker_partition *partition)
{
    return partition->page &&
           (!partition->page->has_checked_clock || !unread_is_attached(partition));
}

void
worker_page_end_attach(struct worker_context *context, struct worker_partition *partition, int rc)
{
    if (!partition->page)
        return;

    /* In another time namespace, the server could not know when the page expires. */
    partition->page->has_checked_clock = true;
    if (rc < 0 || !unread_is_attached(partition) ||
        local_broker_has_other_clock(context->readers->bus))
        worker_page_fail(context, partition);
}

/* ---- taking and accepting -------------------------------------------------------------------- */

enum cursor_check { NO_REQUEST, HAS_REQUEST, IS_CORRUPT };

/** Checks whether the offset of a cursor may be taken. The log must be attached. */
static enum cursor_check
check_cursor(const struct worker_partition *partition, uint64_t cursor)
{
    const struct shm_partition *mapping = &partition->reader->attachment.mapping;
    int64_t offset = take_cursor_offset(cursor);
    struct shm_tail tail;
    if (offset < partition->page->min_offset || shm_partition_tail(mapping, &tail) < 0)
        return IS_CORRUPT;

    int64_t end = min_i64(tail.end_offset, cursor_isolation_end(mapping, CURSOR_UNCOMMITTED));
    if ((cursor & TAKE_CLOSED) || offset >= min_i64(end, TAKE_OFFSET_MAX))
        return NO_REQUEST;

    /* A killed busd leaves its page open, and the next one gives the same requests to others. So
     * the page expires. The clock is read last: if the process is stopped after that, the request
     * is older than the stop, and the filter checks it as a late one. Relaxed: see renew_page(). */
    int64_t expires_ms =
        atomic_load_explicit(&partition->page->shared->expires_ms, memory_order_relaxed);
    return clock_mono_ms() < expires_ms ? HAS_REQUEST : NO_REQUEST;
}

/** Returns the number in the whole page of a seat of this server's row. */
static unsigned
seat_at(const struct worker_page *page, unsigned index)
{
    return page->row * TAKE_ROW_SEATS + index;
}

/** Returns the index of the first free seat from `index` on, or TAKE_ROW_SEATS. */
static unsigned
find_free_seat(const struct worker_page *page, unsigned index)
{
    while (index < TAKE_ROW_SEATS &&
           take_page_seat_offset(page->shared, seat_at(page, index)) == page->offsets[index])
        index++;
    return index;
}

/** Takes up to `max` consecutive offsets, starting with a free seat. The result may be empty. */
static struct unread_range
take_range(const struct worker_partition *partition, uint64_t cursor, unsigned index, int max)
{
    struct worker_page *page = partition->page;
    struct unread_range range = {take_cursor_offset(cursor), take_cursor_offset(cursor), 1};

    while (take_page_take(page->shared, cursor, seat_at(page, index))) {
        page->offsets[index] = range.end++;
        page->min_offset = range.end;
        if (range.end - range.first == max)
            break;

        index = find_free_seat(page, index + 1);
        cursor = take_page_cursor(page->shared);
        if (index == TAKE_ROW_SEATS || take_cursor_offset(cursor) != range.end ||
            check_cursor(partition, cursor) != HAS_REQUEST)
            break;
    }
    return range;
}

/** Takes from a cursor that has a request. Returns TAKE_NOTHING if another server was faster. */
static enum take_status
take_unread(struct worker_context *context, struct worker_partition *partition, uint64_t cursor,
    int max, int64_t now_ns)
{
    unsigned index = find_free_seat(partition->page, 0);
    if (index == TAKE_ROW_SEATS)
        return TAKE_NO_SEAT;

    /* Allocate first, because a take cannot be undone. */
    struct unread_range *range = malloc(sizeof *range);
    if (!range) {
        worker_page_fail(context, partition);
        return TAKE_NOTHING;
    }

    *range = take_range(partition, cursor, index, max);
    if (range->first == range->end) {
        free(range);
        return TAKE_NOTHING;
    }

    /* The leader starts the lock only when it absorbs the page, so it ends here first. */
    partition->unread = (struct unread){.ranges = range,
        .count = 1,
        .lock_end_ns = now_ns + context->lock_ns,
        .leader_epoch = partition->leader_epoch,
        .since_ns = now_ns,
        .is_from_page = true};
    DL_APPEND(context->unread, partition);
    context->page_backoff.delay_ns = 0;
    return TAKE_DONE;
}

enum take_status
worker_page_take(
    struct worker_context *context, struct worker_partition *partition, int max, int64_t now_ns)
{
    MUST_HOLD(context->lock);

    for (int attempt = 0; partition->page && attempt < TAKE_ATTEMPTS_MAX; attempt++) {
        uint64_t cursor = take_page_cursor(partition->page->shared);
        enum cursor_check check = check_cursor(partition, cursor);
        if (check == IS_CORRUPT) {
            /* As after a withdrawal, answered requests may be delivered again. */
            counter_add(&context->readers->lost_sessions, 1);
            worker_page_fail(context, partition);
            break;
        }

        partition->page->min_offset = take_cursor_offset(cursor);
        if (check == NO_REQUEST) {
            attachment_prefetch(&partition->reader->attachment);
            break;
        }

        enum take_status status = take_unread(context, partition, cursor, max, now_ns);
        if (status != TAKE_NOTHING)
            return status;
    }
    return TAKE_NOTHING;
}

bool
worker_page_accept(const struct worker_context *context, struct worker_partition *partition,
    struct job *job, enum share_ack_type type)
{
    MUST_HOLD(context->lock);

    const struct worker_page *page = partition->page;
    if (!page || type != SHARE_ACK_ACCEPT)
        return false;

    /* A renewal that is on its way would fail for a finished request. And while a job waits to run
     * alone, the poll must be woken by the response. */
    if (job->has_ack || job->sent != JOB_SENT_NOTHING || context->may_run_alone)
        return false;

    unsigned index = 0;
    while (index < TAKE_ROW_SEATS && page->offsets[index] != job->first)
        index++;
    if (index == TAKE_ROW_SEATS ||
        !take_page_free_seat(page->shared, seat_at(page, index), job->first))
        return false;

    jobs_remove(&partition->jobs, job);
    return true;
}

/* ---- waiting --------------------------------------------------------------------------------- */

bool
worker_pages_are_ready(const struct worker_context *context)
{
    MUST_HOLD(context->lock);

    for (size_t i = 0; i < context->count; i++) {
        const struct worker_partition *partition = context->partitions[i];
        if (!partition->page)
            continue;
        if (worker_page_needs_attach(partition) ||
            check_cursor(partition, take_page_cursor(partition->page->shared)) != NO_REQUEST)
            return true;
    }
    return false;
}

void
worker_pages_begin_wait(struct worker_context *context, struct wait_set *set)
{
    MUST_HOLD(context->lock);

    struct wait_set logs;
    wait_init(&logs);
    for (size_t i = 0; i < context->count; i++) {
        const struct worker_partition *partition = context->partitions[i];
        struct worker_page *page = partition->page;
        if (!page || worker_page_needs_attach(partition))
            continue;

        /* Acquire: pairs with wait_word_wake(), and precedes the registration. */
        const _Atomic uint32_t *word = &page->shared->wake_words[page->row];
        wait_add_seen(set, word, atomic_load_explicit(word, memory_order_acquire));
        page->is_waiting = true;
        if (take_page_begin_wait(page->shared, page->row))
            wait_add(&logs, &partition->reader->attachment.mapping);
    }

    /* A kernel without futex_waitv() sleeps on the first word and polls the others, so each log
     * goes to the front. */
    wait_begin(&logs);
    set->must_poll |= logs.must_poll;
    for (int i = 0; i < logs.count; i++) {
        wait_add_seen(set, set->entries[0].word, set->entries[0].seen);
        set->entries[0] = logs.entries[i];
    }
}

void
worker_pages_end_wait(struct worker_context *context)
{
    MUST_HOLD(context->lock);

    for (size_t i = 0; context->page_count > 0 && i < context->count; i++)
        if (context->partitions[i]->page)
            end_wait(context->partitions[i]->page);
}
