/* SPDX-License-Identifier: Apache-2.0
 * The metadata records that replicas propose: changes of leader and ISR, losses, and reports of
 * their logs. One record serves many partitions, since the failure of a broker affects them all at
 * once.
 *
 * At most one record about losses or reports is pending, and losses go first. See "comparing logs"
 * in docs/design/replication.md.
 */
#include "replication/proposals.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "metadata/comparison.h"
#include "replication/component.h"
#include "replication/replica_state.h"
#include "storage/log/replica/replica.h"

#include <stdlib.h>

enum {
    LOSS_TIMEOUT_MS = 5000,
    LOSS_INTERVAL_MS = 100, /* between two reports */
};

static bool
push_change(struct replica *replica, struct partition_change change)
{
    struct replication *r = replica->owner;
    MUST(r->change_count < REPLICATION_BATCH_MAX);
    if (!ARRAY_RESERVE(r->changes, r->change_capacity, r->change_count + 1))
        return false;
    change.topic_id = replica->topic->id;
    change.partition = replica->index;
    r->changes[r->change_count++] = change;
    return true;
}

/*
 * Proposes the queued changes. They need no callback: each leader watches its partition epoch, and
 * repeats its proposal if that does not rise.
 */
static void
propose_changes(struct replication *r)
{
    struct metadata_record record = {.type = METADATA_PARTITION_CHANGE,
        .node = r->image->local_node,
        .partitions = r->changes,
        .partition_count = r->change_count};
    int64_t deadline_ms = replication_now_ms(r) + ISR_PROPOSAL_TIMEOUT_MS;
    if (r->change_count > 0 &&
        controller_propose(r->options.controller, &record, deadline_ms, NULL, NULL, NULL) < 0)
        trace(TRACE_WARNING, "cannot propose changes to the in-sync replicas: %s", err_text());
    r->change_count = 0;
}

void
proposals_add(struct replica *replica)
{
    struct replication *r = replica->owner;
    if (r->change_count == REPLICATION_BATCH_MAX)
        propose_changes(r);
    if (push_change(replica, replica->isr.proposal))
        task_wake(&r->propose_task);
}

/* ---- losses ---------------------------------------------------------------------------------- */

/* Completes a record about losses or reports. After an error, the losses are proposed again. */
static void
on_losses_reported(void *context, int rc, const struct metadata_delta *delta)
{
    struct replication *r = context;
    (void)delta;
    r->loss_report = NULL;
    r->next_loss_report_ms = replication_now_ms(r) + LOSS_INTERVAL_MS;

    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        if (replica->loss != LOSS_PROPOSED)
            continue;
        replica->loss = rc == 0 ? LOSS_APPLIED : LOSS_FOUND;

        /* A doubt is no reason for a warning, since it also follows an orderly restart. */
        bool is_in_doubt = replica->loss_kind == REPLICA_MAY_HAVE_LOST;
        if (rc == 0)
            trace(is_in_doubt ? TRACE_INFO : TRACE_WARNING,
                "topic %s partition %d: reported that the replica %s; the leader is broker %d",
                replica->topic->name, replica->index,
                is_in_doubt ? "may have lost records" : "has lost records or cannot store any more",
                replica_partition(replica)->leader);
        task_wake(&replica->task);
    }

    /* More may have become due meanwhile, or not have fitted into the record. */
    r->has_loss = true;
    task_wake(&r->propose_task);
}

static void
propose_about_losses(struct replication *r, const struct metadata_record *record)
{
    MUST(!r->loss_report);
    /* The callers have something to propose, so an empty record means that an allocation failed. */
    int rc =
        record->partition_count + record->report_count == 0
            ? -BUS_ERR_NO_MEMORY
            : controller_propose(r->options.controller, record,
                  replication_now_ms(r) + LOSS_TIMEOUT_MS, on_losses_reported, r, &r->loss_report);
    if (rc < 0)
        on_losses_reported(r, rc, NULL);
}

/* Proposes the losses of one kind. Returns false if there are none. */
static bool
propose_losses(struct replication *r)
{
    MUST(r->change_count == 0);
    const struct replica *first = NULL;
    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        if (replica->loss != LOSS_FOUND)
            continue;
        first = first ? first : replica;
        if (replica->loss_kind == first->loss_kind && r->change_count < REPLICATION_BATCH_MAX &&
            push_change(replica, (struct partition_change){0}))
            replica->loss = LOSS_PROPOSED;
    }

    if (first)
        propose_about_losses(r, &(struct metadata_record){.type = METADATA_REPLICA_LOST,
                                    .node = r->image->local_node,
                                    .replica_loss.kind = (int32_t)first->loss_kind,
                                    .partitions = r->changes,
                                    .partition_count = r->change_count});
    r->change_count = 0;
    return first != NULL;
}

