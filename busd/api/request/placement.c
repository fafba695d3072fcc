/* SPDX-License-Identifier: Apache-2.0
 * Turns what a request says about replicas into a metadata record, and finds brokers' addresses.
 */
#include "api/request/placement.h"
#include "api/request/request.h"
#include "base/err.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "metadata/reassignment.h"

#include <stdio.h>
#include <string.h>

int32_t
placement_default_factor(const struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    int32_t factor = (int32_t)settings_int(&image->settings, BROKER_DEFAULT_REPLICATION_FACTOR);
    if (factor > 0)
        return factor;
    int32_t brokers = image_replica_node_count(image);
    return brokers < 3 ? brokers : 3;
}

/** Returns true if a local client's unreplicated partitions can be placed on this broker. */
static bool
can_pin(const struct api_request *r, int32_t id)
{
    const struct node_info *node = image_find_node(request_cluster(r), id);
    return r->session->listener_kind == API_LISTENER_UNIX && (!node || node_accepts_replicas(node));
}

int
placement_choose(const struct api_request *r, int16_t factor, struct metadata_record *record)
{
    if (factor < 1 && factor != -1)
        return err_set(BUS_ERR_INVALID_REPLICATION_FACTOR,
            "invalid replication factor %d: use 1 to %d, or -1 for the default", factor,
            CLUSTER_REPLICAS_MAX);
    record->factor = factor == -1 ? placement_default_factor(r) : factor;
    if (record->factor == 1 && can_pin(r, controller_node_id(r->api->deps.controller)))
        record->replicas =
            (struct replica_assignment){{controller_node_id(r->api->deps.controller)}, 1};
    return 0;
}

void
placement_extend(
    const struct api_request *r, const struct topic_image *topic, struct metadata_record *record)
{
    struct replica_assignment first = reassignment_result(&topic->partitions[0]);
    if (first.count == 1 && r->session->listener_kind == API_LISTENER_UNIX)
        record->replicas = first;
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

/* ---- addresses ------------------------------------------------------------------------------- */

static void
set_address(struct broker_address *address, const char *host, int32_t port)
{
    snprintf(address->host, sizeof address->host, "%s", host);
    address->port = port;
}

/** Selects one of another node's listeners. Returns false if the client can reach none of them. */
static bool
select_listener(const struct controller *controller, const struct listener_info *used,
    const struct node_info *node, struct broker_address *address)
{
    const struct metadata_image *image = &controller->image;
    const struct node_info *own = image_find_node(image, controller_node_id(controller));
    struct endpoint listeners[LISTENERS_MAX];
    int count = endpoint_parse_list(node->addresses.listeners, listeners);
    const char *host = node->addresses.host;
    /* Brokers behind one NAT share their advertised host, but not their loopback interface. */
    bool is_same_host =
        !*settings_text(&image->settings, BROKER_CLUSTER_ADVERTISED_LISTENER) &&
        (endpoint_is_loopback(host) || (own && strcmp(own->addresses.host, host) == 0));
    /* Brokers in containers advertise loopback ports of their host for listeners that are public.
     */
    bool is_forwarded = used->is_advertised && !used->loopback;
    bool reaches_loopback = endpoint_is_loopback(used->host) && (is_same_host || is_forwarded);
    const struct endpoint *best = NULL;
    for (int i = 0; i < count; i++) {
        const struct endpoint *listener = &listeners[i];
        if (listener->sasl != used->sasl || listener->tls != used->tls)
            continue;
        bool is_loopback = endpoint_is_loopback(listener->host);
        if (is_loopback && reaches_loopback) {
            best = listener;
            break;
        }
        if (!is_loopback && !best)
            best = listener;
    }
    if (best)
        set_address(address, best->host, best->port);
    return best != NULL;
}

bool
placement_needs_tunnel(
    const struct api *api, const struct listener_info *used, const struct node_info *node)
{
    const struct controller *controller = api->deps.controller;
    struct broker_address address;
    return node->id != controller_node_id(controller) &&
           !select_listener(controller, used, node, &address);
}

void
placement_locate(const struct api *api, struct session *session, const struct node_info *node,
    struct broker_address *address)
{
    const struct controller *controller = api->deps.controller;
    const struct listener_info *used = session->listener;
    int32_t own = controller_node_id(controller);
    *address = (struct broker_address){.node = node->id, .port = -1};
    if (!used) {
        set_address(address, node->addresses.host, node->addresses.port);
    } else if (session->remote) {
        for (int32_t i = 0; i < session->remote->broker_count; i++)
            if (session->remote->brokers[i].node == node->id)
                *address = session->remote->brokers[i];
    } else if (node->id == own) {
        set_address(address, used->host, used->port);
    } else if (!select_listener(controller, used, node, address) && session->ops->tunnel_port) {
        int port = session->ops->tunnel_port(session, node->id);
        if (port > 0)
            set_address(address, used->host, port);
    }
}

struct placement_address
placement_node_address(struct api_request *r, const struct node_info *node)
{
    struct broker_address address;
    placement_locate(r->api, r->session, node, &address);
    const char *host = arena_string(&r->arena, address.host, strlen(address.host));
    return (struct placement_address){host ? host : "", host ? address.port : -1};
}
