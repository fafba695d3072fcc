/* SPDX-License-Identifier: Apache-2.0
 * DescribeCluster: lists the live brokers, and on request the fenced ones (KIP-1073). As in
 * Metadata, this broker stands for the controller.
 */
#include "api/admin/partition_info.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "metastore/metastore.h"
#include "protocol/wire.h"

enum { ENDPOINT_BROKERS = 1, ENDPOINT_CONTROLLERS = 2 };

static int
check_endpoint(int8_t type)
{
    if (type == ENDPOINT_BROKERS)
        return 0;
    return err_set(type == ENDPOINT_CONTROLLERS ? BUS_ERR_MISMATCHED_ENDPOINT_TYPE
                                                : BUS_ERR_UNSUPPORTED_ENDPOINT_TYPE,
        "unsupported endpoint type %d: use 1 (brokers)", type);
}

static int
add_brokers(struct api_request *r, struct describe_cluster_response *out)
{
    const struct describe_cluster_request *request = r->message;
    const struct metadata_image *image = request_cluster(r);
    out->brokers =
        wire_array(&describe_cluster_response_broker_schema, &r->arena, image->node_count);
    if (!out->brokers)
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < image->node_count; i++) {
        bool is_fenced = !broker_is_live(r, &image->nodes[i]);
        if (is_fenced ? !request->include_fenced_brokers
                      : !broker_is_reachable(r, &image->nodes[i]))
            continue;

        struct describe_cluster_response_broker *broker = &out->brokers[out->brokers_count++];
        broker->broker_id = image->nodes[i].id;
        struct placement_address at = placement_node_address(r, &image->nodes[i]);
        broker->is_fenced = is_fenced;
        broker->host = at.host;
        broker->port = at.port;
        broker->rack = image->nodes[i].addresses.rack[0] ? image->nodes[i].addresses.rack : NULL;
    }
    return 0;
}

int
handle_describe_cluster(struct api_request *r)
{
    const struct describe_cluster_request *request = r->message;
    struct describe_cluster_response *out = r->response;
    struct controller *controller = r->api->deps.controller;
    out->cluster_id = metastore_identity(controller->metastore)->cluster_id;
    out->controller_id = controller_node_id(controller);
    out->endpoint_type = request->endpoint_type;

    int rc = check_endpoint(request->endpoint_type);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }

    if (request->include_cluster_authorized_operations)
        out->cluster_authorized_operations = authorized_cluster_operations(r);
    rc = add_brokers(r, out);
    return rc < 0 ? rc : HANDLED_DONE;
}
