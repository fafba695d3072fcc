/* SPDX-License-Identifier: Apache-2.0
 * The steps of a graceful stop.
 *
 * 1. Store the state of the share groups, and complete the moves of scheduled jobs that have begun,
 *    so that no job runs again.
 * 2. Give the workers time to learn that their acknowledgements are stored.
 * 3. In a cluster, hand the replicated partitions over to other brokers.
 * 4. Have the controller fence this broker.
 *
 * Each step runs the event loop, and a timer polls for its completion or its deadline.
 */
#include "graceful_stop.h"

#include "base/clock.h"
#include "base/trace.h"
#include "broker.h"
#include "mover/movers.h"
#include "protocol/share.h"
#include "replication/replication.h"
#include "runtime/loop.h"
#include "share/confirmation.h"
#include "share/share.h"

enum {
    POLL_MS = 1,
    STORE_TIMEOUT_MS = 2000,
    CONFIRM_TIMEOUT_MS = 4 * SHARE_QUERY_MS, /* enough for a worker's first two queries */
    HANDOVER_TIMEOUT_MS = 5000,
    LEAVE_TIMEOUT_MS = 2000,
};

struct stop {
    struct broker *broker;
    struct loop *loop;
    int64_t deadline_ms;
    bool is_leaving;
};

/** Returns false if too few voters are connected for any proposal to succeed. */
static bool
has_quorum(const struct controller *controller)
{
    struct quorum_status status;
    size_t voters = 0, connected = 0;
    controller_status(controller, &status);
    for (size_t i = 0; i < status.member_count; i++) {
        const struct quorum_member *member = &status.members[i];
        voters += member->is_voter;
        connected += member->is_voter &&
                     (member->is_connected || member->node == controller_node_id(controller));
    }
    return 2 * connected > voters;
}

/** Polls the handover, and then the fencing of this broker. */
static void
on_timer(void *context)
{
    struct stop *stop = context;
    struct controller *controller = stop->broker->controller;
    int64_t now_ms = clock_mono_ms();

    if (stop->is_leaving) {
        if (controller_has_left(controller) || now_ms >= stop->deadline_ms)
            loop_stop(stop->loop);
        return;
    }

    /* A handover is a metadata record, so waiting is pointless without a quorum. */
    if (!replication_is_handed_over(stop->broker->replication)) {
        if (now_ms < stop->deadline_ms && has_quorum(controller))
            return;
        trace(TRACE_WARNING, "stopping without having handed over all partitions, because %s",
            now_ms < stop->deadline_ms ? "there is no quorum" : "that takes too long");
    }

    stop->is_leaving = true;
    stop->deadline_ms = now_ms + LEAVE_TIMEOUT_MS;
    controller_leave(controller);
}

/** Begins or continues the first step. Returns true once it is complete. */
static bool
prepare_stop(struct broker *broker)
{
    bool is_done = share_leaders_prepare_stop(&broker->shares->leaders);
    is_done &= movers_prepare_stop(broker->movers);
    is_done &= share_appends_prepare_stop(&broker->shares->appends);
    return is_done;
}

static void
on_store_timer(void *context)
{
    struct stop *stop = context;
    if (!prepare_stop(stop->broker)) {
        if (clock_mono_ms() < stop->deadline_ms)
            return;
        trace(TRACE_WARNING, "stopping without having stored all share groups and moved jobs, "
                             "because that takes too long; their last jobs may run again");
    }
    loop_stop(stop->loop);
}

/* A worker that misses the confirmation loses nothing, so the deadline needs no warning. */
static void
on_confirm_timer(void *context)
{
    struct stop *stop = context;
    if (share_leaders_have_confirmed(&stop->broker->shares->leaders) ||
        clock_mono_ms() >= stop->deadline_ms)
        loop_stop(stop->loop);
}

/* Serves requests until `check` stops the loop, or another signal does. */
static void
run_step(struct broker *broker, struct loop *loop, void (*check)(void *stop), int64_t timeout_ms)
{
    struct stop stop = {
        .broker = broker, .loop = loop, .deadline_ms = clock_mono_ms() + timeout_ms};
    struct loop_timer *timer;
    if (loop_timer_new(loop, check, &stop, &timer) < 0)
        return;

    loop_timer_start(timer, POLL_MS, POLL_MS);
    loop_run(loop);
    loop_timer_free(&timer);
}

void
graceful_stop(struct broker *broker, struct loop *loop)
{
    if (!prepare_stop(broker))
        run_step(broker, loop, on_store_timer, STORE_TIMEOUT_MS);
    if (!share_leaders_have_confirmed(&broker->shares->leaders))
        run_step(broker, loop, on_confirm_timer, CONFIRM_TIMEOUT_MS);

    if (!broker->controller->transport || broker->controller->image.node_count <= 1)
        return;
    replication_hand_over(broker->replication);
    run_step(broker, loop, on_timer, HANDOVER_TIMEOUT_MS);
}
