/* SPDX-License-Identifier: Apache-2.0
 * Gives each replica the role that the metadata and the state of its log call for.
 *
 * Opening a log, truncating it and changing its role take flushes. Such replicas wait in one queue,
 * so that a thousand of them do not hold up the replication of the others.
 *
 * role_run() compares a replica with what it should be, and queues it if the two differ.
 * role_reconcile() then changes it. Every change of role or epoch passes through REPLICA_IDLE.
 * The log has a role of its own, which decides whether writers can append, and is changed before
 * the replica's new role starts.
 *
 * A replica that may have lost records is idle until the metadata reflects that. Otherwise it could
 * reuse offsets as a leader, or be elected for records that it no longer has:
 *
 *   LOSS_NONE     -> LOSS_FOUND      report_loss() ends the role
 *   LOSS_FOUND    -> LOSS_PROPOSED   proposals.c proposes a record; on failure, back to LOSS_FOUND
 *   LOSS_PROPOSED -> LOSS_APPLIED    this broker has applied that record
 *   LOSS_APPLIED  -> LOSS_NONE       reconcile() truncates the log if needed, and clears its loss
 *
 * check_invariants() lists the invariants. See docs/design/replication.md.
 */
#include "replication/roles.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/trace.h"
#include "metadata/comparison.h"
#include "metrics/metrics.h"
#include "partition/data_loss.h"
#include "replication/broker_page.h"
#include "replication/component.h"
#include "replication/follower.h"
#include "replication/leader.h"
#include "replication/proposals.h"
#include "replication/replica_state.h"
#include "replication/scrub/scrub.h"
#include "storage/log/replica/replica.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    UNUSABLE_AFTER_MS = 1000, /* a log that fails for longer leaves the ISR */
};

static int32_t
current_epoch(const struct replica *replica)
{
    return image_leader_epoch(replica->owner->image, replica_partition(replica));
}

static bool
is_assigned_leader(const struct replica *replica)
{
    return replica_partition(replica)->leader == replica->owner->image->local_node;
}

static enum replica_role
wanted_role(const struct replica *replica)
{
    const struct partition_info *p = replica_partition(replica);
    /* A replica that has to report its log for an election must not change it before that. */
    if (!proposals_is_current(replica) || p->leader < 0 || p->replica_count == 1 ||
        comparison_need(p, replica->owner->image->local_node) == COMPARISON_NEEDS_REPORT)
        return REPLICA_IDLE;
    return is_assigned_leader(replica) ? REPLICA_LEADING : REPLICA_FOLLOWING;
}

static bool
has_wanted_role(const struct replica *replica)
{
    const struct partition_info *p = replica_partition(replica);
    return replica->role == wanted_role(replica) &&
           (replica->role == REPLICA_IDLE ||
               (replica->leader == p->leader && replica->leader_epoch == p->leader_epoch));
}

/*
 * A leader that is not yet registered keeps its page, and with it its direct writers, since the
 * lease stops them. During a handover, the role of a follower keeps all writers out.
 */
static enum log_role
wanted_log_role(const struct replica *replica)
{
    if (replica_partition(replica)->replica_count == 1)
        return LOG_ROLE_UNREPLICATED;
    bool is_handing_over = replica->role == REPLICA_LEADING && replica->isr.is_handing_over;
    return is_assigned_leader(replica) && replica->loss == LOSS_NONE && !is_handing_over
               ? LOG_ROLE_LEADER
               : LOG_ROLE_FOLLOWER;
}

static bool
has_wanted_log_role(const struct replica *replica, const struct log_bounds *bounds)
{
    return bounds->role == wanted_log_role(replica) &&
           bounds->leader_epoch == current_epoch(replica);
}

bool
role_is(const struct replica *replica, enum replica_role role)
{
    return replica->role == role && has_wanted_role(replica) && !log_has_loss(replica->log->log);
}

