/* SPDX-License-Identifier: Apache-2.0
 * The model "take-page": a service in the memory of one broker. Some servers use the take page, and
 * the others fetch. Servers are stopped and killed, also within a take. Brokers are killed,
 * restarted and stalled, and the requests move between them. The rules are:
 *
 * - Exclusivity: within one load, a request has one holder.
 * - Finality: within one load, a request that was accepted in the page is not delivered again.
 * - Expiry: no server takes a request from an old page after a later load has delivered it.
 * - Completeness: in the end, each request is answered, and the leader has none left. The caller
 *   has no lease, so a load without a quorum may skip what was sent before that broker's start.
 *
 * Across loads, receipts prevent repeats. The model "private-reply" checks those.
 */
#include "shm/take_page.h"
#include "base/check.h"
#include "base/trace.h"
#include "coordinator/state_log/state_log.h"
#include "share/invariants.h"
#include "share/leader_state.h"
#include "share/share.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/operator/operator.h"
#include "sim/cluster/operator/proposal.h"
#include "sim/cluster/operator/topics.h"

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#define SERVICE "echo"

enum {
    SERVERS = 4, /* the first one always fetches */
    HANDLERS = 3,
    REQUESTS_MAX = 10000,
    DELIVERIES_MAX = 5, /* the default of a group */
    STEPS_PER_SERVER_FAULT = 200,
    STEPS_PER_BROKER_FAULT = 400,
    RECOVERY_MS = 60000,
};

static const struct share_key key = {SERVICE, {{100}}, 0};

/** What the servers have seen of a request. A load is named by its token, or 0 if it is unknown. */
static struct request {
    int64_t load, delivered_ms; /* of its last delivery */
    const struct server *holder;
    bool is_accepted_in_page; /* in that load */
    bool is_answered;
} requests[REQUESTS_MAX];

static struct server {
    char member_id[24];
    struct sim_connection connection;
    int32_t session_epoch;
    int64_t load_at_send;
    bool must_return; /* it has lost a session, so a new load may be waiting for it */
    int64_t paused_until_ms;

    struct take_page *page; /* or NULL */
    unsigned row;
    int64_t page_load, page_ms;

    struct handler {
        enum { HANDLER_IDLE, HANDLER_RUNNING, HANDLER_DONE } state;
        int64_t offset;
    } handlers[2 * HANDLERS]; /* for the page, where the index is the seat; then for fetches */
} servers[SERVERS];

static int64_t end_offset; /* of the acknowledged requests */
static int64_t takes;
static int sent;

static const struct share_leader *
find_loaded(int32_t node)
{
    const struct broker *broker = node > 0 ? sim_broker(node) : NULL;
    const struct share_leader *l =
        broker ? share_leaders_find(&broker->shares->leaders, &key) : NULL;
    return l && l->phase == LOADED ? l : NULL;
}

static int64_t
current_load(const struct server *s)
{
    const struct share_leader *l = find_loaded(s->connection.session.node);
    return l ? l->token : 0;
}

/* ---- handlers -------------------------------------------------------------------------------- */

static void
start_handler(struct server *s, struct handler *handler, int64_t offset, int64_t load)
{
    struct request *r = &requests[offset];
    bool is_same_load = load != 0 && load == r->load;
    SIM_TRACE("%s gets offset %" PRId64, s->member_id, offset);
    SIM_MUST(
        !is_same_load || !r->holder, "exclusivity: offset %" PRId64 " has two holders", offset);
    SIM_MUST(!is_same_load || !r->is_accepted_in_page,
        "finality: offset %" PRId64 " is delivered after its acceptance", offset);

    *r = (struct request){load, sim_now(), s, .is_answered = r->is_answered};
    *handler = (struct handler){HANDLER_RUNNING, offset};
}

static void
end_handler(const struct server *s, struct handler *handler)
{
    if (handler->state != HANDLER_IDLE && requests[handler->offset].holder == s)
        requests[handler->offset].holder = NULL;
    handler->state = HANDLER_IDLE;
}

static void
answer(struct server *s, unsigned index)
{
    struct handler *handler = &s->handlers[index];
    struct request *r = &requests[handler->offset];
    r->is_answered = true;
    handler->state = HANDLER_DONE;

    if (s->page && take_page_free_seat(s->page, s->row * TAKE_ROW_SEATS + index, handler->offset)) {
        r->is_accepted_in_page |= r->load == s->page_load;
        end_handler(s, handler);
    } else {
        sim_end_wait(&s->connection);
    }
}

