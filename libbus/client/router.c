/* SPDX-License-Identifier: Apache-2.0
 * Finding leaders and coordinators, and calls that follow them from broker to broker.
 */
#include "client/router.h"

#include "base/backoff.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/err_class.h"
#include "base/math.h"
#include "base/programs.h"
#include "client/hints.h"
#include "client/local_broker.h"
#include "client/metadata.h"
#include "process/fork.h"

#include <stdlib.h>
#include <string.h>

enum { BRIEF_RETRY_MS = 50 }; /* for a call that does not wait, to replace a stale route */

enum conn_use { USE_SHARED, USE_LEASES };

struct routed_conn {
    struct routed_conn *next;
    int32_t node;
    enum conn_use use;
    struct conn *conn; /* owned */
};

struct cached_topic {
    UT_hash_handle hh;
    const char *name; /* follows `routes` in the same allocation */
    int64_t expires_ms;
    int64_t metadata_index; /* of the broker page, before the request */
    int32_t partition_count;
    struct partition_route routes[];
};

/* The receiver of a routed call: the coordinator of `key`, or else the leader of a partition. */
struct target {
    const char *key, *topic;
    enum coordinator_type type;
    int32_t partition;
    enum conn_use use; /* for the lookup of the leader */
};

struct router {
    pthread_mutex_t lock; /* a leaf lock; protects the members below */
    struct routed_conn *conns;
    struct cached_topic *topics; /* hash table by name */
};

int
router_new(struct router **router)
{
    *router = calloc(1, sizeof **router);
    if (!*router)
        return err_no_memory();
    pthread_mutex_init(&(*router)->lock, NULL);
    return 0;
}

void
router_free(struct router **router)
{
    struct router *old = *router;
    *router = NULL;
    if (!old)
        return;

    while (old->conns) {
        struct routed_conn *routed = old->conns;
        old->conns = routed->next;
        conn_close(&routed->conn);
        free(routed);
    }

    while (old->topics) {
        struct cached_topic *topic = old->topics;
        HASH_DEL(old->topics, topic);
        free(topic);
    }

    pthread_mutex_destroy(&old->lock);
    free(old);
}

bool
router_is_cluster(const struct bus *bus)
{
    return conn_is_cluster(bus->conn);
}

bool
router_uses_network(const struct bus *bus)
{
    return router_is_cluster(bus) || conn_has_slow_link(bus->conn);
}

int32_t
router_local_node(const struct bus *bus)
{
    return conn_local_node(bus->conn);
}

/* Gets the connection to a broker for one use, and opens it if there is none. Does not block. */
static int
get_conn(struct bus *bus, int32_t node, enum conn_use use, struct conn **conn)
{
    struct router *router = bus->router;
    bool is_local = !router_is_cluster(bus) || node == router_local_node(bus);
    if (is_local && (use == USE_SHARED || !router_uses_network(bus))) {
        *conn = bus->conn;
        return 0;
    }
    if (fork_is_inherited(bus->fork_depth))
        return fork_error();

    int rc = 0;
    pthread_mutex_lock(&router->lock);
    struct routed_conn *routed = router->conns;
    while (routed && (routed->node != node || routed->use != use))
        routed = routed->next;
    if (routed) {
        *conn = routed->conn;
    } else if (!(routed = malloc(sizeof *routed))) {
        rc = err_no_memory();
    } else if ((rc = conn_open_routed(bus->conn, &bus->settings, node, conn)) < 0) {
        free(routed);
    } else {
        *routed =
            (struct routed_conn){.next = router->conns, .node = node, .use = use, .conn = *conn};
        router->conns = routed;
    }
    pthread_mutex_unlock(&router->lock);
    return rc;
}

/* Like get_conn(), but waits for the attempt to connect. */
static int
await_conn(
    struct bus *bus, int32_t node, enum conn_use use, int64_t deadline_ns, struct conn **conn)
{
    int rc = get_conn(bus, node, use, conn);
    return rc == 0 && *conn != bus->conn ? conn_await_attempt(*conn, deadline_ns) : rc;
}

static enum conn_use
use_of(const struct routed_call *call)
{
    return call->flags & ROUTER_FOR_LEASE ? USE_LEASES : USE_SHARED;
}

int
router_conn(struct bus *bus, int32_t node, struct conn **conn)
{
    return get_conn(bus, node, USE_SHARED, conn);
}

/* ---- lookups --------------------------------------------------------------------------------- */

static bool
has_partition(const struct cached_topic *topic, int32_t partition)
{
    return partition >= 0 && partition < topic->partition_count;
}

