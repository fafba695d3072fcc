/* SPDX-License-Identifier: Apache-2.0
 * Rebalance: plans, starts, lists and cancels reassignments. Any broker can plan, because the
 * planner needs only the image and a survey of the space.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "metadata/origin.h"
#include "metadata/planner.h"
#include "metadata/reassignment.h"
#include "protocol/wire.h"
#include "replication/moves/space_survey.h"

#include <bus/cluster.h>
#include <string.h>

struct rebalance {
    struct plan plan;            /* in the arena; NULL moves until it is made */
    size_t next;                 /* the first move that has not been proposed */
    struct space_budget *space;  /* borrowed; NULL for the actions that plan no moves */
    struct space_survey *survey; /* owned; only for a plan that is not started */
};

static int
fail(struct api_request *r, int rc)
{
    struct rebalance_response *out = r->response;
    out->error_code = request_error_code(r, rc);
    out->error_message = request_error_text(r);
    out->moves_count = out->brokers_count = 0;
    return HANDLED_DONE;
}

/* ---- plans ----------------------------------------------------------------------------------- */

static void
plan_cancellation(
    const struct metadata_image *image, const struct topic_image *only, struct plan *plan)
{
    for (size_t t = 0; t < image->topic_count; t++) {
        const struct topic_image *topic = image_topic_at(image, t);
        if (only && !origin_shares_replicas(image, topic, only))
            continue;

        for (int32_t i = 0; i < topic->partition_count; i++)
            if (reassignment_can_be_cancelled(image, topic, &topic->partitions[i]))
                plan->moves[plan->count++] = (struct partition_change){
                    .topic_id = topic->id, .partition = i, .partition_epoch = -1};
    }
}

static int
plan_moves(struct api_request *r, const struct topic_image *only, struct rebalance *state)
{
    const struct rebalance_request *request = r->message;
    struct plan *plan = &state->plan;
    struct plan_goal goal = {.balances = !only,
        .moves_unreplicated =
            request->action == BUS_REBALANCE_PLAN_ALL || request->action == BUS_REBALANCE_START_ALL,
        .topic = only,
        .factor = request->factor,
        .space = state->space};
    struct plan made;

    if (only && topic_name_is_internal(only->name) && request->factor < 3)
        return err_set(BUS_ERR_INVALID_REPLICATION_FACTOR,
            "topic %s is internal: the controller gives it three replicas, or one on each broker "
            "if there are fewer",
            only->name);

    int rc = planner_run(request_cluster(r), &goal, &made);
    for (; plan->count < made.count; plan->count++) {
        plan->moves[plan->count] = made.moves[plan->count];
        plan->moves[plan->count].partition_epoch = -1; /* a change of the ISR does not void it */
    }
    plan->lacks_space = made.lacks_space;
    plan_fini(&made);
    return only && rc == -BUS_ERR_DISK_FULL ? err_prefix(rc, "topic %s", only->name) : rc;
}

/* ---- the response ---------------------------------------------------------------------------- */

static struct rebalance_response_broker *
broker_of(const struct api_request *r, int32_t id)
{
    const struct metadata_image *image = request_cluster(r);
    const struct rebalance_response *out = r->response;
    return &out->brokers[image_find_node(image, id) - image->nodes];
}

/** Counts a partition for its brokers before and after its move. `new` is NULL if it stays. */
static void
count_replicas(const struct api_request *r, const struct partition_info *p,
    const struct replica_assignment *old, const struct replica_assignment *new)
{
    for (int32_t i = 0; i < old->count; i++)
        broker_of(r, old->nodes[i])->old_replicas++;
    for (int32_t i = 0; i < (new ? new : old)->count; i++)
        broker_of(r, (new ? new : old)->nodes[i])->new_replicas++;

    if (p->leader < 0)
        return;
    broker_of(r, p->leader)->old_leaders++;
    broker_of(r, new ? new->nodes[0] : p->leader)->new_leaders++;
}

