/* SPDX-License-Identifier: Apache-2.0
 * Plans and proposes the automatic reassignments. They follow from the image and from the space
 * that the brokers report, so a new controller continues where the last one stopped. A move that
 * was planned for an outdated partition is ignored and planned again.
 */
#include "replication/moves/balancer.h"

#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "metadata/planner.h"
#include "replication/component.h"
#include "replication/moves/space_survey.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    PENDING_MAX = 128, /* records; the next plan has the remaining topics */
    PROPOSAL_TIMEOUT_MS = 5000,
    RETRY_MS = 1000,
    SPACE_RETRY_MS = 5000, /* while moves wait for space, or for the report of a broker */
};

struct balancer_proposal {
    struct balancer *balancer;
    struct proposal *handle; /* NULL unless it is pending */
};

struct balancer {
    struct peer_calls *calls;
    struct replication *replication;
    struct controller *controller;
    struct task task;
    struct space_survey *survey; /* owned; lasts until the proposals of its plan have ended */
    int64_t planned_index;       /* of the image that needed no further moves */
    int64_t retry_ms;            /* no plan is made before this time */
    bool is_retrying;
    bool logged_waiting; /* for space; until nothing waits any more */
    int pending_count;
    struct balancer_proposal proposals[PENDING_MAX];
};

/* ---- proposals ------------------------------------------------------------------------------- */

static void
retry_after_failure(struct balancer *b, int rc)
{
    if (rc != -BUS_ERR_REQUEST_TIMED_OUT)
        trace(TRACE_WARNING, "cannot start moving replicas, will retry: %s", err_text());
    b->is_retrying = true;
    b->retry_ms = replication_now_ms(b->replication) + RETRY_MS;
}

static void
on_result(void *context, int rc, const struct metadata_delta *delta)
{
    struct balancer_proposal *proposal = context;
    struct balancer *b = proposal->balancer;
    (void)delta;
    MUST(b->pending_count > 0);

    proposal->handle = NULL;
    if (rc < 0)
        retry_after_failure(b, rc);

    /* The next plan needs the results of all proposals, and a new survey. */
    if (--b->pending_count == 0) {
        space_survey_end(&b->survey);
        task_wake(&b->task);
    }
}

/** All proposals of the last plan have ended, so the slots are taken in order. */
static void
propose(struct balancer *b, const struct metadata_record *record)
{
    struct balancer_proposal *proposal = &b->proposals[b->pending_count];
    MUST(b->pending_count < PENDING_MAX && !proposal->handle);
    proposal->balancer = b;

    int64_t deadline_ms = replication_now_ms(b->replication) + PROPOSAL_TIMEOUT_MS;
    int rc = controller_check(b->controller, record);
    if (rc == 0)
        rc = controller_propose(
            b->controller, record, deadline_ms, on_result, proposal, &proposal->handle);
    if (rc < 0)
        retry_after_failure(b, rc);
    else
        b->pending_count++;
}

/* ---- plans ----------------------------------------------------------------------------------- */

/** Makes the plan, after a survey if it would copy records. Returns like space_survey_run(). */
static int
make_plan(struct balancer *b, struct plan *plan)
{
    const struct metadata_image *image = &b->controller->image;
    int rc = b->survey ? 0 : planner_run_automatic(image, NULL, plan);
    if (rc < 0 || (!b->survey && !plan->needs_space))
        return rc;

    plan_fini(plan);
    rc = space_survey_run(&b->survey, b->calls, &b->task);
    return rc == 0 ? planner_run_automatic(image, space_survey_budget(b->survey), plan) : rc;
}

static void
log_lack_of_space(struct balancer *b, const struct plan *plan)
{
    const struct metadata_image *image = &b->controller->image;
    for (size_t i = 0; i < image->node_count; i++)
        if (plan->lacks_space >> i & 1)
            trace(TRACE_NOTICE,
                "broker %" PRId32 " gets fewer replicas than the others, since no more fit",
                image->nodes[i].id);
}

