/* SPDX-License-Identifier: Apache-2.0
 * What the requests of a worker do to a share-partition at its leader: they claim, acquire and
 * acknowledge records, and wait for records or for a Store. They change the state in memory, and
 * wake the task to store it. The head of leader.c has the phases and the invariants.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "base/trace.h"
#include "partition/log_cache.h"
#include "record/batch_header.h"
#include "record/crc32c.h"
#include "replication/replica.h"
#include "share/leader_state.h"
#include "share/page.h"
#include "share/reader.h"
#include "storage/log/log.h"

#include <stdlib.h>
#include <string.h>

/* ---- acquiring ------------------------------------------------------------------------------- */

int
share_prepare(
    struct share_handle *handle, struct cached_log *log, const struct share_origin *origin)
{
    struct share_leader *l = handle->leader;
    int rc = replica_check_append(log, false);
    if (rc < 0)
        return rc;

    handle->is_server = origin->is_server;
    share_leader_unload_if_deposed(l);
    if (l->phase != LOADED)
        return l->phase == LOADING ? PEER_CALL_PENDING : share_leader_start_load(l, origin);

    handle->member_id = origin->member_id;
    handle->may_claim = origin->may_claim;
    handle->has_slow_link = origin->has_slow_link;
    l->is_leaving &= l->table->is_stopping; /* any handover has ended */

    /* The group may have been reset or deleted since the load, which only a fenced Store reveals. A
     * new session therefore waits for a Store. The same wait makes the start of a new
     * share-partition durable before its first delivery. */
    if (handle->first_serial == 0) {
        handle->first_serial = l->sent_serial + 1;
        handle->member_crc = crc32c_extend(0, origin->member_id, strlen(origin->member_id));
    }

    rc = share_leader_check_stored(l, handle->first_serial);
    return rc != 0 && share_handle_skips_stores(handle) ? 0 : rc;
}

int32_t
share_leader_epoch(const struct share_handle *handle)
{
    return handle->leader->leader_epoch;
}

bool
share_claim(struct share_handle *handle, struct cached_log *log, struct share_claim *claim,
    int32_t leader_epoch)
{
    struct share_leader *l = handle->leader;
    const struct share_config config = share_leader_config(l);
    struct log_bounds bounds;
    struct log_epoch_end end;
    if (leader_epoch < 0 || log_bounds(log->log, &bounds) < 0 ||
        log_find_epoch_end(log->log, leader_epoch, &end) < 0)
        return false;

    share_page_close(l);
    share_leader_trim(l, &bounds);
    task_wake(&l->task);
    claim->holder = handle->holder;
    claim->may_reopen = claim->offset >= bounds.start_offset && claim->offset < l->lone.skipped_end;

    /* An offset after the end of the worker's epoch may now have another record. */
    return claim->offset <
               min_i64(end.end_offset, share_visible_end(l->table->deps, &l->key, &bounds)) &&
           share_partition_claim(&l->state, &config, now_ms(l), claim);
}

void
share_end_claims(struct share_handle *handle)
{
    handle->has_returned = true;
    task_wake(&handle->leader->task);
}

bool
share_handle_is_slowed(const struct share_handle *handle)
{
    const struct share_leader *l = handle->leader;
    if (!share_holder_is_failing(&handle->worker))
        return false;

    const struct share_config config = share_leader_config(l);
    for (const struct share_handle *h = l->handles; h && config.backoff_ms > 0; h = h->next)
        if (share_holder_is_healthy(&h->worker, &config, now_ms(l)))
            return true;
    return false;
}

int64_t
share_resume_ms(struct share_handle *handle)
{
    handle->worker.active_ms = now_ms(handle->leader);
    return max_i64(handle->leader->grace_end_ms,
        share_handle_is_slowed(handle) ? handle->worker.resume_ms : 0);
}

/** The context of acquire_batch(). */
struct scan {
    struct share_partition *state;
    struct share_config config;
    struct share_acquisition *acquisition;
};

/*
 * Acquires the records of one batch. Returns true if the read should continue, which requires that
 * the next offset to acquire follows this batch directly: a slice has no gaps.
 */