/* ---- the page -------------------------------------------------------------------------------- */

static void
drop_page(struct server *s)
{
    if (s->page)
        take_page_unmap(s->page);
    s->page = NULL;
}

static void
end_session(struct server *s)
{
    drop_page(s);
    for (int i = 0; i < 2 * HANDLERS; i++)
        end_handler(s, &s->handlers[i]);
    sim_disconnect(&s->connection);
    s->must_return |= s->session_epoch != SHARE_EPOCH_OPEN;
    s->session_epoch = SHARE_EPOCH_OPEN;
}

static void
restart_server(struct server *s)
{
    static int processes;
    end_session(s);
    snprintf(s->member_id, sizeof s->member_id, "server-%d", ++processes);
    s->must_return = false;
}

static void
disturb_server(struct server *s)
{
    bool is_killed = random_chance(50);
    SIM_TRACE("%s is %s", s->member_id, is_killed ? "killed" : "stopped");
    if (is_killed)
        restart_server(s);
    else
        s->paused_until_ms = sim_now() + random_between(1, 2 * SHARE_GRACE_MS);
}

static void
take(struct server *s, unsigned index)
{
    uint64_t cursor = take_page_cursor(s->page);
    int64_t offset = take_cursor_offset(cursor);
    unsigned seat = s->row * TAKE_ROW_SEATS + index;
    if ((cursor & TAKE_CLOSED) || offset >= end_offset || sim_now() >= s->page->expires_ms)
        return;

    const struct request *r = &requests[offset];
    SIM_MUST(r->load == 0 || r->load == s->page_load || r->delivered_ms <= s->page_ms,
        "expiry: offset %" PRId64 " is taken from the page of an earlier load", offset);
    MUST(take_page_take(s->page, cursor, seat));
    start_handler(s, &s->handlers[index], offset, s->page_load);
    takes++;

    /* Turn the seat back from won to wanted, as if the fault had struck before the last step. */
    if (!cluster.is_calm && random_chance(3)) {
        s->page->seats[seat]--;
        disturb_server(s);
    }
}

/* ---- the session ----------------------------------------------------------------------------- */

static struct handler *
find_handler(struct server *s, int first, unsigned state)
{
    for (int i = first; i < 2 * HANDLERS; i++)
        if (s->handlers[i].state == state)
            return &s->handlers[i];
    return NULL;
}

static void
send_fetch(struct server *s)
{
    /* Accept the oldest request first, or the lock of one could expire in a busy server. */
    struct handler *done = find_handler(s, 0, HANDLER_DONE);
    for (struct handler *h = done; h && h < s->handlers + 2 * HANDLERS; h++)
        if (h->state == HANDLER_DONE && h->offset < done->offset)
            done = h;

    struct share_fetch_request_topic_partition_batch batch = {
        .acknowledge_types = &(int8_t){SHARE_ACK_ACCEPT}, .acknowledge_types_count = 1};
    if (done) {
        batch.first_offset = batch.last_offset = done->offset;
        end_handler(s, done);
    }

    struct share_fetch_request_topic_partition partition = {.acknowledgement_batches = &batch,
        .acknowledgement_batches_count = done != NULL,
        .is_returning = s->must_return,
        .has_page = s->page != NULL};
    const struct share_fetch_request request = {.group_id = SERVICE,
        .member_id = s->member_id,
        .share_session_epoch = s->session_epoch++,
        .max_wait_ms = find_handler(s, 0, HANDLER_DONE) ? 0 : 1000,
        .max_bytes = 1 << 20,
        .max_records = find_handler(s, HANDLERS, HANDLER_IDLE) != NULL,
        .share_acquire_mode = SHARE_RECORD_LIMIT,
        .topics = &(struct share_fetch_request_topic){key.topic_id, &partition, 1},
        .topics_count = 1,
        .no_wait = true,
        .start_at = SHARE_START_EARLIEST,
        .in_place = true,
        .may_claim = true,
        .is_server = true,
        .may_take = s != servers};

    s->load_at_send = current_load(s);
    sim_send(&s->connection, API_SHARE_FETCH, 2, &request);
    sim_deliver(&s->connection);
}

