/* SPDX-License-Identifier: Apache-2.0
 * Admin API: draining and removing brokers (DrainBroker and UnregisterBroker), and the recovery
 * from the loss of the quorum (RecoverCluster).
 */
#include "admin/group_request.h"
#include "base/err.h"
#include "base/err_class.h"
#include "client/bus.h"
#include "client/router.h"

#include <bus/cluster.h>
#include <inttypes.h>
#include <stdlib.h>

/* ---- draining -------------------------------------------------------------------------------- */

struct disk_use {
    int64_t used_bytes; /* by replicas */
    int64_t usable_bytes;
};

/**
 * Adds the used and free space of a broker's data directory to `*use`. Returns false if they are
 * not known.
 */
static bool
measure_disk(struct bus *bus, const struct bus_broker_state *broker, struct disk_use *use)
{
    struct describe_log_dirs_request request = {.topics_count = -1};
    struct response_list responses = {0};
    void *message = NULL;
    if (!broker->is_reachable || broker->is_fenced)
        return false;

    /* A broker that has just started counts as reachable once its heartbeats arrive, but the tunnel
     * to it may open later. So retry after a routing error. */
    int64_t deadline_ns = bus_request_deadline_ns(bus);
    int64_t retry_until_ns = router_retry_deadline_ns(bus, CONN_WAIT_RESTART, deadline_ns);
    int rc;
    do
        rc = response_list_call(
            &responses, bus, broker->id, API_DESCRIBE_LOG_DIRS, &request, deadline_ns, &message);
    while (err_is_in(rc, ERRS_ROUTE) && router_pause(retry_until_ns));

    const struct describe_log_dirs_response *response = message;
    bool is_known = rc == 0 && response->results_count == 1 && response->results->usable_bytes >= 0;
    if (is_known) {
        const struct describe_log_dirs_response_result *dir = response->results;
        use->usable_bytes += dir->usable_bytes;
        for (int32_t i = 0; i < dir->topics_count; i++)
            for (int32_t j = 0; j < dir->topics[i].partitions_count; j++)
                use->used_bytes += dir->topics[i].partitions[j].partition_size;
    }

    response_list_fini(&responses);
    return is_known;
}

/** Fails if the other brokers together are known to lack the space for the replicas of `node`. */
static int
check_space(struct bus *bus, int32_t node)
{
    struct bus_cluster *cluster;
    struct bus_broker_state broker;
    struct disk_use leaving = {0}, others = {0};
    int rc = bus_cluster_fetch(bus, &cluster), other_count = 0;
    bool is_known = true;
    /* If `node` is draining already, the other brokers may have copies of replicas that it still
     * has. Those would count twice, so the needed space is unknown. Of the other brokers, only
     * those that can get replicas count. */
    for (size_t i = 0; rc == 0 && is_known && bus_cluster_get(cluster, i, &broker) == 0; i++) {
        if (broker.id == node) {
            is_known = !broker.is_draining && measure_disk(bus, &broker, &leaving);
        } else if (broker.has_replica_role && !broker.is_draining) {
            is_known = measure_disk(bus, &broker, &others);
            other_count++;
        }
    }
    bus_cluster_free(&cluster);

    /* Without all sizes, or without another broker to compare with, busd alone decides. */
    if (rc < 0 || !is_known || other_count == 0 || leaving.used_bytes <= others.usable_bytes)
        return rc;
    return err_set(BUS_ERR_DISK_FULL,
        "its replicas take %" PRId64 " MiB, but the other brokers have only %" PRId64
        " MiB of free space: add a broker or disk space, or lower the retention of topics",
        leaving.used_bytes >> 20, others.usable_bytes >> 20);
}

static int
call_drain(struct bus *bus, const struct drain_broker_request *request)
{
    struct conn_response *response = NULL;
    int rc = conn_call(bus->conn, API_DRAIN_BROKER, request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &response);
    if (rc == 0) {
        const struct drain_broker_response *body = response->message;
        rc = conn_server_error(body->error_code, body->error_message);
    }
    conn_response_free(&response);
    return rc;
}

