/* SPDX-License-Identifier: Apache-2.0
 * The model "private-reply": a service whose callers have private reply topics, on any brokers. Its
 * servers use libbus's own filter, which reads the receipts as a user that the service lists. They
 * are killed at any step, often between a reply and the copy of its receipt. Brokers are killed
 * too. The rules are:
 *
 * - Finality: an answered request does not run again, unless a call has failed in its own check.
 * - Completeness: a request is skipped only if a reply to it was sent.
 */
#include "base/check.h"
#include "base/clock.h"
#include "base/trace.h"
#include "coordinator/state_log/state_log.h"
#include "record/builder.h"
#include "service/filter.h"
#include "service/registry.h"
#include "share/share.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/blocking_calls.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/operator/proposal.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define SERVICE "door"
#define SHARED SERVICE ".replies"

enum {
    SERVERS = 2,
    SERVER_UID = 1001,
    REQUESTS_MAX = 1000,
    STEPS_PER_SERVER_KILL = 100,
    STEPS_PER_BROKER_KILL = 300,
    RECOVERY_MS = 60000,
};

static const struct uuid service_id = {{100}};
static const char *const private_topics[] = {SHARED ".anna", SHARED ".bert"};

static struct request {
    bool has_sent_reply, is_answered, has_sent_receipt;
} requests[REQUESTS_MAX];

static struct server {
    char member_id[24];
    struct sim_connection session, producer;
    int32_t session_epoch;
    struct request_filter *filter;
    uint64_t lost_sessions;

    enum { SERVER_IDLE, SERVER_REPLYING, SERVER_COPYING, SERVER_ACCEPTING } state;
    int64_t offset; /* of its request, unless it is idle */
} servers[SERVERS];

static int sent;
static int proofs; /* requests that were skipped although no copy of their receipt was sent */

/* ---- records --------------------------------------------------------------------------------- */

static const char *
reply_topic_of(int64_t offset)
{
    return private_topics[offset % 2];
}

static struct builder_header
make_header(const char *key, const void *value, size_t bytes)
{
    return (struct builder_header){key, (int32_t)strlen(key), value, (int32_t)bytes};
}

/* Returns a request, which is valid until the next call. Its headers follow from its offset. */
static struct bus_record
make_request(int64_t offset)
{
    static uint8_t bytes[128];
    const char *topic = reply_topic_of(offset);
    const struct builder_header headers[] = {
        make_header("kafka_correlationId", &offset, sizeof offset),
        make_header("kafka_replyTopic", topic, strlen(topic))};

    const uint8_t *end =
        builder_put_headers(bytes, &(struct builder_record){.headers = headers, .header_count = 2});
    return (struct bus_record){.topic = SERVICE,
        .offset = offset,
        .timestamp_ms = clock_wall_ms(),
        .headers = bytes,
        .headers_size = (uint32_t)(end - bytes),
        .header_count = 2};
}

static void
send_batch(struct sim_connection *c, const char *topic, const void *batch, size_t bytes)
{
    struct produce_request_topic_partition partition = {.records = {batch, (int32_t)bytes}};
    struct produce_request_topic data = {
        .name = topic, .partition_data = &partition, .partition_data_count = 1};
    sim_send(c, API_PRODUCE, 9,
        &(struct produce_request){
            .acks = -1, .timeout_ms = 1000, .topic_data = &data, .topic_data_count = 1});
}

/* Sends a record with the receipt for the server's request, as a reply or as the copy. */
static void
send_receipt(struct server *s, const char *topic)
{
    const struct bus_record request = make_request(s->offset);
    struct envelope envelope;
    uint8_t receipt[RECEIPT_BYTES];
    envelope_from_record(&envelope, &request);
    receipt_encode(&(struct receipt){0, s->offset, receipt_tag(&envelope)}, receipt);

    const struct builder_header header = make_header("bus_receipt", receipt, sizeof receipt);
    const struct builder_record record = {
        .ts = clock_wall_ms(), .key_bytes = -1, .headers = &header, .header_count = 1};
    struct batch_builder builder;
    const void *batch;
    size_t bytes;
    MUST(builder_init(&builder, 1024, 1024) == 0 && builder_append(&builder, &record) == 0 &&
         builder_finish(&builder, &batch, &bytes) == 0);

    send_batch(&s->producer, topic, batch, bytes);
    builder_fini(&builder);
}

/* ---- servers --------------------------------------------------------------------------------- */

static void
end_session(struct server *s)
{
    sim_disconnect(&s->session);
    s->lost_sessions += s->session_epoch != SHARE_EPOCH_OPEN;
    s->session_epoch = SHARE_EPOCH_OPEN;
    if (s->state == SERVER_ACCEPTING)
        s->state = SERVER_IDLE;
}

