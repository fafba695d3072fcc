/* SPDX-License-Identifier: Apache-2.0
 * DrainBroker and UnregisterBroker. Each commits an intention, which the controller then carries
 * out, so neither depends on this broker or the client afterwards. What the image can decide is
 * checked when the record is applied; what takes heartbeats is checked here.
 */
#include "api/cluster/departure.h"

#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "metadata/planner.h"

static struct quorum_member
find_member(const struct quorum_status *status, int32_t node)
{
    for (size_t i = 0; i < status->member_count; i++)
        if (status->members[i].node == node)
            return status->members[i];
    return (struct quorum_member){.node = node};
}

int
departure_check_down(const struct api_request *r, int32_t node)
{
    const struct node_info *info = image_find_node(request_cluster(r), node);
    struct quorum_status status;
    controller_status(r->api->deps.controller, &status);
    if (!info || (info->is_fenced && !find_member(&status, node).is_connected))
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "broker %d is running, or has only just stopped, so it cannot be given up: drain it "
        "without "
        "--force, or stop it and wait until `" BUSCTL " cluster status` shows it as fenced",
        node);
}

int
departure_give_up(const struct api_request *r, int32_t node, struct metadata_record *record)
{
    const struct node_info *info = image_find_node(request_cluster(r), node);
    int rc = departure_check_down(r, node);
    if (rc == 0)
        rc = controller_check(r->api->deps.controller, record);

    *record = (struct metadata_record){.type = METADATA_NODE_LOST,
        .node = node,
        .loss.raft_id = info ? (int32_t)info->raft_id : 0};

    /* This error means that data would be lost, which is what --force accepts. */
    return rc == -BUS_ERR_ELIGIBLE_LEADERS_NOT_AVAILABLE ? 0 : rc;
}

/* ---- DrainBroker ----------------------------------------------------------------------------- */

enum { DRAIN_GIVE_UP, DRAIN_COMMIT, DRAIN_STEPS };

/** Checks that the replicas fit on the other brokers. Returns like proposal_iter_get_space(). */
static int
check_space(struct api_request *r, const struct metadata_record *drain)
{
    struct space_budget *space = NULL;
    int rc = controller_check(r->api->deps.controller, drain);
    if (rc == 0)
        rc = proposal_iter_get_space(r, &space);
    if (rc != 0)
        return rc;

    const struct metadata_image *image = request_cluster(r);
    const struct plan_goal goal = {.drained = image_find_node(image, drain->node), .space = space};
    struct plan plan;
    rc = planner_run(image, &goal, &plan);
    plan_fini(&plan);
    return rc;
}

static int
prepare_drain(struct api_request *r, int32_t step, struct metadata_record *record)
{
    const struct drain_broker_request *request = r->message;
    const struct drain_broker_response *out = r->response;

    /* Skip a step after an error. Giving the broker up is only for a forced drain. */
    if (out->error_code != 0 || (request->is_cancel && step != DRAIN_COMMIT) ||
        (step == DRAIN_GIVE_UP && !request->is_forced))
        return PROPOSAL_NONE;

    record->type = METADATA_NODE_DRAIN;
    record->node = request->node_id;
    if (request->is_cancel)
        record->drain.mode = DRAIN_CANCEL;
    else
        record->drain.mode = request->reduces_replicas ? DRAIN_START_REDUCING : DRAIN_START;

    int rc = check_cluster_admin(r, "drain brokers");
    if (rc < 0 || request->is_cancel)
        return rc;
    if (step == DRAIN_GIVE_UP)
        return departure_give_up(r, request->node_id, record);

    /* A forced drain has given the broker up by now, so it goes on, and may wait for space. */
    return request->is_forced ? 0 : check_space(r, record);
}

static int
finish_drain(struct api_request *r, int32_t step, int rc, const struct metadata_delta *delta)
{
    (void)step;
    (void)delta;
    struct drain_broker_response *out = r->response;
    if (rc < 0 && out->error_code == 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
    }
    return 0;
}

int
handle_drain_broker(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {.prepare = prepare_drain, .finish = finish_drain};
    return proposal_iter_run(r, &(struct proposal_iter){.ops = &ops, .count = DRAIN_STEPS});
}

/* ---- UnregisterBroker ------------------------------------------------------------------------ */

enum { REMOVE_COMMIT, REMOVE_AWAIT, REMOVE_STEPS };

/** Fails if `node` is a voter that runs while another is down, since its vote is then needed. */
static int
check_voters(const struct api_request *r, int32_t node)
{
    struct quorum_status status;
    controller_status(r->api->deps.controller, &status);
    struct quorum_member leaving = find_member(&status, node);
    for (size_t i = 0; leaving.is_voter && leaving.is_connected && i < status.member_count; i++) {
        const struct quorum_member *other = &status.members[i];
        if (other->is_voter && !other->is_connected)
            return err_set(BUS_ERR_INVALID_REQUEST,
                "broker %d is a voter, and another voter, broker %d, is down, so the quorum would "
                "be at risk: first start, replace or remove broker %d",
                node, other->node, other->node);
    }
    return 0;
}

/** Waits for the end of the removal, unless that stops this broker, which then could not respond.
 */
static int
await_removal(struct api_request *r, int32_t node)
{
    struct controller *controller = r->api->deps.controller;
    if (node == controller_node_id(controller) || !image_find_node(&controller->image, node))
        return PROPOSAL_NONE;

    if (!proposal_iter_may_wait(r))
        return err_set(BUS_ERR_REQUEST_TIMED_OUT,
            "broker %d has not left yet; it will when the other voters are running and can do "
            "without it",
            node);
    request_wait(r, &controller->apply_waiters);
    return PROPOSAL_WAIT;
}

static int
prepare_remove(struct api_request *r, int32_t step, struct metadata_record *record)
{
    const struct unregister_broker_request *request = r->message;
    const struct unregister_broker_response *out = r->response;
    if (step == REMOVE_AWAIT)
        return out->error_code != 0 ? PROPOSAL_NONE : await_removal(r, request->broker_id);

    record->type = METADATA_NODE_REMOVE;
    record->node = request->broker_id;
    record->removal.step = REMOVAL_BEGIN;
    int rc = check_cluster_admin(r, "unregister brokers");
    return rc < 0 ? rc : check_voters(r, request->broker_id);
}

static int
finish_remove(struct api_request *r, int32_t step, int rc, const struct metadata_delta *delta)
{
    struct unregister_broker_response *out = r->response;
    (void)step;
    (void)delta;
    if (rc < 0 && out->error_code == 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
    }
    return 0;
}

int
handle_unregister_broker(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_remove, .finish = finish_remove};
    return proposal_iter_run(r, &(struct proposal_iter){.ops = &ops, .count = REMOVE_STEPS});
}