/* Checks the private state of a replica. Offsets that come from the log or a peer are left out. */
static void
check_invariants(const struct replica *replica)
{
    const struct replication *r = replica->owner;
    const struct replica_fetcher *fetcher = &replica->fetcher;
    const struct replica_health *health = &replica->health;
    /* A role needs an open log without a pending loss. The component's summaries must cover this
     * replica, or its loss, its hold on the lease or its place in the queue would be missed. */
    MUST(replica->role == REPLICA_IDLE || (replica->log && replica->loss == LOSS_NONE));
    MUST(replica->loss != LOSS_FOUND || r->has_loss);
    MUST(r->lease_blockers >= replica->blocks_lease);
    MUST(!replica->is_queued || r->unreconciled);

    /* Only a leader has open streams, and only an open stream can wait for its turn. */
    MUST(replica->isr.replicated_offset <= replica->isr.high_watermark);
    for (int i = 0; i < replica->isr.follower_count; i++) {
        MUST(!replica->isr.followers[i].has_caught_up || replica->isr.followers[i].has_reported);
        MUST(!replica->streams[i].peer || replica->role == REPLICA_LEADING);
        MUST(!replica->streams[i].queue || replica->streams[i].peer);
    }

    /* Only a follower fetches. The report and the unappended batches end with their fetch. */
    MUST(fetcher->state == FETCH_NONE || replica->role == REPLICA_FOLLOWING);
    MUST(fetcher->state != FETCH_NONE || !fetcher->queued);
    MUST(fetcher->state != FETCH_ACCEPTED || fetcher->was_accepted);
    MUST(fetcher->state == FETCH_ACCEPTED || fetcher->backlog.length == 0);
    MUST(fetcher->backlog.length <= r->backlog_bytes);

    /* The scrubber leaves idle replicas alone, and each request for it has a scan that serves
     * it. */
    MUST(r->scrubber.replica != replica || replica->role != REPLICA_IDLE);
    MUST(health->pass != PASS_REQUESTED || health->scans[SCAN_PASS].is_active);
    MUST(health->failed_end_offset == 0 || health->scans[SCAN_RETRY].is_active);
}

static void
stop_role(struct replica *replica)
{
    if (replica->role == REPLICA_IDLE)
        return;

    scrub_abort(replica);
    if (replica->role == REPLICA_LEADING) {
        leader_stop(replica);
    } else {
        follower_stop(replica, true);
        replica->truncation = TRUNCATION_NONE; /* only the current leader may ask for one */
        buf_fini(&replica->producer_state);
    }

    replica->role = REPLICA_IDLE;
    check_invariants(replica);
    wait_list_wake(&replica->log->append_waiters);
    wait_list_wake(&replica->log->commit_waiters);
}

static void
set_blocks_lease(struct replica *replica, bool blocks)
{
    replica->owner->lease_blockers += blocks - replica->blocks_lease;
    replica->blocks_lease = blocks;
}

static void
dequeue(struct replica *replica)
{
    if (replica->is_queued)
        DL_DELETE(replica->owner->unreconciled, replica);
    replica->is_queued = false;
}

/* Queues a replica for role_reconcile(), unless it is pausing after a failed attempt. */
static void
enqueue(struct replica *replica)
{
    struct replication *r = replica->owner;
    if (replica->is_queued)
        return;
    if (replication_now_ms(r) < replica->retry_ms) {
        task_set_deadline(&replica->task, replica->retry_ms);
        return;
    }

    /* A fail-over should not wait for the logs of a new topic to be created. */
    if (replica->log)
        DL_PREPEND(r->unreconciled, replica);
    else
        DL_APPEND(r->unreconciled, replica);
    replica->is_queued = true;
    task_wake(&r->reconcile_task);
}

/* ---- failures -------------------------------------------------------------------------------- */

void
role_trace_error(struct replica *replica, const char *what)
{
    trace(TRACE_ERROR, "topic %s partition %d: cannot %s: %s", replica->topic->name, replica->index,
        what, err_text());
}

static void
report_loss(struct replica *replica, enum replica_loss_kind kind)
{
    replica->loss = LOSS_FOUND;
    replica->loss_kind = kind;
    replica->owner->has_loss = true;
    stop_role(replica);
    task_wake(&replica->owner->propose_task);
    task_wake(&replica->task);
}

void
role_report_loss(struct replica *replica)
{
    if (replica->loss == LOSS_NONE)
        report_loss(replica, REPLICA_WITHDRAWS);
}

/*
 * Reports a loss that the log has found. While another report is under way, this one waits. It is
 * then made only if it is more severe, before reconcile() clears the loss.
 */
static void
report_log_loss(struct replica *replica)
{
    enum log_loss loss = log_get_loss(replica->log->log);
    enum replica_loss_kind kind =
        loss == LOG_LOSS_EVIDENT ? REPLICA_HAS_LOST : REPLICA_MAY_HAVE_LOST;
    if (loss != LOG_LOSS_NONE && (replica->loss == LOSS_NONE ||
                                     (replica->loss == LOSS_APPLIED && replica->loss_kind < kind)))
        report_loss(replica, kind);
}

/*
 * Withdraws a replica whose log does not work, so that the others can continue without it. The last
 * replica that can be elected would keep its place anyway, and so would report for ever.
 */