static int
add_move(struct api_request *r, const struct topic_image *topic, int32_t index,
    const struct replica_assignment *old, const struct replica_assignment *new)
{
    struct rebalance_response *out = r->response;
    struct replica_assignment *lists = arena_array(&r->arena, 2, sizeof *lists);
    const char *name = arena_string(&r->arena, topic->name, strlen(topic->name));
    if (!lists || !name)
        return err_no_memory();

    lists[0] = *old;
    lists[1] = *new;
    out->moves[out->moves_count++] = (struct rebalance_response_move){.topic = name,
        .partition = index,
        .leader = topic->partitions[index].leader,
        .old_replicas = lists[0].nodes,
        .old_replicas_count = old->count,
        .new_replicas = lists[1].nodes,
        .new_replicas_count = new->count};
    return 0;
}

/**
 * Describes a topic. `*next` is the first move of the plan that is not of an earlier topic.
 * `is_listed` is false if the request is about another topic. The replicas of this one still count
 * towards the totals of the brokers, as do those of a topic that is hidden from the client.
 */
static int
describe_topic(struct api_request *r, const struct topic_image *topic, bool is_listed,
    const struct plan *plan, size_t *next)
{
    const struct rebalance_request *request = r->message;
    int rc = 0;
    for (int32_t i = 0; rc == 0 && i < topic->partition_count; i++) {
        const struct partition_info *p = &topic->partitions[i];
        const struct partition_change *move = *next < plan->count ? &plan->moves[*next] : NULL;
        bool is_planned = move && move->partition == i && uuid_equal(&move->topic_id, &topic->id);

        /* Show the planned moves together with those in progress. A cancellation shows only the
         * moves that it ends, each with the target that it gives up. Any other planned move has its
         * target in the field `isr`. */
        bool is_cancel = request->action == BUS_REBALANCE_CANCEL;
        bool moves = is_planned || (p->target.count > 0 && is_listed && !is_cancel);
        struct replica_assignment old = reassignment_origin(p);
        const struct replica_assignment *new = is_planned && !is_cancel ? &move->isr : &p->target;

        *next += is_planned;
        count_replicas(r, p, &old, moves ? new : NULL);
        if (moves && request_may_list(r, ACL_DESCRIBE, topic))
            rc = add_move(r, topic, i, &old, new);
    }
    return rc;
}

static int
describe(struct api_request *r, const struct topic_image *only, const struct plan *plan)
{
    const struct metadata_image *image = request_cluster(r);
    const struct rebalance_request *request = r->message;
    bool is_status = request->action == BUS_REBALANCE_STATUS;
    struct rebalance_response *out = r->response;
    out->moves =
        wire_array(&rebalance_response_move_schema, &r->arena, (size_t)image->partition_total);
    out->brokers = wire_array(&rebalance_response_broker_schema, &r->arena, image->node_count);
    int rc = out->moves && out->brokers ? 0 : err_no_memory();

    for (size_t i = 0; rc == 0 && i < image->node_count; i++) {
        const struct node_info *node = &image->nodes[i];
        const char *rack = arena_format(&r->arena, "%s", node->addresses.rack);
        bool is_full = node->fault == FAULT_DISK_FULL || node->fault == FAULT_SHM_FULL;
        out->brokers[out->brokers_count++] = (struct rebalance_response_broker){.node_id = node->id,
            .rack = rack,
            .is_fenced = node->is_fenced,
            .lacks_space = is_status ? is_full : plan->lacks_space >> i & 1};
        rc = rack ? 0 : err_no_memory();
    }

    for (size_t t = 0, next = 0; rc == 0 && t < image->topic_count; t++) {
        const struct topic_image *topic = image_topic_at(image, t);
        bool is_listed = !only || origin_shares_replicas(image, topic, only);
        rc = describe_topic(r, topic, is_listed, plan, &next);
    }
    return rc;
}

/* ---- the request ----------------------------------------------------------------------------- */

