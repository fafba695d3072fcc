/* SPDX-License-Identifier: Apache-2.0
 * Tests for a group member whose coordinator is another broker, and moves. The fake busd plays
 * three brokers.
 */
#include "base/clock.h"
#include "lib/fake_busd.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <string.h>
#include <sys/socket.h>

#define POLL_UNTIL(condition)                                                                      \
    do {                                                                                           \
        struct bus_record record;                                                                  \
        for (int64_t until_ms = clock_mono_ms() + WAIT_MS;                                         \
             !(condition) && clock_mono_ms() < until_ms;)                                          \
            CU_ASSERT_EQUAL_FATAL(bus_poll(consumer, &record, 1, 1), 0);                           \
        CU_ASSERT_FATAL(condition);                                                                \
    } while (0)

enum { WAIT_MS = 30000, DISCONNECT = -1 };

static struct fake_busd fake;
static struct bus *bus;
static struct bus_consumer *consumer;

static struct {
    _Atomic int joins, heartbeats, leaves; /* that reached the coordinator */
    _Atomic int64_t committed;
    _Atomic int64_t failing_offset; /* its next commit meets `failure` */
    _Atomic int failure;            /* an error code, or DISCONNECT */
    int events[BUS_LOST + 1];
    int64_t acknowledged; /* the last offset that a commit callback has seen */
} state;

static void
handle_commit(const struct fake_request *request, int16_t error)
{
    const struct offset_commit_request *body = request->message;
    int64_t offset = body->topics[0].partitions[0].committed_offset;
    if (error == 0 && offset == state.failing_offset) {
        state.failing_offset = -1;
        error = (int16_t)state.failure;
    }

    if (error == DISCONNECT)
        shutdown(request->fd, SHUT_RDWR);
    if (error == 0)
        state.committed = offset;

    struct offset_commit_response_topic_partition entry = {.error_code = error};
    struct offset_commit_response_topic topic = {
        .name = "t", .partitions = &entry, .partitions_count = 1};
    struct offset_commit_response response = {.topics = &topic, .topics_count = 1};
    fake_respond(request, &response, NULL, 0);
}

static void
handle_heartbeat(const struct fake_request *request, int16_t error)
{
    const struct consumer_group_heartbeat_request *body = request->message;
    if (error == 0 && *body->group_id) {
        state.joins += body->member_epoch == 0;
        state.heartbeats += body->member_epoch > 0;
        state.leaves += body->member_epoch < 0;
    }
    fake_respond_heartbeat(&fake, request, error);
}

static void
handle_offset_fetch(const struct fake_request *request, int16_t error)
{
    struct offset_fetch_response_group_topic_partition entry = {
        .committed_offset = state.committed, .committed_leader_epoch = -1};
    struct offset_fetch_response_group_topic topic = {
        .name = "t", .partitions = &entry, .partitions_count = 1};
    struct offset_fetch_response_group group = {
        .group_id = "g", .error_code = error, .topics = &topic, .topics_count = 1};
    struct offset_fetch_response response = {.groups = &group, .groups_count = 1};
    fake_respond(request, &response, NULL, 0);
}

static bool
coordinate(struct fake_busd *busd, const struct fake_request *request)
{
    int16_t error = request->node == busd->coordinator ? 0 : BUS_ERR_NOT_COORDINATOR;
    switch (request->api->key) {
    case API_CONSUMER_GROUP_HEARTBEAT:
        handle_heartbeat(request, error);
        return true;
    case API_OFFSET_FETCH:
        handle_offset_fetch(request, error);
        return true;
    case API_OFFSET_COMMIT:
        handle_commit(request, error);
        return true;
    default:
        return false;
    }
}

static void
on_rebalance(void *context, struct bus_consumer *from, enum bus_rebalance event,
    const struct bus_assignment *assignments, size_t count)
{
    (void)context;
    (void)from;
    (void)assignments;
    state.events[event] += (int)count;
}

static void
on_commit(void *context, struct bus_consumer *from, int rc, const struct bus_assignment *offsets,
    size_t count)
{
    (void)context;
    (void)from;
    CU_ASSERT(rc == 0 && count == 1);
    CU_ASSERT(offsets[0].offset > state.acknowledged);
    state.acknowledged = offsets[0].offset;
}