static void
report_unusable(struct replica *replica)
{
    const struct partition_info *p = replica_partition(replica);
    int32_t self = replica->owner->image->local_node;
    if (p->isr_count + p->eligible_count > 1 &&
        (nodes_contain(p->isr, p->isr_count, self) ||
            nodes_contain(p->eligible, p->eligible_count, self)))
        role_report_loss(replica);
}

/* Records that the log could not be used, and withdraws the replica if that has lasted. */
static void
note_failure(struct replica *replica)
{
    int64_t now_ms = replication_now_ms(replica->owner);
    if (replica->failing_ms < 0)
        replica->failing_ms = now_ms;
    if (now_ms - replica->failing_ms >= UNUSABLE_AFTER_MS)
        report_unusable(replica);
}

/* Reads the bounds, and reports what is wrong with the log. Returns 0 or an error. */
static int
inspect_log(struct replica *replica, struct log_bounds *bounds)
{
    int rc = log_bounds(replica->log->log, bounds);
    report_log_loss(replica);
    if (rc == 0 && bounds->state == SHM_STATE_OFFLINE)
        report_unusable(replica);
    return rc;
}

/* ---- reconciling ----------------------------------------------------------------------------- */

static int
open_log(struct replica *replica)
{
    struct cached_log *log;
    int rc = log_cache_get(replica->owner->options.cache, replica->topic, replica->index, &log);
    if (rc < 0)
        return rc;

    /* A log that is deleted before its first checkpoint leaves no evidence, and seems to be new. If
     * the cluster relies on this replica, and an earlier run may have created it, an absent log
     * must therefore count as a possible loss. */
    if (replica->may_have_had_log &&
        comparison_is_complete(replica_partition(replica), replica->owner->image->local_node))
        log_expect_existing(log->log);

    log_cache_pin(log);
    log->replica = replica;
    replica->log = log;
    log_cache_flush_directory(log);
    return 0;
}

/* Carries out the pending truncation. Returns 0, LOG_REPLICA_BUSY or an error. */
static int
truncate_log(struct replica *replica, const struct log_bounds *bounds)
{
    int64_t offset = replica->truncation_offset;
    bool restarts = replica->truncation == TRUNCATION_RESTART || offset < bounds->start_offset;
    int rc = restarts ? log_cache_restart_at(replica->log, offset, &replica->producer_state)
                      : log_cache_truncate(replica->log, offset);
    if (rc != 0)
        return rc;

    if (restarts)
        trace(TRACE_NOTICE,
            "topic %s partition %d: discarded the replica, which ended at offset %" PRId64
            "; copying it again from offset %" PRId64,
            replica->topic->name, replica->index, bounds->end_offset, offset);
    else
        trace(offset < bounds->visible_offset ? TRACE_WARNING : TRACE_NOTICE,
            "topic %s partition %d: truncated the replica from offset %" PRId64 " to %" PRId64
            "; its high watermark was %" PRId64,
            replica->topic->name, replica->index, bounds->end_offset, offset,
            bounds->visible_offset);

    /* Other records will take the removed offsets, so forget what was known about those. */
    replica->truncation = TRUNCATION_NONE;
    buf_fini(&replica->producer_state);
    if (replica->lost_end_offset > offset)
        replica->lost_end_offset = offset;
    scrub_abort(replica);
    if (restarts)
        scrub_reset(replica);
    if (replica->committed_offset > offset)
        replica->committed_offset = offset;
    wait_list_wake(&replica->log->commit_waiters);
    return 0;
}

/* A leader may truncate its log only after its epoch has ended, or it would reuse offsets in it. */
static bool
is_truncation_due(const struct replica *replica)
{
    return replica->truncation != TRUNCATION_NONE &&
           (replica->loss == LOSS_NONE || replica->loss == LOSS_APPLIED);
}

static void
start_role(struct replica *replica, const struct log_bounds *bounds)
{
    const struct partition_info *p = replica_partition(replica);
    replica->role = wanted_role(replica);
    replica->leader = p->leader;
    replica->leader_epoch = p->leader_epoch;

    if (replica->committed_offset > bounds->end_offset)
        replica->committed_offset = bounds->end_offset; /* after a loss */

    trace(TRACE_DEBUG,
        "topic %s partition %d: broker %d leads in epoch %d; the log ends at %" PRId64,
        replica->topic->name, replica->index, p->leader, p->leader_epoch, bounds->end_offset);
    if (replica->role == REPLICA_LEADING)
        leader_start(replica, bounds);
    wait_list_wake(&replica->log->commit_waiters);
}

/*
 * A log that has lost its oldest segments is copied again, or it would one day lead and make its
 * followers delete those records too. It is kept until an election has had no use for it.
 */