/** Acts on a plan without moves. */
static void
finish_moves(struct balancer *b, const struct plan *plan)
{
    const struct node_info *node = planner_find_new_node(&b->controller->image);

    /* No further move is needed for a new broker. Record that, since the cluster is balanced only
     * once for each. Doing so continuously would undo what an operator has placed. A broker that
     * has not reported may have space after all, so its part is not given up. */
    if (node && (!b->survey || space_survey_is_complete(b->survey))) {
        log_lack_of_space(b, plan);
        propose(b, &(struct metadata_record){.type = METADATA_NODE_BALANCED, .node = node->id});
        return;
    }

    if (plan->awaits_space && !b->logged_waiting)
        trace(TRACE_WARNING,
            "replicas cannot leave a broker that is draining or has no replica "
            "role, because no other has reported enough space: start the brokers that "
            "are down, add space or a broker, or lower the retention of topics");
    b->logged_waiting = plan->awaits_space;
    b->is_retrying = false;

    /* Space becomes free without any change of the image. */
    if (node || plan->awaits_space)
        b->retry_ms = replication_now_ms(b->replication) + SPACE_RETRY_MS;
    else
        b->planned_index = b->controller->applied_index;
}

/** Plans and proposes. Returns true while it waits for a survey. */
static bool
start_moves(struct balancer *b)
{
    struct metadata_record record;
    struct plan plan = {0};
    int rc = make_plan(b, &plan);

    if (rc < 0) {
        retry_after_failure(b, rc);
    } else if (rc == 0 && plan.count == 0) {
        finish_moves(b, &plan);
    } else if (rc == 0) {
        if (!b->is_retrying)
            trace(TRACE_NOTICE, "reassigning %zu partitions", plan.count);
        for (size_t at = 0; at < plan.count && b->pending_count < PENDING_MAX;) {
            at = plan_record(&plan, at, &record);
            propose(b, &record);
        }
    }

    plan_fini(&plan);
    return rc == PEER_CALL_PENDING;
}

/* ---- the task -------------------------------------------------------------------------------- */

static bool
is_controller(const struct balancer *b)
{
    struct quorum_status status;
    controller_status(b->controller, &status);
    return status.controller == controller_node_id(b->controller);
}

static void
run_task(void *context)
{
    struct balancer *b = context;
    struct controller *controller = b->controller;
    int64_t now_ms = replication_now_ms(b->replication);
    if (b->pending_count > 0)
        return;

    if (!planner_has_automatic_work(&controller->image)) {
        b->planned_index = controller->applied_index;
        b->is_retrying = b->logged_waiting = false;
    }

    bool is_due = b->planned_index != controller->applied_index && now_ms >= b->retry_ms;
    if (is_due && is_controller(b) && start_moves(b)) {
        task_set_deadline(&b->task, now_ms + PEER_CALL_POLL_MS);
        return;
    }

    if (b->pending_count == 0)
        space_survey_end(&b->survey);

    /* Nothing announces that this broker has become the controller. */
    if (b->planned_index != controller->applied_index)
        task_set_deadline(&b->task, now_ms < b->retry_ms ? b->retry_ms : now_ms + RETRY_MS);
}

int
balancer_new(struct peer_calls *calls, struct balancer **balancer)
{
    struct replication *r = calls->replication;
    struct balancer *b = calloc(1, sizeof *b);
    int rc = b ? task_init(&b->task, r->options.tasks, TASK_SYSTEM, run_task, b) : err_no_memory();
    if (rc < 0) {
        free(b);
        return rc;
    }

    b->calls = calls;
    b->replication = r;
    b->controller = r->options.controller;
    balancer_on_metadata_change(b);
    *balancer = b;
    return 0;
}

void
balancer_on_metadata_change(struct balancer *b)
{
    if (b->controller->image.node_count > 1)
        task_wake(&b->task);
}

void
balancer_free(struct balancer **balancer)
{
    struct balancer *b = *balancer;
    *balancer = NULL;
    if (!b)
        return;

    for (int i = 0; i < PENDING_MAX; i++)
        controller_cancel(&b->proposals[i].handle);
    space_survey_end(&b->survey);
    task_fini(&b->task);
    free(b);
}
