/* SPDX-License-Identifier: Apache-2.0
 * Which brokers are reported to clients as live, and which replicas as offline.
 */
#include "api/admin/partition_info.h"

#include "api/request/placement.h"
#include "api/request/request.h"
#include "controller/controller.h"

bool
broker_is_live(const struct api_request *r, const struct node_info *node)
{
    return node && (!node->is_fenced || node->id == controller_node_id(r->api->deps.controller));
}

bool
broker_is_reachable(const struct api_request *r, const struct node_info *node)
{
    /* Tools query every broker that is listed, and would fail for as long as this one is. */
    if (placement_is_absent_without_roles(r->api, node))
        return false;

    struct broker_address address;
    placement_locate(r->api, r->session, node, &address);
    /* libbus reaches every broker through this one, and needs no address. */
    return !r->session->listener || address.port > 0;
}

int32_t
partition_offline_replicas(
    struct api_request *r, const struct partition_info *partition, int32_t **nodes)
{
    int32_t count = 0;
    for (int32_t i = 0; i < partition->replica_count; i++) {
        if (broker_is_live(r, image_find_node(request_cluster(r), partition->replicas[i])))
            continue;
        if (count == 0)
            *nodes = arena_array(&r->arena, (size_t)partition->replica_count, sizeof **nodes);
        if (!*nodes)
            return 0;
        (*nodes)[count++] = partition->replicas[i];
    }
    return count;
}