static void
check_start_offset(struct replica *replica)
{
    if (wanted_role(replica) == REPLICA_IDLE || !log_has_lost_start(replica->log->log))
        return;

    /* The loss has been applied. If the replica is a complete candidate nevertheless, the cluster
     * continues with this log. */
    if (comparison_is_complete(replica_partition(replica), replica->owner->image->local_node)) {
        log_accept_start(replica->log->log);
        return;
    }

    replica->truncation = TRUNCATION_RESTART;
    replica->truncation_offset = 0;
}

/** Gives a replicated log its role, and truncates it if that is due. Returns like reconcile(). */
static int
reconcile_log(struct replica *replica, struct log_bounds *bounds)
{
    if (!has_wanted_log_role(replica, bounds)) {
        int rc = log_set_role(replica->log->log, wanted_log_role(replica), current_epoch(replica));
        if (rc != 0)
            return rc;
    }

    check_start_offset(replica);
    if (is_truncation_due(replica))
        return truncate_log(replica, bounds);
    return 0;
}

/*
 * Brings the log and the role in line with the metadata. The steps can be repeated, so after
 * LOG_REPLICA_BUSY or an error, the next call starts from the top. Returns 0 when all are done.
 */
static int
reconcile(struct replica *replica)
{
    struct log_bounds bounds;
    int rc = replica->log ? 0 : open_log(replica);
    if (rc == 0)
        rc = inspect_log(replica, &bounds);

    /* End an outdated role before the log changes, and even if the log is unusable. */
    if (!has_wanted_role(replica))
        stop_role(replica);
    if (rc != 0)
        return rc;

    /* If the partition has only this replica left, the caller frees the struct replica. */
    if (wanted_log_role(replica) == LOG_ROLE_UNREPLICATED)
        return log_set_role(replica->log->log, LOG_ROLE_UNREPLICATED, current_epoch(replica));

    rc = reconcile_log(replica, &bounds);
    if (rc != 0)
        return rc;

    /* The cluster knows of the loss, so the replica may take part again. The log's role was chosen
     * while the loss still counted, so another round is needed. */
    if (replica->loss == LOSS_APPLIED) {
        rc = log_clear_loss(replica->log->log);
        if (rc == 0)
            replica->loss = LOSS_NONE;
        return rc < 0 ? rc : LOG_REPLICA_BUSY;
    }

    /* The steps above may have changed the bounds. */
    rc = log_bounds(replica->log->log, &bounds);
    if (rc == 0 && !has_wanted_role(replica))
        start_role(replica, &bounds);
    return rc;
}

void
role_report_unclean_election(
    struct replication *r, const struct topic_image *topic, int32_t partition)
{
    int32_t node = topic->partitions[partition].isr[0];
    /* Every broker logs the election, but only the elected one counts it. */
    metrics_add(METRIC_UNCLEAN_ELECTIONS, node == r->image->local_node);
    trace(TRACE_WARNING,
        "topic %s partition %d: unclean election: continuing with the log of broker %d, which may "
        "lack committed records",
        topic->name, partition, node);

    /* A restart of all containers empties a memory topic, which needs no operator. */
    if (settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_DISK)
        data_loss_report(r->options.cache, topic->id.b, partition, DATA_LOSS_UNCLEAN_ELECTION);
}

/*
 * Frees the replica of a partition that has become unreplicated. The controller ignores the report
 * of a loss for such a partition, so an evident one is reported to the operator here.
 */
static void
end_replication(struct replica *replica)
{
    if (log_get_loss(replica->log->log) == LOG_LOSS_EVIDENT)
        role_report_unclean_election(replica->owner, replica->topic, replica->index);
    role_remove_replica(replica);
}

void
role_reconcile(struct replica *replica)
{
    dequeue(replica);
    int rc = reconcile(replica);
    check_invariants(replica);

    /* The lease is released after an error too. It covers all partitions, and one broken log must
     * not stop the writers of all the others. */
    if (rc != LOG_REPLICA_BUSY)
        set_blocks_lease(replica, false);

    if (rc == 0) {
        if (wanted_log_role(replica) == LOG_ROLE_UNREPLICATED)
            end_replication(replica);
        else
            role_run(replica);
        return;
    }

    /* Decide when to try again. It is no failure to wait for maintenance, or for the deletion of an
     * earlier topic with the same name (NOT_LEADER_OR_FOLLOWER). A log whose control page is being
     * replaced (PARTITION_OFFLINE) usually returns soon, but counts as failing meanwhile. */
    bool is_waiting = rc > 0 || rc == -BUS_ERR_NOT_LEADER_OR_FOLLOWER;
    bool is_brief = is_waiting || rc == -BUS_ERR_PARTITION_OFFLINE;
    if (!is_brief)
        role_trace_error(replica, "use the replica");
    if (!is_waiting)
        note_failure(replica);

    int64_t delay_ms = is_brief ? LOG_RETRY_MS : REPLICATION_ERROR_RETRY_MS;
    replica->retry_ms =
        replication_now_ms(replica->owner) + (rc > 0 ? REPLICATION_BUSY_RETRY_MS : delay_ms);
    task_set_deadline(&replica->task, replica->retry_ms);
}

