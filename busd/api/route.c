/* SPDX-License-Identifier: Apache-2.0
 * Route: hands the client's connection over to another broker.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "controller/controller.h"

int
handle_route(struct api_request *r)
{
    const struct route_request *request = r->message;
    struct route_response *response = r->response;
    if (request->node_id == controller_node_id(r->api->deps.controller))
        return HANDLED_DONE;

    int rc = r->session->ops->route
                 ? r->session->ops->route(r->session, request->node_id)
                 : err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "this connection cannot be routed");
    response->error_code = request_error_code(r, rc);
    if (rc < 0)
        response->error_message = request_error_text(r);
    return HANDLED_DONE;
}