static void
read_response(struct server *s, const struct share_fetch_response *response)
{
    MUST(response->error_code == 0 && response->responses_count == 1);
    const struct share_fetch_response_topic_partition *p = response->responses->partitions;
    if (p->error_code != 0 || p->acknowledge_error_code != 0) {
        end_session(s);
        return;
    }

    int64_t load = current_load(s) == s->load_at_send ? s->load_at_send : 0;
    s->must_return = false;
    if (p->take_row != 0)
        drop_page(s);
    if (p->take_row > 0) {
        int fd = sim_take_fd(&s->connection, 0);
        MUST(take_page_map(fd, &s->page) == 0);
        close(fd);
        s->row = (unsigned)p->take_row;
        s->page_load = load;
        s->page_ms = sim_now();
    }

    if (p->acquired_records_count > 0) {
        int64_t offset = p->acquired_records->first_offset;
        start_handler(s, find_handler(s, HANDLERS, HANDLER_IDLE), offset, load);
        /* If this delivery fails too, the leader is right to drop the request. */
        requests[offset].is_answered |= p->acquired_records->delivery_count >= DELIVERIES_MAX - 1;
    }
}

static void
step_server(struct server *s, int32_t leader)
{
    /* The page comes first: a server that continues has yet to notice the end of its session. */
    for (unsigned i = 0; i < 2 * HANDLERS && sim_now() >= s->paused_until_ms; i++) {
        if (s->handlers[i].state == HANDLER_RUNNING && random_chance(30))
            answer(s, i);
        else if (s->handlers[i].state == HANDLER_IDLE && i < HANDLERS && s->page)
            take(s, i);
    }
    if (sim_now() < s->paused_until_ms)
        return;

    const struct share_fetch_response *response = sim_receive(&s->connection);
    if (response)
        read_response(s, response);
    if (s->connection.session.node == 0)
        end_session(s);

    /* The server that fetches is slow, or it would leave no request to the others. */
    bool may_send = sim_is_idle(&s->connection) && (s != servers || random_chance(10));
    if (!cluster.is_calm && random_below(STEPS_PER_SERVER_FAULT) == 0)
        disturb_server(s);
    else if (may_send && sim_connect(&s->connection, leader))
        send_fetch(s);
}

/* ---- the run --------------------------------------------------------------------------------- */

static void
create_topic(const char *name, struct uuid id)
{
    struct sim_settings s = {{{"storage.type", "memory", SETTING_OP_SET}}, .count = 1};
    sim_settings_add(&s, "segment.bytes", 1 << 20);
    sim_settings_add(&s, "segment.preallocate.bytes", 1 << 16);
    sim_settings_add(&s, "retention.bytes", 16 << 20);
    sim_propose(random_node(), &(struct metadata_record){.type = METADATA_TOPIC_CREATE,
                                   .name = name,
                                   .id = id,
                                   .topic.partition_count = 1,
                                   .factor = 1,
                                   .settings = s.changes,
                                   .setting_count = s.count});
}

