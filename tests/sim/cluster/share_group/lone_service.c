/* SPDX-License-Identifier: Apache-2.0
 * The model "lone-service": a service in the memory of one host, with a caller and a server there.
 * The host is cut off and returns, while its server, its busd and the host itself restart, and the
 * other brokers crash. The rules are:
 *
 * - Availability: after each fault, calls are answered again, with or without a quorum.
 * - Finality: an accepted request is not delivered again. The exception is a restart of busd with a
 *   quorum before a Store. Receipts cover that; they are part of libbus, and have system tests.
 * - Confinement: a Kafka worker that arrives without a quorum gets no request.
 * - Return: with a quorum, the state is stored again.
 */
#include "base/check.h"
#include "base/trace.h"
#include "coordinator/state_log/state_log.h"
#include "protocol/retain.h"
#include "share/invariants.h"
#include "share/leader_state.h"
#include "share/share.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/machine/network.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/operator/proposal.h"

#include <inttypes.h>
#include <stdio.h>

#define SERVICE "arm"

enum { CALLS_PER_FAULT = 3, AVAILABLE_MS = 10000, RECOVERY_MS = 60000 };

struct worker {
    struct sim_connection connection;
    char member_id[32];
    int32_t session_epoch;
    int64_t offset; /* of the request that the fetch in flight accepts, or -1 */
};

static const struct share_key key = {SERVICE, {{100}}, 0};
static struct worker server, kafka_worker = {.connection.is_kafka_client = true};
static int32_t host; /* 0 until the service exists */
static bool is_cut_off;

/* Offsets in the log of the requests. */
static int64_t sent_end, accepted_end;
static int64_t final_end; /* no request below it may be delivered */
static int64_t awaited_end;

/* ---- the clients ----------------------------------------------------------------------------- */

/* Sends one request at a time, each after a renewal of its lease. */
static void
step_caller(void)
{
    static struct sim_connection c;
    static struct buf batch;
    const void *response = sim_receive(&c);
    if (response && c.key == API_PRODUCE) {
        const struct produce_response *produced = response;
        if (produced->responses->partition_responses->error_code == 0)
            sent_end = produced->responses->partition_responses->base_offset + 1;
    }
    if (!sim_is_idle(&c) || !sim_connect(&c, host))
        return;

    if (!response || c.key == API_PRODUCE || accepted_end < sent_end) {
        sim_send(&c, API_RETAIN_RECORDS, 0,
            &(struct retain_records_request){
                .topic = SERVICE, .lease_id = 1, .offset = accepted_end});
        return;
    }

    sim_build_batch(&batch, (struct sim_value){0}, -1, 0);
    struct produce_request_topic_partition partition = {
        .records = {batch.data, (int32_t)batch.length}};
    struct produce_request_topic data = {
        .name = SERVICE, .partition_data = &partition, .partition_data_count = 1};
    sim_send(&c, API_PRODUCE, 9,
        &(struct produce_request){
            .acks = -1, .timeout_ms = 1000, .topic_data = &data, .topic_data_count = 1});
}

static void
restart_worker(struct worker *w)
{
    static int processes;
    sim_disconnect(&w->connection);
    snprintf(w->member_id, sizeof w->member_id, "worker-%d", ++processes);
    w->session_epoch = SHARE_EPOCH_OPEN;
    w->offset = -1;
}

static void
read_response(struct worker *w, const struct share_fetch_response *response)
{
    if (response->error_code == 0 && response->responses_count == 0)
        return;
    const struct share_fetch_response_topic_partition *p =
        response->error_code == 0 ? response->responses->partitions : NULL;
    if (!p || p->error_code != 0 || p->acknowledge_error_code != 0) {
        restart_worker(w);
        return;
    }

    if (w->offset >= accepted_end)
        final_end = accepted_end = w->offset + 1;
    w->offset = p->acquired_records_count > 0 ? p->acquired_records->first_offset : -1;
    if (w->offset < 0)
        return;

    SIM_MUST(w == &server, "confinement: a Kafka worker gets offset %" PRId64, w->offset);
    SIM_MUST(w->offset >= final_end, "finality: offset %" PRId64 " is delivered again", w->offset);
}