/* Returns true if the cache knows a leader for the partition. */
static bool
find_cached(
    const struct bus *bus, const char *name, int32_t partition, struct partition_route *route)
{
    struct router *router = bus->router;
    struct cached_topic *topic;
    pthread_mutex_lock(&router->lock);
    HASH_FIND(hh, router->topics, name, strlen(name), topic);

    bool is_current = topic && clock_mono_ms() < topic->expires_ms &&
                      topic->metadata_index == local_broker_metadata_index(bus);
    bool found =
        is_current && has_partition(topic, partition) && topic->routes[partition].leader >= 0;
    if (found)
        *route = topic->routes[partition];
    pthread_mutex_unlock(&router->lock);
    return found;
}

/* Replaces a topic's entry in the cache. Takes ownership of `topic`, which may be NULL. */
static void
replace_cached(struct router *router, const char *name, struct cached_topic *topic)
{
    struct cached_topic *old;
    pthread_mutex_lock(&router->lock);
    HASH_FIND(hh, router->topics, name, strlen(name), old);
    if (old)
        HASH_DEL(router->topics, old);
    if (topic)
        HASH_ADD_KEYPTR(hh, router->topics, topic->name, strlen(name), topic);
    if (topic && !hash_added(&topic->hh))
        free(topic);
    pthread_mutex_unlock(&router->lock);
    free(old);
}

/* Builds a cache entry from a topic of a Metadata response. Returns NULL if out of memory. */
static struct cached_topic *
cached_topic_new(
    const struct bus *bus, const char *name, const struct metadata_response_topic *from)
{
    int32_t count = from->partitions_count, local = router_local_node(bus);
    struct cached_topic *topic =
        malloc(sizeof *topic + (size_t)count * sizeof topic->routes[0] + strlen(name) + 1);
    if (!topic)
        return NULL;

    topic->name = memcpy(&topic->routes[count], name, strlen(name) + 1);
    topic->expires_ms = clock_mono_ms() + bus->settings.metadata_max_age_ms;
    topic->partition_count = count;
    for (int32_t i = 0; i < count; i++)
        topic->routes[i] =
            (struct partition_route){.topic_id = from->topic_id, .leader = -1, .leader_epoch = -1};

    for (int32_t i = 0; i < count; i++) {
        const struct metadata_response_topic_partition *entry = &from->partitions[i];
        if (entry->partition_index < 0 || entry->partition_index >= count)
            continue;
        struct partition_route *route = &topic->routes[entry->partition_index];
        *route = (struct partition_route){.topic_id = from->topic_id,
            .leader = entry->leader_id,
            .leader_epoch = entry->leader_epoch,
            .is_replicated = entry->replica_nodes_count > 1,
            .is_local_in_sync = entry->leader_id == local};
        for (int32_t j = 0; j < entry->isr_nodes_count; j++)
            route->is_local_in_sync |= entry->isr_nodes[j] == local;
    }
    return topic;
}

bool
router_is_routed(const struct bus *bus, const char *topic)
{
    return router_is_cluster(bus) || strcmp(topic, "__cluster_metadata") == 0;
}

/* Requests a partition's route from the local busd, and caches the routes of its topic. */
static int
request_route(struct bus *bus, const struct target *target, int64_t deadline_ns,
    struct partition_route *route)
{
    const char *name = target->topic;
    int32_t partition = target->partition;

    /* Read the index first, so that a change during the request invalidates the new entry. */
    int64_t metadata_index = local_broker_metadata_index(bus);
    struct metadata_request_topic request_topic = {.name = name};
    struct metadata_request request = {.topics = &request_topic, .topics_count = 1};
    struct conn_response *response;
    struct conn *conn;
    int rc = await_conn(bus, router_local_node(bus), target->use, deadline_ns, &conn);
    if (rc < 0 || (rc = conn_call(conn, API_METADATA, &request, 0, deadline_ns, &response)) < 0)
        return rc;

