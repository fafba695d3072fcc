/* SPDX-License-Identifier: Apache-2.0
 * Starts the reassignments that need no operator: to new brokers, off draining ones, and of the
 * internal topics. They follow from the image alone, so a new controller continues where the last
 * one stopped. A move that was planned for an outdated partition is ignored and planned again.
 */
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller_internal.h"
#include "metadata/planner.h"

enum {
    PENDING_MAX = 128, /* records; the next plan has the remaining topics */
    PROPOSAL_TIMEOUT_MS = 5000,
    RETRY_MS = 1000,
};

static void
note_failure(struct controller *controller, int rc)
{
    struct balancer *balancer = &controller->balancer;
    if (rc != -BUS_ERR_REQUEST_TIMED_OUT)
        trace(TRACE_WARNING, "cannot start moving replicas, will retry: %s", err_text());
    balancer->is_retrying = true;
    balancer->retry_ms = controller_now_ms(controller) + RETRY_MS;
}

static void
on_outcome(void *context, int rc, const struct metadata_delta *delta)
{
    struct controller *controller = context;
    (void)delta;
    MUST(controller->balancer.pending > 0);
    controller->balancer.pending--;
    if (rc < 0)
        note_failure(controller, rc);
}

static void
propose(struct controller *controller, const struct metadata_record *record)
{
    int rc = controller_check(controller, record);
    if (rc == 0)
        rc = controller_propose(controller, record,
            controller_now_ms(controller) + PROPOSAL_TIMEOUT_MS, on_outcome, controller, NULL);
    if (rc < 0)
        note_failure(controller, rc);
    else
        controller->balancer.pending++;
}

static bool
is_due(const struct controller *controller)
{
    const struct balancer *balancer = &controller->balancer;
    struct quorum_status status;
    /* Plan only on an image that has changed, and that includes all committed entries and the
     * results of the last plan. */
    if (controller->image.node_count < 2 || balancer->pending > 0 || controller->items ||
        balancer->planned_index == controller->applied_index ||
        controller_now_ms(controller) < balancer->retry_ms)
        return false;

    controller_status(controller, &status);
    return status.controller == controller_node_id(controller);
}

void
balancer_run(struct controller *controller)
{
    struct balancer *balancer = &controller->balancer;
    struct metadata_record record;
    struct plan plan;
    if (!is_due(controller))
        return;

    int rc = planner_run_automatic(&controller->image, &plan);
    const struct node_info *node = planner_find_new_node(&controller->image);
    if (rc < 0) {
        note_failure(controller, rc);
    } else if (plan.count > 0) {
        if (!balancer->is_retrying)
            trace(TRACE_NOTICE, "reassigning %zu partitions", plan.count);
        for (size_t at = 0; at < plan.count && balancer->pending < PENDING_MAX;) {
            at = plan_record(&plan, at, &record);
            propose(controller, &record);
        }
    } else if (node) {
        /* No further move is needed for this new broker. Record that, since the cluster is balanced
         * only once for each. Doing so continuously would undo what an operator has placed. */
        record = (struct metadata_record){.type = METADATA_NODE_BALANCED, .node = node->id};
        propose(controller, &record);
    } else {
        balancer->planned_index = controller->applied_index;
        balancer->is_retrying = false;
    }

    plan_fini(&plan);
}
