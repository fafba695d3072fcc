/* SPDX-License-Identifier: Apache-2.0
 * The route table of the HTTP server.
 */
#include "http_routes.h"

#include "api/request/authorize.h"
#include "console/console.h"
#include "http/health.h"
#include "http/metrics_page.h"

/** Responds with the principal that the ACLs see for this client. */
static int
handle_principal(struct http_request *r)
{
    buf_printf(&r->body, "%s\n", authorize_principal(r->api, r->session));
    return HTTP_OK;
}

const struct http_route http_routes[] = {
    {.path = "/", .handle = console_serve_file},
    {.path = "/api/", .handle = console_serve_view, .is_prefix = true},
    {.path = "/console/", .handle = console_serve_file, .is_prefix = true},
    {.path = "/healthz", .handle = http_healthz, .is_public = true},
    {.path = "/readyz", .handle = http_readyz, .is_public = true},
    {.path = "/livez", .handle = http_livez, .is_public = true},
    {.path = "/metrics", .handle = handle_metrics},
    {.path = "/principal", .handle = handle_principal},
    {0},
};