/** Makes the plan that the action calls for, and describes it in the response. */
static int
make_plan(struct api_request *r, struct rebalance *state)
{
    const struct rebalance_request *request = r->message;
    struct plan *plan = &state->plan;
    const struct metadata_image *image = request_cluster(r);
    const struct topic_image *only = request->topic ? request_find_topic(r, request->topic) : NULL;
    if (request->topic && (!only || !request_may_list(r, ACL_DESCRIBE, only)))
        return request_missing_topic(r, request->topic);

    if (request->action == BUS_REBALANCE_STATUS)
        return describe(r, only, plan);

    plan->moves = arena_array(&r->arena, (size_t)image->partition_total, sizeof *plan->moves);
    if (!plan->moves)
        return err_no_memory();
    int rc = 0;
    if (request->action == BUS_REBALANCE_CANCEL)
        plan_cancellation(image, only, plan);
    else
        rc = plan_moves(r, only, state);
    return rc < 0 ? rc : describe(r, only, plan);
}

/** Proposes the next part of the plan. The first call makes the plan, from an up-to-date image. */
static int
prepare(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct rebalance_request *request = r->message;
    struct rebalance *state = proposal_iter_context(r);
    (void)index;

    int rc = check_cluster_admin(r, "reassign partitions"); /* now with the current rights */
    if (rc == 0 && !state->plan.moves && request->action != BUS_REBALANCE_CANCEL)
        rc = proposal_iter_get_space(r, &state->space);
    if (rc == 0 && !state->plan.moves)
        rc = make_plan(r, state);
    if (rc != 0 || state->plan.count == 0)
        return rc != 0 ? rc : PROPOSAL_NONE;

    state->next = plan_record(&state->plan, state->next, record);
    return 0;
}

static int
finish(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    const struct rebalance *state = proposal_iter_context(r);
    (void)index;
    (void)delta;
    if (rc < 0 && rc != -BUS_ERR_UNKNOWN_TOPIC_ID) { /* a deleted topic needs no moves */
        fail(r, rc);
        return 0;
    }
    return state->next < state->plan.count ? PROPOSAL_AGAIN : 0;
}

/** Responds with a plan that is not started, once the brokers have reported their space. */
static int
await_space(struct api_request *r)
{
    struct rebalance *state = r->state;
    int rc = space_survey_run(&state->survey, r->api->deps.calls, &r->task);
    if (rc == PEER_CALL_PENDING) {
        r->deadline_ms = request_now_ms(r) + PEER_CALL_POLL_MS;
        return HANDLED_PARKED;
    }

    if (rc == 0) {
        state->space = space_survey_budget(state->survey);
        rc = make_plan(r, state);
    }
    return rc < 0 ? fail(r, rc) : HANDLED_DONE;
}

static void
end_survey(struct api_request *r)
{
    struct rebalance *state = r->state;
    space_survey_end(&state->survey);
}

int
handle_rebalance(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {.prepare = prepare, .finish = finish};
    const struct rebalance_request *request = r->message;
    struct rebalance *state = arena_alloc(&r->arena, sizeof *state);
    if (!state)
        return -BUS_ERR_NO_MEMORY;
    *state = (struct rebalance){0};

    if (request->action < BUS_REBALANCE_STATUS || request->action > BUS_REBALANCE_START_ALL)
        return fail(r, err_set(BUS_ERR_INVALID_REQUEST, "invalid action %d", request->action));

    /* Planning takes milliseconds in a large cluster, so it is not open to every user. */
    int rc = request->action == BUS_REBALANCE_STATUS
                 ? check_cluster_acl(r, ACL_DESCRIBE, "list partition reassignments", true)
                 : check_cluster_admin(r, "reassign partitions");

    /* Only the actions that change something need the controller. */
    if (rc == 0 && request->action >= BUS_REBALANCE_START &&
        request->action != BUS_REBALANCE_PLAN_ALL)
        return proposal_iter_run(
            r, &(struct proposal_iter){.ops = &ops, .count = 1, .context = state});

    if (rc == 0 && request->action != BUS_REBALANCE_STATUS) {
        r->state = state;
        r->wake = await_space;
        r->end = end_survey;
        return await_space(r);
    }

    if (rc == 0)
        rc = make_plan(r, state);
    return rc < 0 ? fail(r, rc) : HANDLED_DONE;
}
