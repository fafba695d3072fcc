/* SPDX-License-Identifier: Apache-2.0
 * Replica placement for a single node.
 */
#include "api/request/placement.h"
#include "api/request/request.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/record.h"

struct replica_assignment
placement_choose(const struct api_request *r)
{
    return (struct replica_assignment){
        .nodes = {controller_node_id(r->api->deps.controller)},
        .count = 1,
    };
}

int
placement_check(const struct api_request *r, const int32_t *nodes, int32_t count)
{
    int32_t own = controller_node_id(r->api->deps.controller);
    if (count == 1 && nodes[0] == own)
        return 0;
    return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
        "invalid replica assignment: each partition must be assigned to node %d, the only node",
        own);
}

int
placement_check_factor(const struct api_request *r, int16_t factor)
{
    (void)r;
    if (factor == -1 || factor == 1)
        return 0;
    return err_set(BUS_ERR_INVALID_REPLICATION_FACTOR,
        "replication factor %d is not possible with a single node: use 1 or -1", factor);
}

struct placement_address
placement_node_address(const struct api_request *r, const struct node_info *node)
{
    const struct listener_info *listener = r->session->listener;
    if (listener && node->id == controller_node_id(r->api->deps.controller))
        return (struct placement_address){listener->host, listener->port};
    return (struct placement_address){node->addresses.host, node->addresses.port};
}