static void
restart_server(struct server *s)
{
    static int processes;
    SIM_TRACE("%s ends in state %d", s->member_id, s->state);
    end_session(s);
    sim_disconnect(&s->producer);
    s->state = SERVER_IDLE;

    snprintf(s->member_id, sizeof s->member_id, "server-%d", ++processes);
    request_filter_free(&s->filter);
    MUST(request_filter_add(&s->filter, sim_reader_context(), SERVICE) == 0);
}

static void
check_request(struct server *s, int64_t offset, int deliveries)
{
    const struct request *r = &requests[offset];
    struct bus_record record = make_request(offset);
    record.private_bits = (uint32_t)deliveries;

    int64_t failures = sim_blocking_calls.failures;
    enum request_action action = request_filter_check(s->filter, &record, s->lost_sessions);
    SIM_TRACE("%s gets offset %" PRId64 ": action %d", s->member_id, offset, action);

    s->offset = offset;
    if (action == REQUEST_RUN) {
        SIM_MUST(!r->is_answered || sim_blocking_calls.failures > failures,
            "finality: the answered request at offset %" PRId64 " runs again", offset);
        s->state = SERVER_REPLYING;
    } else if (action == REQUEST_SKIP) {
        SIM_MUST(r->has_sent_reply, "completeness: offset %" PRId64 " is skipped", offset);
        proofs += !r->has_sent_receipt;
        s->state = SERVER_ACCEPTING;
    } else {
        end_session(s);
    }
}

static void
send_fetch(struct server *s)
{
    struct share_fetch_request_topic_partition_batch batch = {.first_offset = s->offset,
        .last_offset = s->offset,
        .acknowledge_types = &(int8_t){SHARE_ACK_ACCEPT},
        .acknowledge_types_count = 1};
    struct share_fetch_request_topic_partition partition = {.acknowledgement_batches = &batch,
        .acknowledgement_batches_count =
            s->state == SERVER_ACCEPTING && s->session_epoch != SHARE_EPOCH_OPEN};

    s->state = SERVER_IDLE;
    sim_send(&s->session, API_SHARE_FETCH, 2,
        &(struct share_fetch_request){.group_id = SERVICE,
            .member_id = s->member_id,
            .share_session_epoch = s->session_epoch++,
            .max_wait_ms = 100,
            .max_bytes = 1 << 20,
            .max_records = 1,
            .share_acquire_mode = SHARE_RECORD_LIMIT,
            .topics = &(struct share_fetch_request_topic){service_id, &partition, 1},
            .topics_count = 1,
            .no_wait = true,
            .start_at = SHARE_START_EARLIEST,
            .is_server = true});
}

static void
step_session(struct server *s)
{
    const struct share_fetch_response *response = sim_receive(&s->session);
    const struct share_fetch_response_topic_partition *p =
        response && response->responses_count > 0 ? response->responses->partitions : NULL;
    bool has_failed = response && response->error_code != 0;
    if (p)
        has_failed |= p->error_code != 0 || p->acknowledge_error_code != 0;

    if (has_failed || s->session.session.node == 0)
        end_session(s);
    else if (p && p->acquired_records_count > 0)
        check_request(s, p->acquired_records->first_offset, p->acquired_records->delivery_count);

    if (s->state != SERVER_REPLYING && sim_is_idle(&s->session) &&
        request_filter_prepare(s->filter) &&
        sim_connect(&s->session, sim_partition(SERVICE)->leader))
        send_fetch(s);
}

/* Sends the reply until it is delivered, and then the copy of its receipt, like a responder. */
static void
step_responder(struct server *s)
{
    struct request *r = &requests[s->offset];
    bool is_reply = s->state == SERVER_REPLYING;
    const char *topic = is_reply ? reply_topic_of(s->offset) : SHARED;

    const struct produce_response *response = sim_receive(&s->producer);
    if (response) {
        sim_disconnect(&s->producer);
        if (response->responses->partition_responses->error_code != 0)
            return;

        r->is_answered = true;
        s->state = is_reply ? SERVER_COPYING : SERVER_ACCEPTING;
        if (is_reply && !cluster.is_calm && random_chance(25))
            restart_server(s);
    } else if (sim_is_idle(&s->producer) &&
               sim_connect(&s->producer, sim_partition(topic)->leader)) {
        r->has_sent_reply = true;
        r->has_sent_receipt |= !is_reply;
        send_receipt(s, topic);
    }
}

/* ---- the run --------------------------------------------------------------------------------- */

/* Creates a topic on a random broker, unless it exists. Returns true if it does. */
static bool
ensure_topic(const char *name, uint8_t id, const char *readers)
{
    if (sim_partition(name))
        return true;

    struct sim_settings s = {
        {{"storage.type", "memory", SETTING_OP_SET}, {"access.read", readers, SETTING_OP_SET},
            {"access.write", "*", SETTING_OP_SET}},
        .count = 3};
    sim_settings_add(&s, "segment.bytes", 1 << 20);
    sim_settings_add(&s, "segment.preallocate.bytes", 1 << 16);
    sim_settings_add(&s, "retention.bytes", 16 << 20);

    int32_t node = random_node();
    sim_propose(node, &(struct metadata_record){.type = METADATA_TOPIC_CREATE,
                          .name = name,
                          .id = {{id}},
                          .topic.partition_count = 1,
                          .replicas = {{node}, 1},
                          .settings = s.changes,
                          .setting_count = s.count});
    return false;
}

