/* SPDX-License-Identifier: Apache-2.0
 * Admin API: draining and removing brokers (DrainBroker and UnregisterBroker), and the recovery
 * from the loss of the quorum (RecoverCluster).
 */
#include "base/err.h"
#include "client/bus.h"

#include <bus/cluster.h>
#include <stdlib.h>

/* ---- draining -------------------------------------------------------------------------------- */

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
    return err_prefix(call_drain(bus, &request), "cannot drain broker %d", node);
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