static void
step_worker(struct worker *w)
{
    const struct share_fetch_response *response = sim_receive(&w->connection);
    if (response)
        read_response(w, response);
    if (w->connection.session.node == 0)
        restart_worker(w);
    if (!sim_is_idle(&w->connection) || !sim_connect(&w->connection, host))
        return;

    struct share_fetch_request_topic_partition_batch batch = {.first_offset = w->offset,
        .last_offset = w->offset,
        .acknowledge_types = &(int8_t){SHARE_ACK_ACCEPT},
        .acknowledge_types_count = 1};
    struct share_fetch_request_topic_partition partition = {
        .acknowledgement_batches = &batch, .acknowledgement_batches_count = w->offset >= 0};

    /* The Kafka worker also claims to be a server, which must not count over TCP. */
    sim_send(&w->connection, API_SHARE_FETCH, 2,
        &(struct share_fetch_request){.group_id = SERVICE,
            .member_id = w->member_id,
            .share_session_epoch = w->session_epoch++,
            .max_wait_ms = w->offset >= 0 ? 0 : 500,
            .max_bytes = 1 << 20,
            .max_records = 1,
            .share_acquire_mode = SHARE_RECORD_LIMIT,
            .topics = &(struct share_fetch_request_topic){key.topic_id, &partition, 1},
            .topics_count = 1,
            .no_wait = true,
            .start_at = SHARE_START_EARLIEST,
            .may_claim = true,
            .is_server = true});
}

static void
join_group(void)
{
    static struct sim_connection c;
    const struct share_group_heartbeat_response *response = sim_receive(&c);
    if (response && response->error_code != 0)
        sim_disconnect(&c);

    if (sim_is_idle(&c) && random_chance(20))
        sim_send(&c, API_SHARE_GROUP_HEARTBEAT, 1,
            &(struct share_group_heartbeat_request){.group_id = SERVICE,
                .member_id = "member",
                .subscribed_topic_names = (const char *[]){SERVICE},
                .subscribed_topic_names_count = 1});
}

/* ---- steps ----------------------------------------------------------------------------------- */

static const struct share_leader *
find_leader(void)
{
    return sim_broker(host) ? share_leaders_find(&sim_broker(host)->shares->leaders, &key) : NULL;
}

static void
step_brokers(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    cluster.sim->step++;
    sim_cluster_step_brokers();
}

static void
step(void)
{
    for (int32_t node = 1; is_cut_off && node <= cluster.size; node++) {
        if (node == host)
            continue;
        sim_network_block(host, node, sim_now() + 2 * cluster.step_ms);
        sim_network_block(node, host, sim_now() + 2 * cluster.step_ms);
    }
    step_brokers();

    step_caller();
    step_worker(&server);
    if (!is_cut_off)
        join_group();
    else if (find_leader() && share_leader_is_alone(find_leader()))
        step_worker(&kafka_worker);

    if (sim_broker(host))
        share_leaders_check_invariants(&sim_broker(host)->shares->leaders);
}

static const char *
call_problem(void)
{
    return accepted_end < awaited_end ? "a call has no answer" : NULL;
}

static void
await_calls(void)
{
    awaited_end = accepted_end + random_between(CALLS_PER_FAULT, 4 * CALLS_PER_FAULT);
    sim_cluster_run_until_solved(
        step, call_problem, "availability", is_cut_off ? AVAILABLE_MS : RECOVERY_MS);

    /* Let the next fault strike while a request waits or runs, but not while it is being accepted.
     */
    while (!cluster.sim->failed && server.offset < 0 && random_chance(75))
        step();
}

static const char *
store_problem(void)
{
    const struct share_leader *l = find_leader();
    return l && l->phase == LOADED && !l->lone.is_ahead ? NULL : "the state is not stored";
}

/* ---- the run --------------------------------------------------------------------------------- */

static void
restart_host(enum sim_crash crash)
{
    SIM_TRACE("fault: crash %d at the service's host", crash);
    sim_broker_crash(host, crash, random_between(1, 500));
    restart_worker(&server);

    if (crash == CRASH_POWER_LOSS)
        sent_end = accepted_end = 0;
    if (crash == CRASH_POWER_LOSS || !is_cut_off)
        final_end = 0;
}