void
role_reconcile_queued(void *context)
{
    struct replication *r = context;
    int64_t until_ms = replication_now_ms(r) + REPLICATION_SLICE_MS;
    while (r->unreconciled && replication_now_ms(r) < until_ms)
        role_reconcile(r->unreconciled);

    if (r->unreconciled)
        task_wake(&r->reconcile_task);
    broker_page_publish(r);
}

/** Returns true if role_reconcile() has work to do for a replica whose log is open. */
static bool
needs_reconciling(struct replica *replica, const struct log_bounds *bounds)
{
    if (!has_wanted_role(replica) || !has_wanted_log_role(replica, bounds))
        return true;

    bool is_unreplicated = replica_partition(replica)->replica_count == 1;
    return is_unreplicated || replica->blocks_lease || is_truncation_due(replica) ||
           replica->loss == LOSS_APPLIED;
}

void
role_run(void *context)
{
    struct replica *replica = context;
    struct log_bounds bounds;

    /* After an early return, every sweep runs the replica again. */
    replica->is_busy = true;

    /* An outdated role must end even if the log is unusable, so that case goes on to the queue. */
    if (replica->log && inspect_log(replica, &bounds) < 0 && has_wanted_role(replica)) {
        /* The log's control page is being replaced, which can keep failing for a long time. This
         * replica must not hold up the others meanwhile. role_reconcile() releases the lease, and
         * the backlog is dropped because peers_receive() stops when there is too much of it. */
        if (replica->blocks_lease)
            enqueue(replica);
        if (replica->fetcher.backlog.length > 0)
            follower_stop(replica, false);
        note_failure(replica);
        return;
    }

    /* Whatever may need slow disk I/O is left to the queue. */
    if (!replica->log || needs_reconciling(replica, &bounds)) {
        enqueue(replica);
        return;
    }

    replica->is_busy = false;
    replica->failing_ms = -1;
    proposals_check_report(replica);

    /* A follower whose log is not open for appends, as after a failed flush, stops fetching. */
    if (replica->role == REPLICA_LEADING)
        leader_run(replica, &bounds);
    else if (replica->role == REPLICA_FOLLOWING && bounds.state == SHM_STATE_OPEN)
        follower_run(replica);
    else if (replica->role == REPLICA_FOLLOWING)
        follower_stop(replica, true);

    /* leader_run() may have begun or abandoned a handover, which seals or unseals the log. */
    if (replica->role == REPLICA_LEADING && !has_wanted_log_role(replica, &bounds))
        enqueue(replica);

    /* The end of a flush lets a leader commit and a follower report, so run again then. */
    if (replica->log->flush.running)
        wait_list_add(&replica->log->flush_waiters, &replica->flush_waiter, &replica->task);
}

void
role_on_metadata_change(struct replica *replica)
{
    check_invariants(replica);

    /* If the log leads in an epoch that has ended, its direct writers can append until it is
     * reconciled. Their lease must not be renewed meanwhile. */
    const struct log_options *log = replica->log ? log_options(replica->log->log) : NULL;
    if (log && log->role == LOG_ROLE_LEADER &&
        (!is_assigned_leader(replica) || log->leader_epoch != current_epoch(replica)))
        set_blocks_lease(replica, true);

    if (log && has_wanted_role(replica) && !replica->blocks_lease)
        task_wake(&replica->task);
    else
        enqueue(replica);
}

/* Ends the role of a replica that is about to be freed, and releases its log. */
static void
close_replica(struct replica *replica)
{
    dequeue(replica);
    set_blocks_lease(replica, false);
    stop_role(replica);
    wait_list_remove(&replica->flush_waiter);
    if (!replica->log)
        return;

    wait_list_wake(&replica->log->append_waiters);
    wait_list_wake(&replica->log->commit_waiters);
    replica->log->replica = NULL;
    log_cache_unpin(replica->log);
}

void
role_remove_replica(struct replica *replica)
{
    close_replica(replica);
    HASH_DEL(replica->owner->replicas, replica);
    task_fini(&replica->task);
    free(replica);
}