static bool
acquire_batch(void *context, const struct batch_header *batch)
{
    struct scan *scan = context;
    int64_t end = batch_next_offset(batch);
    if (batch_is_loss(batch))
        share_partition_expire(scan->state, end);
    return share_partition_acquire(scan->state, &scan->config, scan->acquisition,
               batch->count > 0 ? batch->base_offset : end, end) == 0 &&
           scan->acquisition->remaining > 0 &&
           share_partition_peek(scan->state, &scan->config) == end;
}

/** Rejects the records of a corrupt range, which would otherwise stop the partition for good. */
static void
reject_corrupt(struct share_leader *l, const struct share_config *config, int64_t end)
{
    /* Only acquired records can be rejected, so a temporary holder acquires them first. */
    struct share_acquisition a = {
        .holder = ++l->table->last_holder, .now_ms = now_ms(l), .remaining = INT64_MAX};
    (void)share_partition_acquire(&l->state, config, &a, 0, end);
    if (a.item_count > 0)
        trace(
            TRACE_WARNING, "share group %s rejects corrupt records: %s", l->key.group, err_text());

    for (size_t i = 0; i < a.item_count; i++) {
        struct share_ack ack = {a.items[i].first, a.items[i].end, .type = SHARE_ACK_REJECT};
        (void)share_partition_acknowledge(
            &l->state, config, a.now_ms, &(struct share_acks){&ack, 1, a.holder, 0});
    }
    free(a.items);
}

/**
 * Gives up the corrupt offsets [first, end), unless a replica is expected to repair them. Returns
 * the error for the fetch.
 */
static int
handle_corruption(struct share_leader *l, const struct share_config *config, struct cached_log *log,
    int64_t first, int64_t end)
{
    if (replica_expects_repair(log, first))
        return err_set(BUS_ERR_PARTITION_OFFLINE, "the batch is being repaired");

    reject_corrupt(l, config, end);
    return -BUS_ERR_CORRUPT_MESSAGE;
}

int
share_acquire(struct share_handle *handle, struct cached_log *log,
    struct share_acquisition *acquisition, const struct log_read_options *limits,
    struct log_slice *slice)
{
    struct share_leader *l = handle->leader;
    struct scan scan = {&l->state, share_leader_config(l), acquisition};
    struct log_bounds bounds;
    MUST(l->phase == LOADED);
    *slice = (struct log_slice){.fd = -1};

    int rc = log_bounds(log->log, &bounds);
    if (rc < 0)
        return rc;
    share_leader_trim(l, &bounds);

    /* At the limit of locks, a fetch is no progress. Otherwise a worker that fetches but never
     * acknowledges would hide from the health check that it has stopped the queue. */
    if (!is_at_lock_limit(l, &scan.config))
        l->progress_ms = acquisition->now_ms;

    /* A worker that keeps failing gets as few records as possible. No worker can acquire more than
     * unfinished_max, so it is useless to read more. */
    if (share_handle_is_slowed(handle))
        acquisition->remaining = 1;
    int64_t records_max = min_i64(acquisition->remaining, scan.config.unfinished_max);
    int64_t end = share_visible_end(l->table->deps, &l->key, &bounds);
    share_page_begin_acquire(l, records_max, end, &scan.config);

    /* Read from the first available offset. acquire_batch() locks the records on the way. */
    struct log_read_options options = *limits;
    options.offset = share_partition_peek(&l->state, &scan.config);
    options.on_batch = acquire_batch;
    options.context = &scan;
    int64_t record_count = acquisition->record_count;
    acquisition->holder = handle->holder;
    if (options.offset < end)
        rc = share_read(l->table->deps, &l->key, log->log, &options, records_max, slice);

    if (rc == -BUS_ERR_CORRUPT_MESSAGE)
        rc = handle_corruption(l, &scan.config, log, options.offset, slice->next_offset);

    /* A worker may delay acceptances to share a flush. Near a limit, that would stop the queue. */
    acquisition->is_near_limit =
        2 * l->state.counts[SHARE_ACQUIRED] >= scan.config.acquired_max ||
        2 * share_partition_unfinished(&l->state) >= scan.config.unfinished_max;