    const struct metadata_response *body = response->message;
    struct cached_topic *topic = NULL;
    if (body->topics_count != 1 || body->topics[0].error_code == BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = hint_at_definitions(bus, metadata_unknown_topic_error(name));
    else
        rc = conn_server_error(body->topics[0].error_code, NULL);
    if (rc == 0 && !(topic = cached_topic_new(bus, name, &body->topics[0])))
        rc = err_no_memory();
    conn_response_free(&response);

    if (topic)
        topic->metadata_index = metadata_index;
    if (topic && has_partition(topic, partition))
        *route = topic->routes[partition];
    else if (topic)
        rc = err_set(
            BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "topic %s has no partition %d", name, partition);

    /* If the response has an error, this removes the old entry. */
    replace_cached(bus->router, name, topic);
    return rc;
}

static int
find_leader(struct bus *bus, const struct target *target, bool refresh, int64_t deadline_ns,
    struct partition_route *route)
{
    if (!router_is_routed(bus, target->topic)) {
        *route = (struct partition_route){
            .leader = router_local_node(bus), .leader_epoch = -1, .is_local_in_sync = true};
        return 0;
    }
    if (fork_is_inherited(bus->fork_depth))
        return fork_error();

    if (!refresh && find_cached(bus, target->topic, target->partition, route))
        return 0;
    return request_route(bus, target, deadline_ns, route);
}

int
router_find_leader(struct bus *bus, const char *name, int32_t partition, bool refresh,
    int64_t deadline_ns, struct partition_route *route)
{
    const struct target target = {.topic = name, .partition = partition};
    return find_leader(bus, &target, refresh, deadline_ns, route);
}

int
router_find_coordinator(struct bus *bus, const char *group, int64_t deadline_ns, int32_t *node)
{
    return router_find_coordinator_of(bus, COORDINATOR_OF_GROUP, group, deadline_ns, node);
}

int
router_find_coordinator_of(struct bus *bus, enum coordinator_type type, const char *key,
    int64_t deadline_ns, int32_t *node)
{
    *node = router_local_node(bus);
    if (!router_is_cluster(bus))
        return 0;

    struct find_coordinator_request request = {
        .key_type = (int8_t)type, .coordinator_keys = &key, .coordinator_keys_count = 1};
    struct conn_response *response;
    int rc = conn_call(bus->conn, API_FIND_COORDINATOR, &request, 0, deadline_ns, &response);
    if (rc < 0)
        return rc;

    const struct find_coordinator_response *body = response->message;
    if (body->coordinators_count != 1) {
        rc = err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "busd's response names no coordinator");
    } else {
        const struct find_coordinator_response_coordinator *found = &body->coordinators[0];
        rc = conn_server_error(found->error_code, found->error_message);
        *node = found->node_id;
    }
    conn_response_free(&response);
    return rc;
}

int
router_list_nodes(struct bus *bus, int64_t deadline_ns, int32_t nodes[ROUTER_NODES_MAX])
{
    int count = 1;
    nodes[0] = router_local_node(bus);
    if (!router_is_cluster(bus))
        return count;

    struct metadata_request request = {0};
    struct conn_response *response;
    int rc = conn_call(
        bus->conn, API_METADATA, &request, CONN_WAIT_RESTART | CONN_RETRY, deadline_ns, &response);
    if (rc < 0)
        return rc;

    const struct metadata_response *body = response->message;
    for (int32_t i = 0; i < body->brokers_count && count < ROUTER_NODES_MAX; i++)
        if (body->brokers[i].node_id != nodes[0])
            nodes[count++] = body->brokers[i].node_id;
    conn_response_free(&response);
    return count;
}

/* ---- calls ----------------------------------------------------------------------------------- */

bool
router_pause(int64_t deadline_ns)
{
    return backoff_sleep(ROUTER_RETRY_MS * NS_PER_MS, deadline_ns);
}

int64_t
router_retry_deadline_ns(const struct bus *bus, unsigned flags, int64_t deadline_ns)
{
    if (flags & CONN_WAIT)
        return deadline_ns;
    int64_t wait_ms = flags & CONN_WAIT_RESTART
                          ? bus->settings.reconnect_backoff_max_ms * CONN_RESTART_ATTEMPTS
                          : BRIEF_RETRY_MS;
    int64_t until_ns = clock_mono_ns() + wait_ms * NS_PER_MS;
    return until_ns < deadline_ns ? until_ns : deadline_ns;
}

int64_t
router_wait_ms(const struct bus *bus, int64_t usual_ms)
{
    if (fork_is_inherited(bus->fork_depth))
        return usual_ms;
    pthread_mutex_lock(&bus->router->lock);
    const struct routed_conn *routed = bus->router->conns; /* entries are only prepended */
    pthread_mutex_unlock(&bus->router->lock);

    int64_t wait_ms = conn_wait_ms(bus->conn, usual_ms);
    for (; routed; routed = routed->next)
        wait_ms = max_i64(wait_ms, conn_wait_ms(routed->conn, usual_ms));
    return wait_ms;
}

