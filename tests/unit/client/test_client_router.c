/* SPDX-License-Identifier: Apache-2.0
 * Tests for routing, against a fake busd that plays three brokers.
 */
#include "base/clock.h"
#include "base/err.h"
#include "client/router.h"
#include "lib/fake_busd.h"
#include "unit/unit.h"

#include <bus/bus.h>
#include <string.h>
#include <sys/socket.h>

static struct fake_busd fake;
static struct bus *bus;
static _Atomic int32_t dying; /* this broker closes the connection, and broker 2 takes over */
static _Atomic int offline_responses; /* the leader sends this many before it serves ListOffsets */

static int64_t
test_deadline(void)
{
    return clock_mono_ns() + 30000 * NS_PER_MS;
}

/* Answers ListOffsets with the id of the broker, if that is the leader. */
static bool
serve_if_leader(struct fake_busd *busd, const struct fake_request *request)
{
    if (request->api->key != API_LIST_OFFSETS && request->api->key != API_DELETE_RECORDS)
        return false;

    if (request->node == dying) {
        busd->unreachable = dying;
        busd->leader = 2;
        shutdown(request->fd, SHUT_RDWR);
        return true;
    }

    if (request->api->key != API_LIST_OFFSETS)
        return false;
    struct list_offsets_response_topic_partition partition = {.offset = request->node,
        .error_code = request->node == busd->leader ? 0 : BUS_ERR_NOT_LEADER_OR_FOLLOWER};
    if (partition.error_code == 0 && offline_responses > 0) {
        offline_responses--;
        partition.error_code = BUS_ERR_PARTITION_OFFLINE;
    }
    struct list_offsets_response_topic topic = {
        .name = "t", .partitions = &partition, .partitions_count = 1};
    struct list_offsets_response response = {.topics = &topic, .topics_count = 1};
    fake_respond(request, &response, NULL, 0);
    return true;
}

static void
set_up(bool is_cluster)
{
    struct bus_config *config = bus_config_new();
    dying = -1;
    CU_ASSERT_EQUAL_FATAL(fake_busd_init(&fake, NULL), 0);
    fake.is_cluster = is_cluster;
    fake.hook = serve_if_leader;

    CU_ASSERT_PTR_NOT_NULL_FATAL(config);
    CU_ASSERT_EQUAL_FATAL(bus_config_set(config, "socket.path", fake.path), 0);
    CU_ASSERT_EQUAL_FATAL(bus_open(config, &bus), 0);
    bus_config_free(&config);
}

static void
tear_down(void)
{
    bus_close(&bus);
    fake_busd_fini(&fake);
}

/* Returns the broker that serves ListOffsets for partition 0, or an error. */
static int64_t
serving_broker(void)
{
    int64_t offset;
    int rc = bus_offset_find(bus, "t", 0, BUS_OFFSET_END, &offset, NULL);
    return rc < 0 ? rc : offset;
}

static void
test_single_broker(void)
{
    set_up(false);
    CU_ASSERT_EQUAL(serving_broker(), 0);
    CU_ASSERT_EQUAL(fake.requests, 1);
    CU_ASSERT_EQUAL(fake.connections, 1);
    tear_down();
}

static void
test_follows_leader(void)
{
    set_up(true);
    fake.leader = 1;
    CU_ASSERT_EQUAL(serving_broker(), 1);

    /* The route is cached, so the second call needs no lookup. */
    int requests = fake.requests;
    CU_ASSERT_EQUAL(serving_broker(), 1);
    CU_ASSERT_EQUAL(fake.requests, requests + 1);

    /* The connection to broker 1 is reused when that broker leads again. */
    fake.leader = 0;
    CU_ASSERT_EQUAL(serving_broker(), 0);
    fake.leader = 1;
    CU_ASSERT_EQUAL(serving_broker(), 1);
    CU_ASSERT_EQUAL(fake.connections, 2);

    dying = 1;
    CU_ASSERT_EQUAL(serving_broker(), 2);
    tear_down();
}

static void
test_briefly_offline(void)
{
    for (int leader = 0; leader <= 1; leader++) {
        set_up(leader > 0);
        fake.leader = leader;
        offline_responses = 2;

        CU_ASSERT_EQUAL(serving_broker(), leader);
        CU_ASSERT_EQUAL(offline_responses, 0);
        tear_down();
    }
}

static void
test_not_idempotent(void)
{
    set_up(true);
    fake.leader = dying = 1;

    CU_ASSERT_EQUAL(
        bus_records_delete(bus, "t", 0, BUS_OFFSET_END, NULL), -BUS_ERR_NETWORK_EXCEPTION);
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "broker 1"));
    CU_ASSERT_PTR_NOT_NULL(strstr(err_text(), "may have taken effect"));
    tear_down();
}

static void
test_lookups(void)
{
    struct partition_route route;
    int32_t nodes[ROUTER_NODES_MAX], node;
    set_up(true);

    fake.leader = fake.coordinator = -1;
    CU_ASSERT_EQUAL(router_find_leader(bus, "t", 0, false, test_deadline(), &route), 0);
    CU_ASSERT_EQUAL(route.leader, -1);
    CU_ASSERT_EQUAL(router_find_coordinator(bus, "g", test_deadline(), &node),
        -BUS_ERR_COORDINATOR_NOT_AVAILABLE);

    fake.leader = fake.coordinator = 2;
    CU_ASSERT_EQUAL(router_find_leader(bus, "t", 0, false, test_deadline(), &route), 0);
    CU_ASSERT(route.leader == 2 && !route.is_local_in_sync);
    CU_ASSERT_EQUAL(router_find_coordinator(bus, "g", test_deadline(), &node), 0);
    CU_ASSERT_EQUAL(node, 2);

    CU_ASSERT_EQUAL(router_find_leader(bus, "t", 1, false, test_deadline(), &route),
        -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(router_find_leader(bus, "u", 0, false, test_deadline(), &route),
        -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    CU_ASSERT_EQUAL(router_list_nodes(bus, test_deadline(), nodes), 3);
    tear_down();
}

static void
test_unreachable(void)
{
    struct conn *conn;
    set_up(true);
    fake.unreachable = 1;

    CU_ASSERT_EQUAL_FATAL(router_conn(bus, 1, &conn), 0);
    CU_ASSERT_EQUAL(conn_await_attempt(conn, test_deadline()), -BUS_ERR_DAEMON_UNAVAILABLE);
    CU_ASSERT_STRING_EQUAL(err_text(), "the broker is down");

    fake_busd_stop(&fake);
    for (int i = 0; i < 2; i++)
        CU_ASSERT_EQUAL(conn_await_attempt(conn, test_deadline()), -BUS_ERR_DAEMON_UNAVAILABLE);
    CU_ASSERT_EQUAL(conn_absent_ms(conn), 0);

    fake.unreachable = 0;
    CU_ASSERT_EQUAL_FATAL(fake_busd_start(&fake), 0);
    CU_ASSERT_EQUAL(conn_await(conn, test_deadline()), 0);
    tear_down();
}

static const struct unit_case cases[] = {
    {"a single broker needs no lookup and no further connection", test_single_broker},
    {"a call follows the leader", test_follows_leader},
    {"waits for a leader that replaces its control page", test_briefly_offline},
    {"a call that is not idempotent is not repeated", test_not_idempotent},
    {"lookups report missing leaders, coordinators and partitions", test_lookups},
    {"an unreachable broker never counts as an absent busd", test_unreachable},
    {NULL, NULL},
};

void
register_client_router(void)
{
    unit_register("client_router", cases);
}