/* Makes the host's token invalid, as the expiry or a reset of the group would. */
static void
replace_token(void)
{
    int32_t coordinator = sim_partition(OFFSETS_TOPIC)->leader;
    if (coordinator <= 0 || coordinator == host || !sim_broker_is_serving(coordinator))
        return;

    SIM_TRACE("fault: node %d replaces the token", coordinator);
    const struct call_request load = {.type = SHARE_CALL_LOAD,
        .as.share_load = {.group_id = SERVICE,
            .topic_id = key.topic_id,
            .leader_epoch = sim_partition(SERVICE)->leader_epoch,
            .user = "User:root"}};
    struct peer_calls *calls = &sim_broker_enter(coordinator)->calls;
    calls->serve(calls->context, (struct peer_caller){.id = -1, .type = load.type}, &load);
    sim_broker_leave();
}

static void
inject_fault(void)
{
    uint32_t kind = random_below(6);
    if (kind == 0) {
        SIM_TRACE("fault: the server restarts");
        restart_worker(&server);
    } else if (kind == 1) {
        SIM_TRACE("fault: another broker is killed");
        sim_broker_crash(host % cluster.size + 1, CRASH_KILL, random_between(1, 2000));
    } else if (kind <= 3) {
        restart_host(random_chance(70) ? CRASH_KILL : CRASH_POWER_LOSS);
    } else {
        if (is_cut_off && find_leader()->lone.is_ahead)
            replace_token();
        is_cut_off = !is_cut_off;
        SIM_TRACE("the host %s", is_cut_off ? "is cut off" : "returns");
        restart_worker(&kafka_worker);
        if (!is_cut_off && random_chance(70))
            sim_cluster_run_until_solved(step, store_problem, "return", RECOVERY_MS);
    }
}

static void
create_topic(const char *name, struct uuid id)
{
    struct sim_settings s = {{{"storage.type", "memory", SETTING_OP_SET}}, .count = 1};
    sim_settings_add(&s, "segment.bytes", 1 << 20);
    sim_settings_add(&s, "segment.preallocate.bytes", 1 << 16);
    sim_settings_add(&s, "retention.bytes", 16 << 20);
    sim_propose(host, &(struct metadata_record){.type = METADATA_TOPIC_CREATE,
                          .name = name,
                          .id = id,
                          .topic.partition_count = 1,
                          .replicas = {{host}, 1},
                          .settings = s.changes,
                          .setting_count = s.count});
}

static void
step_operator(void)
{
    sim_operator_step();
    step_brokers();
}

static void
step_creation(void)
{
    create_topic(SERVICE ".replies", (struct uuid){{101}});
    create_topic(SERVICE, key.topic_id);
    step_brokers();
}

static const char *
creation_problem(void)
{
    return sim_partition(SERVICE) && sim_partition(SERVICE ".replies") ? NULL
                                                                       : "a topic is missing";
}

static void
run_service(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    cluster.size = 3;
    cluster.step_ms = 20 << random_below(2);
    cluster.session_ms = 300 + cluster.step_ms * random_between(10, 40);
    cluster.is_calm = true;
    sim_cluster_init();
    sim_cluster_run_until_solved(
        step_operator, sim_cluster_leader_problem, "no start", RECOVERY_MS);

    /* The operator now stops, or it would move the service away from its clients. */
    host = sim_partition(sim_topic_name((int)random_below(TOPICS)))->leader;
    sim_cluster_run_until_solved(step_creation, creation_problem, "no start", RECOVERY_MS);
    await_calls();

    cluster.is_calm = false;
    while (sim->step < sim->steps && !sim->failed) {
        inject_fault();
        await_calls();
    }

    is_cut_off = false;
    restart_worker(&kafka_worker);
    sim_cluster_run_until_solved(step, store_problem, "return", RECOVERY_MS);
    await_calls();
    if (!sim->failed)
        sim_brokers_close();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_service);
}

const struct sim_model sim_lone_service = {
    .name = "lone-service",
    .invariant =
        "a service of one host answers without a quorum, and repeats nothing on its return",
    .steps = 2000,
    .seeds = 8,
    .run = run,
};