int64_t
router_local_wait_ns(const struct bus *bus, int64_t usual_ms)
{
    enum { FORWARDED_WAIT_MS_MIN = 1000 };
    if (!conn_has_slow_link(bus->conn))
        return usual_ms * NS_PER_MS;
    return router_wait_ms(bus, max_i64(usual_ms, FORWARDED_WAIT_MS_MIN)) * NS_PER_MS;
}

int64_t
router_brief_deadline_ns(const struct bus *bus, bool waits_once)
{
    if (waits_once && conn_is_overdue(bus->conn))
        return CONN_NO_REQUEST;
    return clock_mono_ns() + router_local_wait_ns(bus, BRIEF_WAIT_MS);
}

int
router_call_node(struct bus *bus, int32_t node, const struct routed_call *call, int64_t deadline_ns,
    struct conn_response **response)
{
    struct conn *conn;
    int rc = await_conn(bus, node, use_of(call), deadline_ns, &conn);
    if (rc < 0)
        return rc;

    /* In a cluster, waiting for this broker is pointless, since another one may take over. */
    unsigned flags = router_is_cluster(bus) ? call->flags & CONN_NOT_IDEMPOTENT : call->flags;
    return conn_call(conn, call->api_key, call->request, flags, deadline_ns, response);
}

static int
find_target(
    struct bus *bus, const struct target *target, bool refresh, int64_t deadline_ns, int32_t *node)
{
    if (target->key)
        return router_find_coordinator_of(bus, target->type, target->key, deadline_ns, node);

    struct partition_route route;
    int rc = find_leader(bus, target, refresh, deadline_ns, &route);
    if (rc < 0)
        return rc;
    *node = route.leader;
    if (route.leader >= 0)
        return 0;
    return err_set(BUS_ERR_LEADER_NOT_AVAILABLE,
        "the partition has no leader: start a broker that holds it; see " BUSCTL " cluster status");
}

int
router_check_leader(struct bus *bus, const char *topic, int32_t partition, int64_t deadline_ns)
{
    const struct target target = {.topic = topic, .partition = partition};
    int32_t node;
    struct conn *conn;
    int rc = find_target(bus, &target, false, deadline_ns, &node);
    return rc < 0 ? rc : await_conn(bus, node, USE_SHARED, deadline_ns, &conn);
}

/* Calls a leader or a coordinator. Looks it up again and retries while it is moving. */
static int
call_target(struct bus *bus, const struct target *target, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response)
{
    int64_t retry_until_ns = 0;
    for (bool refresh = false;; refresh = true) {
        int32_t node;
        int rc = find_target(bus, target, refresh, deadline_ns, &node);
        bool is_repeatable = rc < 0 || (call->flags & CONN_RETRY);
        if (rc == 0)
            rc = router_call_node(bus, node, call, deadline_ns, response);

        /* After an error of routing, the request has had no effect. After a lost connection it may
         * have had one, unless only the lookup was sent. */
        int error = rc < 0 ? rc : err_from_wire(call->error_of((*response)->message));
        bool retry =
            err_is_in(error, ERRS_ROUTE) || (rc == -BUS_ERR_NETWORK_EXCEPTION && is_repeatable);

        /* With a single broker, there is no other route to try. But there too, a partition is
         * offline for a moment while its corrupt control page is replaced. */
        if (error != -BUS_ERR_PARTITION_OFFLINE && !(retry && router_is_cluster(bus)))
            return rc;

        /* The first attempt may have lasted until its broker was fenced, so count from its end. */
        if (!refresh)
            retry_until_ns = router_retry_deadline_ns(bus, call->flags, deadline_ns);
        if (!router_pause(retry_until_ns))
            return rc;
        /* An error in the response has caused this retry. The response was kept until here, because
         * the caller gets it if the time is up. */
        if (rc == 0)
            conn_response_free(response);
    }
}

int
router_call_leader(struct bus *bus, const char *topic, int32_t partition,
    const struct routed_call *call, int64_t deadline_ns, struct conn_response **response)
{
    const struct target target = {.topic = topic, .partition = partition, .use = use_of(call)};
    return call_target(bus, &target, call, deadline_ns, response);
}

int
router_call_coordinator(struct bus *bus, const char *group, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response)
{
    const struct target target = {.key = group, .type = COORDINATOR_OF_GROUP};
    return call_target(bus, &target, call, deadline_ns, response);
}

int
router_call_txn_coordinator(struct bus *bus, const char *id, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response)
{
    const struct target target = {.key = id, .type = COORDINATOR_OF_TRANSACTION};
    return call_target(bus, &target, call, deadline_ns, response);
}
