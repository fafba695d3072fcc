/* SPDX-License-Identifier: Apache-2.0
 * Wraps peer_call_start() and share_epochs_truncate().
 */
#include "sim/cluster/share_group/calls.h"

#include "base/check.h"
#include "coordinator/state_log/state_log.h"
#include "share/epochs.h"
#include "share/share.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/share_group/queue.h"
#include "sim/cluster/share_group/schedule.h"
#include "storage/log/log_internal.h"

#include <inttypes.h>
#include <string.h>

__typeof__(peer_call_start) __real_peer_call_start, __wrap_peer_call_start;
__typeof__(share_epochs_truncate) __real_share_epochs_truncate, __wrap_share_epochs_truncate;

enum { COPY_PERCENT = 10, STEPS_PER_STRIKE_MIN = 100 };

static struct observed_queue {
    struct {
        bool has_loaded, has_stored; /* in this step; the Store follows the Load */
        int32_t leader_epoch;
    } nodes[NODES];
    struct call_request copy; /* of an earlier Load or Store; its type is 0 if there is none */
    struct buf state;
} observed[SHARE_GROUPS][JOB_TOPICS];

static uint32_t strike_percent, steps_per_copy;
static int32_t victim; /* 0 if there is none */
static int64_t strike_step;
static bool has_queues; /* other models have share groups without a plan */

void
calls_init(void)
{
    has_queues = true;
    strike_percent = random_chance(40) ? 0 : 2U << random_below(3);
    steps_per_copy = random_chance(50) ? 0 : 100U << random_below(3);
}

void
calls_threaten(int32_t node)
{
    if (victim != 0 || cluster.spares_brokers ||
        cluster.sim->step < strike_step + STEPS_PER_STRIKE_MIN || !random_chance(strike_percent))
        return;

    victim = node;
    strike_step = cluster.sim->step + random_below(4);
}

static void
observe_load(struct share_load_call call)
{
    int32_t node = sim_host_current()->node;
    int group = share_plan_find(call.group_id);
    struct observed_queue *q = &observed[group][share_topic_index(&call.topic_id)];
    q->nodes[node].has_loaded = true;
    q->nodes[node].has_stored = false;
    q->nodes[node].leader_epoch = call.leader_epoch;
    if (sim_host_current()->is_dying || !random_chance(COPY_PERCENT))
        return;

    call.group_id = share_plans[group].id;
    call.user = "User:root";
    q->copy = (struct call_request){.type = SHARE_CALL_LOAD, .as.share_load = call};
}

static void
observe_store(struct share_store_call call)
{
    int32_t node = sim_host_current()->node;
    int group = share_plan_find(call.group_id);
    struct observed_queue *q = &observed[group][share_topic_index(&call.topic_id)];
    q->nodes[node].has_stored = true;
    if (sim_host_current()->is_dying || !random_chance(COPY_PERCENT))
        return;

    buf_clear(&q->state);
    buf_put(&q->state, call.layer.data, (size_t)call.layer.len);
    call.layer.data = q->state.data;
    call.group_id = share_plans[group].id;
    call.user = "User:root";
    q->copy = (struct call_request){.type = SHARE_CALL_STORE, .as.share_store = call};
}

int
__wrap_peer_call_start(struct peer_calls *calls, struct peer_call *call, int32_t node,
    const struct call_request *request, struct task *task)
{
    if (request->type == SHARE_CALL_APPEND && request->as.share_append.has_jobs)
        schedule_check_move(request->as.share_append.batch);

    int rc = __real_peer_call_start(calls, call, node, request, task);
    if (!has_queues)
        return rc;

    if (rc == 0 && request->type == SHARE_CALL_APPEND)
        calls_threaten(node);
    if (rc == 0 && request->type == SHARE_CALL_LOAD)
        observe_load(request->as.share_load);
    if (rc == 0 && request->type == SHARE_CALL_STORE)
        observe_store(request->as.share_store);
    return rc;
}

int
__wrap_share_epochs_truncate(
    struct share_partition *p, int32_t epoch, struct log *log, int64_t start_offset)
{
    struct uuid id;
    memcpy(&id, log->options.topic_id, sizeof id);
    int rc = __real_share_epochs_truncate(p, epoch, log, start_offset);
    if (has_queues && rc == SHARE_EPOCHS_NONE_COMMON)
        queue_lose_epochs(share_topic_index(&id));
    return rc;
}

void
calls_report(void)
{
    for (int i = 0; i < SHARE_GROUPS * JOB_TOPICS; i++)
        for (int32_t node = 1; node <= cluster.size; node++) {
            int group = i / JOB_TOPICS, topic = i % JOB_TOPICS;
            struct observed_queue *q = &observed[group][topic];
            if (q->nodes[node].has_loaded)
                queue_load(group, topic, node, q->nodes[node].leader_epoch);
            if (q->nodes[node].has_stored)
                queue_store(group, topic, node);
            q->nodes[node].has_loaded = q->nodes[node].has_stored = false;
        }
}

/** A Store that takes effect late does harm only if the leader fails before its next one. */
static void
repeat_call(struct observed_queue *q, int topic)
{
    int32_t coordinator = sim_partition(OFFSETS_TOPIC)->leader;
    if (coordinator <= 0 || !sim_broker_is_serving(coordinator))
        return;

    const union call_arguments *copy = &q->copy.as;
    if (q->copy.type == SHARE_CALL_LOAD)
        SIM_TRACE("fault: node %d gets a late copy of a Load of %s/%s", coordinator,
            copy->share_load.group_id, sim_topic_name(topic));
    else
        SIM_TRACE("fault: node %d gets a late copy of Store %" PRId64 " of %s/%s", coordinator,
            copy->share_store.serial, copy->share_store.group_id, sim_topic_name(topic));

    struct peer_calls *calls = &sim_broker_enter(coordinator)->calls;
    calls->serve(calls->context, (struct peer_caller){.id = -1, .type = q->copy.type}, &q->copy);
    sim_broker_leave();

    int32_t leader = sim_partition(sim_topic_name(topic))->leader;
    if (leader > 0 && leader != coordinator && random_chance(30))
        sim_broker_crash(leader, CRASH_KILL, 1);
}

void
calls_inject_faults(void)
{
    if (!sim_may_strike())
        return;
    if (victim != 0 && cluster.sim->step >= strike_step) {
        enum sim_crash crash = random_chance(70) ? CRASH_POWER_LOSS : CRASH_KILL;
        SIM_TRACE("fault: crash %d at node %d, after a call or a response", crash, victim);
        sim_broker_crash(victim, crash, random_between(1, cluster.session_ms));
        victim = 0;
    }

    int topic = (int)random_below(JOB_TOPICS);
    struct observed_queue *q = &observed[random_below(SHARE_GROUPS)][topic];
    if (steps_per_copy > 0 && q->copy.type != 0 && random_below(steps_per_copy) == 0)
        repeat_call(q, topic);
}
