/* SPDX-License-Identifier: Apache-2.0
 * Probes the brokers that a response is about to name.
 *
 * A probe is repeated until it succeeds, or until the limit that wait_limit_ms() derives from its
 * last result. See "Kafka clients in a fail-over" in docs/design/requests.md.
 */
#include "api/request/leader_wait.h"

#include "base/err.h"
#include "base/list.h"
#include "controller/controller.h"
#include "coordinator/state_log/state_log.h"
#include "replication/replication.h"

enum {
    /* Later requests of the connection wait too. So the long limit applies only if a fail-over is
     * known to be in progress, and not to a broker that may stay slow or without a quorum. */
    FAIL_OVER_WAIT_MS = 1000,
    PROBE_WAIT_MS = 100,
    PROBE_INTERVAL_MS = 10,
    PROBES_MAX = CLUSTER_NODES_MAX, /* a request does not wait for further coordinators */
    NO_PARTITION = -1,
};

struct probe {
    struct probe *next;
    int32_t node;
    int32_t partition; /* of __consumer_offsets, or NO_PARTITION */
    bool is_needed;    /* the response names the broker, which has not confirmed yet */
    int rc;            /* of the last call that has ended, or PEER_CALL_PENDING */
    int64_t retry_ms;
    struct peer_call call;
};

struct leader_wait {
    struct api_request *request;
    leader_wait_collect *collect;
    request_handler *next;
    struct probe *probes; /* list, in the request's arena */
    int64_t start_ms;
    int64_t index; /* of the image that `collect` has seen */
    bool awaits_change;
    bool has_seen_fail_over;
};

bool
leader_wait_is_failing_over(const struct api_request *r, int32_t node)
{
    int64_t closed_ms = replication_closed_ms(r->api->deps.replication, node);
    return closed_ms > 0 && request_now_ms(r) - closed_ms < FAIL_OVER_WAIT_MS;
}

static void
add_probe(struct leader_wait *wait, int32_t node, int32_t partition)
{
    struct api_request *r = wait->request;
    const struct metadata_image *image = request_cluster(r);

    /* A session without a listener is libbus, which follows the broker page instead. A single
     * broker has no fail-over. */
    if (!r->session->listener || image->node_count == 1)
        return;

    /* Find or create the probe. The wait is only an optimization, so do without one if there are
     * too many, or if memory is short. */
    int count = 0;
    struct probe *probe = wait->probes;
    for (; probe && (probe->node != node || probe->partition != partition); probe = probe->next)
        count++;
    if (!probe && count < PROBES_MAX && (probe = arena_alloc(&r->arena, sizeof *probe))) {
        *probe = (struct probe){.node = node, .partition = partition, .rc = PEER_CALL_PENDING};
        LL_PREPEND(wait->probes, probe);
    }
    if (probe)
        probe->is_needed = true;
}

void
leader_wait_add_leader(struct leader_wait *wait, int32_t node)
{
    const struct api_request *r = wait->request;
    if (node < 0)
        return;

    /* An established client may be querying because it has seen a disconnect that this broker has
     * not. A client that is just starting has seen none, so it needs a probe only during a known
     * fail-over. */
    if (r->session->is_established || wait->has_seen_fail_over ||
        leader_wait_is_failing_over(r, node))
        add_probe(wait, node, NO_PARTITION);
}

void
leader_wait_add_coordinator(struct leader_wait *wait, int32_t node, int32_t partition)
{
    add_probe(wait, node, partition);
}

void
leader_wait_add_change(struct leader_wait *wait)
{
    wait->awaits_change = true;
}

/** Starts, checks or repeats the call of a probe. */
static void
advance_probe(struct leader_wait *wait, struct probe *probe)
{
    struct api_request *r = wait->request;
    int rc = 0;
    if (!probe->call.calls) {
        if (request_now_ms(r) < probe->retry_ms)
            return;
        const struct call_request request = {.type = BROKER_CALL_PROBE,
            .as.broker_probe = {
                .metadata_index = wait->index, .state_log_partition = probe->partition}};
        rc = peer_call_start(r->api->deps.calls, &probe->call, probe->node, &request, &r->task);
    }

    if (rc == 0 && (rc = peer_call_check(&probe->call, probe->node)) == PEER_CALL_PENDING)
        return;

    peer_call_end(&probe->call);
    probe->rc = rc;
    probe->is_needed = rc < 0;
    probe->retry_ms = request_now_ms(r) + PROBE_INTERVAL_MS;
}

