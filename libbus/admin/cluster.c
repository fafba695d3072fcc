/* SPDX-License-Identifier: Apache-2.0
 * Admin API: the brokers and the health of the cluster (ClusterStatus), and its upgrade.
 */
#include "base/err.h"
#include "client/bus.h"

#include <bus/cluster.h>
#include <stdlib.h>

enum { ROLE_REPLICA = 1, ROLE_VOTER = 2 }; /* the bits of OmittedRoles */

struct bus_cluster {
    struct conn_response *response; /* owned */
};

int
bus_cluster_fetch(struct bus *bus, struct bus_cluster **cluster)
{
    struct cluster_status_request request = {0};
    *cluster = NULL;
    struct bus_cluster *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();

    int rc = conn_call(bus->conn, API_CLUSTER_STATUS, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &snapshot->response);
    if (rc == 0) {
        const struct cluster_status_response *body = snapshot->response->message;
        rc = conn_server_error(body->error_code, body->error_message);
    }

    if (rc == 0)
        *cluster = snapshot;
    else
        bus_cluster_free(&snapshot);
    return err_prefix(rc, "cannot get the status of the cluster");
}

void
bus_cluster_free(struct bus_cluster **cluster)
{
    struct bus_cluster *old = *cluster;
    *cluster = NULL;
    if (old)
        conn_response_free(&old->response);
    free(old);
}

void
bus_cluster_summary(const struct bus_cluster *cluster, struct bus_cluster_state *state)
{
    const struct cluster_status_response *body = cluster->response->message;
    *state = (struct bus_cluster_state){.cluster_id = body->cluster_id,
        .node_id = body->node_id,
        .controller = body->controller_id,
        .brokers = body->brokers_count,
        .partitions = body->partitions,
        .under_replicated_partitions = body->under_replicated_partitions,
        .under_min_isr_partitions = body->under_min_isr_partitions,
        .offline_partitions = body->offline_partitions,
        .metadata_version = body->metadata_version};
}

int
bus_cluster_get(const struct bus_cluster *cluster, size_t index, struct bus_broker_state *state)
{
    const struct cluster_status_response *body = cluster->response->message;
    if (index >= (size_t)body->brokers_count)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %d brokers",
            body->brokers_count);

    const struct cluster_status_response_broker *broker = &body->brokers[index];
    *state = (struct bus_broker_state){.id = broker->node_id,
        .host = broker->host,
        .port = broker->port,
        .is_fenced = broker->is_fenced,
        .is_voter = broker->is_voter,
        .is_reachable = broker->is_reachable,
        .silent_ms = broker->silent_ms,
        .leaders = broker->leaders,
        .replicas = broker->replicas,
        .has_replica_role = !(broker->omitted_roles & ROLE_REPLICA),
        .has_voter_role = !(broker->omitted_roles & ROLE_VOTER),
        .is_draining = broker->is_draining,
        .max_metadata_version = broker->max_metadata_version,
        .is_removing = broker->is_removing,
        .is_lost = broker->is_lost};
    return 0;
}

int
bus_cluster_upgrade(struct bus *bus, bool force)
{
    struct upgrade_cluster_request request = {.is_forced = force};
    struct conn_response *response = NULL;
    int rc = conn_call(bus->conn, API_UPGRADE_CLUSTER, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &response);
    if (rc == 0) {
        const struct upgrade_cluster_response *body = response->message;
        rc = conn_server_error(body->error_code, body->error_message);
        rc = rc < 0 ? rc : body->metadata_version;
    }
    conn_response_free(&response);
    return rc < 0 ? err_prefix(rc, "cannot upgrade the cluster") : rc;
}
