/* SPDX-License-Identifier: Apache-2.0
 * The metadata records that replicas propose: changes of leader and ISR, and losses. One record
 * serves many partitions, since the failure of a broker affects them all at once.
 */
#include "replication/proposals.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "replication/component.h"
#include "replication/replica_state.h"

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

/* A leader needs no callback: it learns the outcome from the partition epoch. */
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
        if (rc == 0)
            trace(TRACE_WARNING,
                "topic %s partition %d: reported that the replica has lost records or cannot "
                "store any more; the leader is broker %d",
                replica->topic->name, replica->index, replica_partition(replica)->leader);
        task_wake(&replica->task);
    }
    r->has_loss = true; /* look again */
    task_wake(&r->propose_task);
}

static void
propose_losses(struct replication *r)
{
    MUST(!r->loss_report && r->change_count == 0);
    bool found = false;
    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        found = found || replica->loss == LOSS_FOUND;
        if (replica->loss == LOSS_FOUND && r->change_count < REPLICATION_BATCH_MAX &&
            push_change(replica, (struct partition_change){0}))
            replica->loss = LOSS_PROPOSED;
    }
    r->has_loss = found;
    struct metadata_record record = {.type = METADATA_REPLICA_LOST,
        .node = r->image->local_node,
        .partitions = r->changes,
        .partition_count = r->change_count};
    int rc = found ? -BUS_ERR_NO_MEMORY : 0;
    if (r->change_count > 0)
        rc = controller_propose(r->options.controller, &record,
            replication_now_ms(r) + LOSS_TIMEOUT_MS, on_losses_reported, r, &r->loss_report);
    r->change_count = 0;
    if (rc < 0)
        on_losses_reported(r, rc, NULL);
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
        propose_losses(r);
}
