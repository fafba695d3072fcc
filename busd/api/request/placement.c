/* SPDX-License-Identifier: Apache-2.0
 * Turns what a request says about replicas into a metadata record, and finds brokers' addresses.
 */
#include "api/request/placement.h"
#include "api/request/request.h"
#include "base/err.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "metadata/record.h"

int32_t
placement_default_factor(const struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    int32_t factor = (int32_t)settings_int(&image->settings, BROKER_DEFAULT_REPLICATION_FACTOR);
    if (factor > 0)
        return factor;
    return image->node_count < 3 ? (int32_t)image->node_count : 3;
}

int
placement_choose(const struct api_request *r, int16_t factor, struct metadata_record *record)
{
    if (factor < 1 && factor != -1)
        return err_set(BUS_ERR_INVALID_REPLICATION_FACTOR,
            "invalid replication factor %d: use 1 to %d, or -1 for the default", factor,
            CLUSTER_REPLICAS_MAX);
    record->factor = factor == -1 ? placement_default_factor(r) : factor;
    if (record->factor == 1 && r->session->listener_kind == API_LISTENER_UNIX)
        record->replicas =
            (struct replica_assignment){{controller_node_id(r->api->deps.controller)}, 1};
    return 0;
}

void
placement_extend(
    const struct api_request *r, const struct topic_image *topic, struct metadata_record *record)
{
    const struct partition_info *first = &topic->partitions[0];
    if (first->replica_count == 1 && r->session->listener_kind == API_LISTENER_UNIX)
        record->replicas = (struct replica_assignment){{first->replicas[0]}, 1};
}

int
placement_assign(const struct api_request *r, const int32_t *nodes, int32_t count,
    struct replica_assignment *assignment)
{
    if (count < 1 || count > CLUSTER_REPLICAS_MAX)
        return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
            "invalid replica assignment: a partition needs 1 to %d brokers, not %d",
            CLUSTER_REPLICAS_MAX, count);
    for (int32_t i = 0; i < count; i++) {
        if (!image_find_node(request_cluster(r), nodes[i]))
            return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
                "invalid replica assignment: broker %d is not part of the cluster; see '" BUSCTL
                " cluster status'",
                nodes[i]);
        if (nodes_contain(nodes, i, nodes[i]))
            return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
                "invalid replica assignment: broker %d is listed twice for one partition",
                nodes[i]);
        assignment->nodes[i] = nodes[i];
    }
    assignment->count = count;
    return 0;
}

struct placement_address
placement_node_address(const struct api_request *r, const struct node_info *node)
{
    const struct listener_info *listener = r->session->listener;
    if (listener && node->id == controller_node_id(r->api->deps.controller))
        return (struct placement_address){listener->host, listener->port};
    return (struct placement_address){node->addresses.host, node->addresses.port};
}