/** Returns true if the broker of a probe has just failed, or is stopping. */
static bool
is_being_replaced(const struct leader_wait *wait, const struct probe *probe)
{
    return probe->rc == -BUS_ERR_NOT_LEADER_OR_FOLLOWER ||
           leader_wait_is_failing_over(wait->request, probe->node);
}

/** Returns for how many milliseconds from its start a request waits for an unconfirmed broker. */
static int64_t
wait_limit_ms(const struct leader_wait *wait, const struct probe *probe)
{
    if (is_being_replaced(wait, probe))
        return FAIL_OVER_WAIT_MS;
    switch (probe->rc) {
    case PEER_CALL_PENDING:
    case -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS:
        if (probe->partition != NO_PARTITION || wait->has_seen_fail_over)
            return FAIL_OVER_WAIT_MS;
        return PROBE_WAIT_MS;
    case -BUS_ERR_NOT_COORDINATOR:
        return PROBE_WAIT_MS;
    default: /* for example, the link has been down for some time */
        return 0;
    }
}

static void
end_probes(struct api_request *r)
{
    struct leader_wait *wait = r->state;
    for (struct probe *probe = wait->probes; probe; probe = probe->next) {
        peer_call_end(&probe->call);
        probe->is_needed = false;
        probe->rc = PEER_CALL_PENDING;
        probe->retry_ms = 0;
    }
}

static int
poll_wait(struct api_request *r)
{
    struct leader_wait *wait = r->state;
    struct controller *controller = r->api->deps.controller;

    /* After a change of the image, the response may name other brokers, and earlier confirmations
     * no longer count. */
    if (wait->index != controller->applied_index) {
        end_probes(r);
        wait->index = controller->applied_index;
        wait->awaits_change = false;
        wait->collect(r, wait);
    }

    int64_t waited_ms = request_now_ms(r) - wait->start_ms;
    bool must_wait = wait->awaits_change && waited_ms < FAIL_OVER_WAIT_MS;
    for (struct probe *probe = wait->probes; probe; probe = probe->next) {
        if (!probe->is_needed)
            continue;
        advance_probe(wait, probe);
        wait->has_seen_fail_over |= is_being_replaced(wait, probe);
        must_wait |= probe->is_needed && waited_ms < wait_limit_ms(wait, probe);
    }

    if (must_wait) {
        r->deadline_ms = wait->probes ? request_now_ms(r) + PROBE_INTERVAL_MS
                                      : wait->start_ms + FAIL_OVER_WAIT_MS;
        request_wait(r, &controller->apply_waiters);
        return HANDLED_PARKED;
    }

    /* Leave the request as a handler expects to find it. */
    end_probes(r);
    wait_list_remove(&r->waiter);
    r->state = NULL;
    r->end = NULL;
    r->deadline_ms = -1;
    return wait->next ? wait->next(r) : HANDLED_DONE;
}

int
leader_wait_run(struct api_request *r, leader_wait_collect *collect, request_handler *next)
{
    struct leader_wait *wait = arena_alloc(&r->arena, sizeof *wait);
    if (!wait)
        return -BUS_ERR_NO_MEMORY;

    *wait = (struct leader_wait){
        .request = r, .collect = collect, .next = next, .start_ms = request_now_ms(r), .index = -1};
    r->state = wait;
    r->wake = poll_wait;
    r->end = end_probes;
    return poll_wait(r);
}

/** Returns 0, or an error from which wait_limit_ms() derives how long to wait. */
static int
check_ready(const struct api_deps *deps, const struct broker_probe_call *request)
{
    if (replication_is_stopping(deps->replication))
        return err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "the broker is stopping");
    if (deps->controller->applied_index != request->metadata_index)
        return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS, "the metadata is changing");
    if (request->state_log_partition != NO_PARTITION)
        return state_log_partition_ready(deps->state_log, request->state_log_partition);
    if (clock_source_mono_ms(deps->clock) >= controller_lease_ms(deps->controller))
        return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE, "the broker has no lease");
    return 0;
}

void
leader_wait_serve(
    struct api *api, struct peer_caller caller, const struct broker_probe_call *request)
{
    peer_call_respond(api->deps.calls, caller, check_ready(&api->deps, request), NULL);
}