    share_leader_charge_state(l);
    bool has_acquired = acquisition->record_count > record_count;
    if (has_acquired)
        handle->worker.resume_ms = acquisition->now_ms + handle->worker.pause_ms;
    /* The task times the new locks, and stores any change. */
    if (has_acquired || l->state.has_changed)
        task_wake(&l->task);

    if (rc == -BUS_ERR_OFFSET_OUT_OF_RANGE) /* retention has just deleted it */
        return SHARE_ACQUIRE_AGAIN;
    if (rc < 0)
        return rc;
    if (has_acquired)
        return 0;

    /* Nothing was acquired. If the read has passed offsets without records, such as markers,
     * records may follow them, and the caller should try again. */
    log_slice_release(slice);
    return share_partition_peek(&l->state, &scan.config) > options.offset ? SHARE_ACQUIRE_AGAIN : 0;
}

void
share_await_records(struct share_handle *handle, struct waiter *waiter, struct task *task)
{
    struct share_leader *l = handle->leader;
    /* The task waits for appends only while a request waits for records. */
    if (!l->record_waiters.head)
        task_wake(&l->task);
    wait_list_add(&l->record_waiters, waiter, task);
}

void
share_await_store(struct share_handle *handle, struct waiter *waiter, struct task *task)
{
    share_end_wait(handle, waiter);
    wait_list_add(&handle->leader->store_waiters, waiter, task);
}

void
share_end_wait(struct share_handle *handle, struct waiter *waiter)
{
    struct share_leader *l = handle->leader;
    /* Only the first waiter is ever woken, so the task must pass the turn to the next. */
    if (l && l->record_waiters.head == waiter)
        task_wake(&l->task);
    wait_list_remove(waiter);
}

/* ---- acknowledging --------------------------------------------------------------------------- */

int
share_acknowledge(struct share_handle *handle, struct share_ack *items, size_t count)
{
    struct share_leader *l = handle->leader;
    if (l)
        share_leader_unload_if_deposed(l);
    /* The handle is closed, or has not fetched since the last load. */
    if (handle->first_serial == 0)
        return err_set(BUS_ERR_INVALID_RECORD_STATE,
            "this session holds no records of the partition; a new leader ends all locks");

    if (count > 0 && items[count - 1].end > l->state.next)
        share_page_absorb(l);

    const struct share_config config = share_leader_config(l);
    const struct share_acks acks = {items, count, handle->holder, l->log_start_offset};
    bool had_changed = l->state.has_changed;
    int rc = share_partition_acknowledge(&l->state, &config, now_ms(l), &acks);
    if (rc < 0)
        return rc;

    share_holder_add_acks(&handle->worker, &acks, share_handle_is_slowed(handle), now_ms(l));
    if (!is_at_lock_limit(l, &config))
        l->progress_ms = now_ms(l);
    task_wake(&l->task);

    if (share_leader_defer_acks(handle, &acks)) {
        l->state.has_changed = had_changed;
        return 0;
    }

    /* A renewal changes only a lock, and locks are not stored. Any other acknowledgement is
     * confirmed by the next Store. */
    for (size_t i = 0; i < count; i++)
        if (items[i].type != SHARE_ACK_RENEW) {
            if (!share_handle_skips_stores(handle))
                handle->ack_serial = l->sent_serial + 1;
            l->done_offset = max_i64(l->done_offset, items[i].end);
            l->state.has_changed = true;
            if (items[i].reason)
                share_leader_keep_reason(l, &items[i]);
        }

    return 0;
}

bool
share_must_confirm(const struct share_handle *handle)
{
    const struct share_leader *l = handle->leader;
    return l && (l->is_leaving || l->table->is_stopping);
}

uint64_t
share_begin_confirm(const struct share_handle *handle)
{
    return handle->reported_losses;
}

int
share_confirm(struct share_handle *handle, uint64_t begun)
{
    struct share_leader *l = handle->leader;
    if (handle->losses != begun) {
        handle->reported_losses = handle->losses;
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER,
            "the share-partition has moved or was reset before the acknowledgements were stored; "
            "the records may be delivered again");
    }
    return l ? share_leader_check_stored(l, handle->ack_serial) : 0;
}