int
bus_cluster_drain(struct bus *bus, int32_t node, uint32_t flags)
{
    if (flags & ~(unsigned)(BUS_DEPARTURE_FORCE | BUS_DEPARTURE_REDUCE_REPLICAS))
        return err_set(BUS_ERR_INVALID_ARGUMENT, "invalid flags %#x for draining a broker", flags);

    const struct drain_broker_request request = {.node_id = node,
        .reduces_replicas = flags & BUS_DEPARTURE_REDUCE_REPLICAS,
        .is_forced = flags & BUS_DEPARTURE_FORCE};

    /* Replicas that are dropped need no space. */
    int rc = request.reduces_replicas ? 0 : check_space(bus, node);
    if (rc == 0)
        rc = call_drain(bus, &request);
    return err_prefix(rc, "cannot drain broker %d", node);
}

int
bus_cluster_cancel_drain(struct bus *bus, int32_t node)
{
    int rc = call_drain(bus, &(struct drain_broker_request){.node_id = node, .is_cancel = true});
    return err_prefix(rc, "cannot cancel the drain of broker %d", node);
}

/* ---- removing -------------------------------------------------------------------------------- */

int
bus_cluster_remove(struct bus *bus, int32_t node)
{
    struct unregister_broker_request request = {.broker_id = node};
    struct conn_response *response = NULL;
    int rc = conn_call(bus->conn, API_UNREGISTER_BROKER, &request, CONN_WAIT_RESTART,
        bus_request_deadline_ns(bus), &response);
    if (rc == 0) {
        const struct unregister_broker_response *body = response->message;
        rc = conn_server_error(body->error_code, body->error_message);
    }
    conn_response_free(&response);
    return err_prefix(rc, "cannot remove broker %d", node);
}

/* ---- recovering ------------------------------------------------------------------------------ */

struct bus_recovery {
    struct conn_response *response; /* owned */
};

/** Sends RecoverCluster. The caller frees `*response`, also after a failure. */
static int
call_recover(
    struct bus *bus, const struct recover_cluster_request *request, struct conn_response **response)
{
    int rc = conn_call(bus->conn, API_RECOVER_CLUSTER, request, CONN_WAIT_RESTART,
        bus_request_deadline_ns(bus), response);
    if (rc == 0) {
        const struct recover_cluster_response *body = (*response)->message;
        rc = conn_server_error(body->error_code, body->error_message);
    }
    return err_prefix(rc, "cannot recover the cluster");
}

int
bus_recovery_fetch(struct bus *bus, struct bus_recovery **recovery)
{
    *recovery = calloc(1, sizeof **recovery);
    if (!*recovery)
        return err_no_memory();
    int rc = call_recover(bus, &(struct recover_cluster_request){0}, &(*recovery)->response);
    if (rc < 0)
        bus_recovery_free(recovery);
    return rc;
}

void
bus_recovery_free(struct bus_recovery **recovery)
{
    struct bus_recovery *old = *recovery;
    *recovery = NULL;
    if (old)
        conn_response_free(&old->response);
    free(old);
}

size_t
bus_recovery_lost_brokers(const struct bus_recovery *recovery, const int32_t **nodes)
{
    const struct recover_cluster_response *body = recovery->response->message;
    *nodes = body->lost;
    return (size_t)body->lost_count;
}

bool
bus_recovery_may_lose_metadata(const struct bus_recovery *recovery)
{
    const struct recover_cluster_response *body = recovery->response->message;
    return body->may_lose_metadata;
}

int
bus_recovery_get(
    const struct bus_recovery *recovery, size_t index, const char **topic, int32_t *partition)
{
    const struct recover_cluster_response *body = recovery->response->message;
    if (index >= (size_t)body->partitions_count)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %d partitions",
            body->partitions_count);
    *topic = body->partitions[index].topic;
    *partition = body->partitions[index].partition;
    return body->partitions[index].has_replica;
}

int
bus_cluster_recover(struct bus *bus, const struct bus_recovery *recovery)
{
    const struct recover_cluster_response *plan = recovery->response->message;
    struct recover_cluster_request request = {.lost = plan->lost, .lost_count = plan->lost_count};
    struct conn_response *response = NULL;
    int rc = call_recover(bus, &request, &response);
    conn_response_free(&response);
    return rc;
}