/** Keeps the group in existence. A leader does not check that its servers are the members. */
static void
join_group(void)
{
    static struct sim_connection c;
    const struct share_group_heartbeat_response *response = sim_receive(&c);
    if (response && c.key == API_SHARE_GROUP_HEARTBEAT && response->error_code != 0)
        sim_disconnect(&c);
    if (!sim_is_idle(&c) || !random_chance(10))
        return;

    /* In a cluster, FindCoordinator creates that topic, and on a single broker the first Store. */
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
step_caller(int32_t leader)
{
    static struct sim_connection c;
    static struct buf batch;
    const struct produce_response *response = sim_receive(&c);
    if (response && response->responses->partition_responses->error_code == 0)
        end_offset = response->responses->partition_responses->base_offset + 1;
    else if (response)
        sim_disconnect(&c);

    if (cluster.is_calm || sent == REQUESTS_MAX || !random_chance(cluster.write_percent) ||
        !sim_is_idle(&c) || !sim_connect(&c, leader))
        return;

    sim_build_batch(&batch, (struct sim_value){.sequence = sent++}, -1, 0);
    struct produce_request_topic_partition partition = {
        .records = {batch.data, (int32_t)batch.length}};
    struct produce_request_topic data = {
        .name = SERVICE, .partition_data = &partition, .partition_data_count = 1};
    sim_send(&c, API_PRODUCE, 9,
        &(struct produce_request){
            .acks = -1, .timeout_ms = 1000, .topic_data = &data, .topic_data_count = 1});
}

/* A simulated busd frees its memory when it is killed, and so closes its page. A real one cannot.
 */
static void
kill_broker(int32_t node, int64_t down_ms)
{
    uint64_t cursors[SERVERS];
    for (int i = 0; i < SERVERS; i++)
        cursors[i] = servers[i].page ? take_page_cursor(servers[i].page) : 0;

    sim_broker_crash(node, CRASH_KILL, down_ms);
    for (int i = 0; i < SERVERS; i++)
        if (servers[i].page)
            servers[i].page->cursor = cursors[i];
}

/* None of these faults loses shared memory, so an offset always names the same request. */
static void
disturb_broker(int32_t node)
{
    static const char *const names[] = {"killed", "restarted", "stalled", "to get the requests"};
    int64_t duration_ms = random_between(1, 2000);
    uint32_t kind = random_below(4);
    SIM_TRACE("node %d is %s", node, names[kind]);

    /* Random stops would rarely keep a server with an old page past the next grace period. */
    if (random_chance(50))
        servers[SERVERS - 1].paused_until_ms = sim_now() + duration_ms + 2 * SHARE_GRACE_MS;

    if (kind == 0)
        kill_broker(node, duration_ms);
    else if (kind == 1)
        sim_broker_terminate(node, duration_ms);
    else if (kind == 2)
        sim_broker_stall(node, sim_now() + duration_ms);
    else
        sim_topics_resize(node, image_find_topic(sim_metadata(), SERVICE), 1, node);
}

static void
excuse_skipped(int32_t node)
{
    static int sent_at_start[NODES];
    if (!sim_broker(node))
        sent_at_start[node] = sent;

    const struct share_leader *l = find_loaded(node);
    for (int offset = 0; l && offset < l->lone.skipped_end && offset < sent_at_start[node];
        offset++)
        requests[offset].is_answered = true;
}

static void
step(void)
{
    cluster.sim->now_ms += random_between(1, cluster.step_ms);
    cluster.sim->step++;
    sim_operator_step();
    sim_cluster_step_brokers();
    if (!sim_partition(sim_topic_name(0))) /* the operator has yet to configure the cluster */
        return;
    if (!sim_partition(SERVICE ".replies") || !sim_partition(SERVICE)) {
        create_topic(SERVICE ".replies", (struct uuid){{101}});
        create_topic(SERVICE, key.topic_id);
        return;
    }

    int32_t leader = sim_partition(SERVICE)->leader;
    if (takes > 0 && sim_may_strike() && random_below(STEPS_PER_BROKER_FAULT) == 0)
        disturb_broker(leader > 0 && random_chance(50) ? leader : random_node());

    join_group();
    step_caller(leader);
    for (uint32_t i = 0, first = random_below(SERVERS); i < SERVERS; i++)
        step_server(&servers[(first + i) % SERVERS], leader);

    for (int32_t node = 1; node <= cluster.size; node++) {
        excuse_skipped(node);
        if (sim_broker(node))
            share_leaders_check_invariants(&sim_broker(node)->shares->leaders);
    }
}

static const char *
start_problem(void)
{
    return takes == 0 ? "no server takes a request from a page" : NULL;
}

static const char *
request_problem(void)
{
    static char text[64];
    for (int64_t offset = 0; offset < end_offset; offset++)
        if (!requests[offset].is_answered) {
            snprintf(text, sizeof text, "offset %" PRId64 " has no answer", offset);
            return text;
        }

    const struct share_leader *l = find_loaded(sim_partition(SERVICE)->leader);
    return l && share_partition_start(&l->state) >= end_offset ? NULL : "requests are unfinished";
}

static void
run_service(void)
{
    struct sim *sim = cluster.sim;
    if (sim->verbose)
        trace_open(TRACE_INFO);

    cluster.size = random_chance(50) ? 1 : 3;
    cluster.step_ms = 20 << random_below(2);
    cluster.session_ms = 300 + cluster.step_ms * random_between(10, 40);
    cluster.write_percent = 20U << random_below(3);
    for (int i = 0; i < SERVERS; i++)
        restart_server(&servers[i]);
    sim_cluster_init();

    sim_cluster_run_until_solved(step, start_problem, "no start", RECOVERY_MS);
    while (sim->step < sim->steps && !sim->failed)
        step();

    SIM_TRACE("the faults end after %" PRId64 " takes of %" PRId64 " requests", takes, end_offset);
    cluster.is_calm = true;
    if (!sim->failed)
        sim_cluster_run_until_solved(step, request_problem, "completeness", RECOVERY_MS);
    if (!sim->failed)
        sim_brokers_close();
}

static void
run(struct sim *sim)
{
    sim_run_in_child(sim, run_service);
}

const struct sim_model sim_take_page = {
    .name = "take-page",
    .invariant = "servers that share a take page skip no request, and repeat none within a load",
    .steps = 2000,
    .seeds = 10,
    .run = run,
};