/* Starts a member that has its partition from coordinator 1. */
static void
set_up(const char *session_ms)
{
    const char *const topics[] = {"t"};
    memset(&state, 0, sizeof state);
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    fake.is_cluster = true;
    fake.coordinator = 1;
    fake.hook = coordinate;

    struct bus_config *config = bus_config_new();
    bus_config_set(config, "socket.path", fake.path);
    bus_config_set(config, "group.id", "g");
    bus_config_set(config, "enable.auto.commit", "false");
    bus_config_set(config, "session.timeout.ms", session_ms);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    CU_ASSERT_EQUAL_FATAL(bus_consumer_open(bus, config, &consumer), 0);
    bus_config_free(&config);

    bus_consumer_on_rebalance(consumer, on_rebalance, NULL);
    CU_ASSERT_EQUAL_FATAL(bus_subscribe(consumer, topics, 1), 0);
    POLL_UNTIL(state.events[BUS_ASSIGNED] > 0);
}

static void
tear_down(void)
{
    bus_consumer_close(&consumer, -1);
    bus_close(&bus);
    fake_busd_fini(&fake);
}

static void
commit_async(int64_t first, int64_t last)
{
    for (struct bus_assignment entry = {.topic = "t", .partition = 0, .offset = first};
         entry.offset <= last; entry.offset++)
        CU_ASSERT_EQUAL(bus_commit_async(consumer, &entry, 1, on_commit, NULL), 0);
}

static void
test_coordinator_moves(void)
{
    set_up("600000");

    for (int32_t node = 2; node >= 0; node--) {
        /* The commit starts while the group has no coordinator. */
        fake.coordinator = -1;
        commit_async(10 - node, 10 - node);
        int requests = fake.requests;
        POLL_UNTIL(fake.requests > requests + 4);

        int heartbeats = state.heartbeats;
        fake.coordinator = node;
        POLL_UNTIL(state.heartbeats > heartbeats + 1 && state.acknowledged == 10 - node);
    }

    int64_t offset;
    fake.coordinator = 2;
    CU_ASSERT_EQUAL(bus_committed(consumer, "t", 0, &offset), 0);
    CU_ASSERT_EQUAL(offset, 10);
    CU_ASSERT(state.joins == 1 && state.events[BUS_LOST] == 0 && state.events[BUS_REVOKED] == 0);

    tear_down();
    CU_ASSERT_EQUAL(state.leaves, 1);
}

/* The first of three commits in flight fails, and the coordinator may accept the other two. */
static void
test_commits_keep_their_order(void)
{
    static const int failures[] = {BUS_ERR_NOT_COORDINATOR, BUS_ERR_COORDINATOR_NOT_AVAILABLE,
        BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS, DISCONNECT};
    set_up("600000");

    for (size_t i = 0; i < sizeof failures / sizeof failures[0]; i++) {
        int64_t base = 10 * ((int64_t)i + 1);
        state.failure = failures[i];
        state.failing_offset = base;
        commit_async(base, base + 2);
        POLL_UNTIL(state.acknowledged == base + 2);
        CU_ASSERT_EQUAL(state.committed, base + 2);

        /* A synchronous commit must not overtake the retry of an earlier one either. */
        struct bus_assignment last = {.topic = "t", .partition = 0, .offset = base + 4};
        state.failing_offset = base + 3;
        commit_async(base + 3, base + 3);
        CU_ASSERT_EQUAL(bus_commit_offsets(consumer, &last, 1, -1), 0);
        CU_ASSERT_EQUAL(state.acknowledged, base + 2); /* callbacks run only in a poll */
        POLL_UNTIL(state.acknowledged == base + 3);
        CU_ASSERT_EQUAL(state.committed, base + 4);
    }

    /* The close sends pending commits to the new coordinator. */
    fake.coordinator = 2;
    commit_async(100, 101);
    tear_down();
    CU_ASSERT(state.committed == 101 && state.acknowledged == 101);
}

/* The other brokers go on, and give the partitions to other members. */
static void
test_session_ends_without_busd(void)
{
    set_up("300");

    fake_busd_stop(&fake);
    POLL_UNTIL(state.events[BUS_LOST] == state.events[BUS_ASSIGNED]);

    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    POLL_UNTIL(state.events[BUS_LOST] < state.events[BUS_ASSIGNED]);
    tear_down();
}

static const struct unit_case cases[] = {
    {"keeps its epoch and its commits when the coordinator moves", test_coordinator_moves},
    {"resends commits in their order", test_commits_keep_their_order},
    {"loses its partitions while the local broker is down", test_session_ends_without_busd},
    {NULL, NULL},
};

void
register_client_coordinator(void)
{
    unit_register("client_coordinator", cases);
}