/* ---- reports for a comparison of logs -------------------------------------------------------- */

bool
proposals_is_current(const struct replica *replica)
{
    const struct partition_info *p = replica_partition(replica);
    /* When the only replica of a partition restarts, it raises its leader epoch locally. If the
     * partition has since gained followers, they cannot know that epoch until it is registered. */
    return replica->log && replica->loss == LOSS_NONE &&
           controller_is_registered(replica->owner->options.controller) &&
           image_leader_epoch(replica->owner->image, p) == p->leader_epoch;
}

/* Returns true if the log will not change, and an election could use a report about it. */
static bool
may_report(const struct replica *replica)
{
    const struct metadata_image *image = replica->owner->image;
    return proposals_is_current(replica) && !image_find_node(image, image->local_node)->is_fenced &&
           replica->role == REPLICA_IDLE && replica->truncation == TRUNCATION_NONE;
}

/* Returns true, and fills in `report`, if the comparison needs one now. */
static bool
build_report(const struct replica *replica, struct replica_report *report)
{
    const struct replication *r = replica->owner;
    const struct partition_info *p = replica_partition(replica);
    enum comparison_need need = comparison_need(p, r->image->local_node);
    bool has_waited = need == COMPARISON_NEEDS_TIMEOUT && replica->reported_ms >= 0 &&
                      replication_now_ms(r) - replica->reported_ms >= COMPARISON_WAIT_MS;

    /* A replica reports once, and again when it has waited long enough for the others. The second
     * report lets the election proceed without them. */
    if ((need != COMPARISON_NEEDS_REPORT && !has_waited) || !may_report(replica))
        return false;

    struct log_bounds bounds;
    if (log_bounds(replica->log->log, &bounds) < 0)
        return false;
    /* The bounds are final only if no writer can append. A new loss must be reported first. */
    if (bounds.role != LOG_ROLE_FOLLOWER || log_has_loss(replica->log->log))
        return false;

    *report = (struct replica_report){.topic_id = replica->topic->id,
        .partition = replica->index,
        .leader_epoch = p->leader_epoch,
        .log = {.start_offset = bounds.start_offset,
            .high_watermark = bounds.visible_offset,
            .end_offset = bounds.end_offset,
            .last_epoch = log_last_epoch(replica->log->log)},
        .has_waited = has_waited};
    return true;
}

/*
 * Returns true while the time limit for the other replicas' reports runs. Without a controller they
 * cannot report. If that time counted, a shorter log could win although a longer one is available.
 */
static bool
awaits_other_reports(const struct replica *replica)
{
    const struct replication *r = replica->owner;
    struct quorum_status status;
    if (comparison_need(replica_partition(replica), r->image->local_node) !=
        COMPARISON_NEEDS_TIMEOUT)
        return false;
    controller_status(r->options.controller, &status);
    return status.controller >= 0;
}

void
proposals_check_report(struct replica *replica)
{
    struct replication *r = replica->owner;
    struct replica_report report;
    if (!awaits_other_reports(replica))
        replica->reported_ms = -1;
    else if (replica->reported_ms < 0)
        replica->reported_ms = replication_now_ms(r);

    if (!r->has_loss && build_report(replica, &report)) {
        r->has_loss = true;
        task_wake(&r->propose_task);
    }
}

/*
 * Proposes the reports that are due, and returns false if there are none. The image shows which
 * reports have been applied, so no state is kept here.
 */
static bool
propose_reports(struct replication *r)
{
    struct replica_report *reports = NULL, report;
    size_t count = 0, capacity = 0;
    bool is_due = false;
    for (struct replica *replica = r->replicas; replica && count < REPLICATION_BATCH_MAX;
         replica = replica->hh.next) {
        if (!build_report(replica, &report))
            continue;
        is_due = true;
        if (ARRAY_RESERVE(reports, capacity, count + 1))
            reports[count++] = report;
    }

    if (is_due)
        propose_about_losses(
            r, &(struct metadata_record){.type = METADATA_REPLICA_REPORT,
                   .node = r->image->local_node,
                   .report.node_epoch = image_find_node(r->image, r->image->local_node)->epoch,
                   .reports = reports,
                   .report_count = count});
    free(reports);
    return is_due;
}

void
proposals_run(void *context)
{
    struct replication *r = context;
    propose_changes(r);

    if (!r->has_loss || r->loss_report)
        return;
    if (replication_now_ms(r) < r->next_loss_report_ms)
        task_set_deadline(&r->propose_task, r->next_loss_report_ms);
    else
        r->has_loss = propose_losses(r) || propose_reports(r);
}