static bool
ensure_topics(void)
{
    return ensure_topic(SHARED, 101, "*") && ensure_topic(SERVICE, service_id.b[0], "user:1001") &&
           ensure_topic(private_topics[0], 102, "user:1002") &&
           ensure_topic(private_topics[1], 103, "user:1003");
}

/* Keeps the group in existence. A leader does not check that its servers are the members. */
static void
join_group(void)
{
    static struct sim_connection c;
    const struct share_group_heartbeat_response *response = sim_receive(&c);
    if (response && c.key == API_SHARE_GROUP_HEARTBEAT && response->error_code != 0)
        sim_disconnect(&c);
    if (!sim_is_idle(&c) || !random_chance(10))
        return;

    if (cluster.size > 1 && !sim_partition(OFFSETS_TOPIC))
        sim_send(&c, API_FIND_COORDINATOR, 3, &(struct find_coordinator_request){.key = SERVICE});
    else
        sim_send(&c, API_SHARE_GROUP_HEARTBEAT, 1,
            &(struct share_group_heartbeat_request){.group_id = SERVICE,
                .member_id = "member",
                .subscribed_topic_names = (const char *[]){SERVICE},
                .subscribed_topic_names_count = 1});
}

static void
step_caller(void)
{
    static struct sim_connection c;
    static struct buf batch;
    sim_receive(&c);
    if (sent == REQUESTS_MAX || !random_chance(cluster.write_percent) || !sim_is_idle(&c) ||
        !sim_connect(&c, sim_partition(SERVICE)->leader))
        return;

    sim_build_batch(&batch, (struct sim_value){.sequence = sent++}, -1, 0);
    send_batch(&c, SERVICE, batch.data, batch.length);
}

/* A kill loses no shared memory, so an offset always names the same request. */
static void
step_brokers(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    cluster.sim->step++;
    sim_cluster_step_brokers();

    if (proofs > 0 && sim_may_strike() && random_below(STEPS_PER_BROKER_KILL) == 0) {
        int32_t node = random_node();
        SIM_TRACE("node %d is killed", node);
        sim_broker_crash(node, CRASH_KILL, random_between(1, 5000));
    }
}

static void
step(void)
{
    join_group();
    step_caller();
    for (struct server *s = servers; s < servers + SERVERS; s++) {
        if (!cluster.is_calm && random_below(STEPS_PER_SERVER_KILL) == 0)
            restart_server(s);
        else if (s->state == SERVER_REPLYING || s->state == SERVER_COPYING)
            step_responder(s);
        else
            step_session(s);
    }
    step_brokers();
}

static void
step_creation(void)
{
    sim_operator_step();
    step_brokers();
}

static const char *
creation_problem(void)
{
    const char *problem = sim_cluster_leader_problem();
    return problem || ensure_topics() ? problem : "a topic is missing";
}

static const char *
proof_problem(void)
{
    return proofs == 0 ? "no request is skipped for its private reply" : NULL;
}

static void
run_service(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    cluster.size = random_chance(30) ? 1 : 3;
    cluster.step_ms = 20 << random_below(2);
    cluster.session_ms = 300 + cluster.step_ms * random_between(10, 40);
    cluster.write_percent = 10U << random_below(3);
    cluster.is_calm = true;
    sim_cluster_init();
    sim_cluster_run_until_solved(step_creation, creation_problem, "no start", RECOVERY_MS);

    sim_blocking_calls = (struct sim_blocking_calls){.uid = SERVER_UID, .step = step_brokers};
    MUST(service_register(SERVICE));
    for (int i = 0; i < SERVERS; i++)
        restart_server(&servers[i]);

    cluster.is_calm = false;
    sim_cluster_run_until_solved(step, proof_problem, "no start", RECOVERY_MS);
    for (int64_t end = sim->step + sim->steps; sim->step < end && !sim->failed;)
        step();

    SIM_TRACE("%d of %d requests were skipped for their private replies", proofs, sent);
    cluster.is_calm = true;
    sim_cluster_run_until_solved(step_brokers, sim_cluster_leader_problem, "no end", RECOVERY_MS);
    if (!sim->failed)
        sim_brokers_close();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_service);
}

const struct sim_model sim_private_reply = {
    .name = "private-reply",
    .invariant = "a request with a private reply does not run again, wherever its server is killed",
    .steps = 1500,
    .seeds = 6,
    .run = run,
};
