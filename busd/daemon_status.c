/* SPDX-License-Identifier: Apache-2.0
 * The status of the listeners and the transport, for the handlers and the health checks. Those are
 * in a lower layer, and also run before these components exist.
 */
#include "daemon_internal.h"
#include "http/server.h"
#include "network/server.h"
#include "network/tcp_listener.h"
#include "transport/transport.h"

static int
connection_count(void *context)
{
    struct daemon *d = context;
    return d->server ? server_connection_count(d->server) : 0;
}

static const char *
listeners_text(void *context)
{
    struct daemon *d = context;
    return d->tcp_listener ? tcp_listener_addresses(d->tcp_listener) : "";
}

static void
report_limits(void *context, const struct limit_visitor *visitor)
{
    struct daemon *d = context;
    if (d->server)
        server_report_limits(d->server, visitor);
}

static bool
can_tunnel(void *context, int32_t node)
{
    struct daemon *d = context;
    return d->server && server_can_tunnel(d->server, node);
}

static int
check_listeners(void *context)
{
    struct daemon *d = context;
    int rc = d->transport ? transport_check_listener(d->transport) : 0;
    if (rc == 0 && d->tcp_listener)
        rc = tcp_listener_check(d->tcp_listener);
    return rc < 0 ? rc : http_server_check(d->http);
}

static int
check_address(void *context, int32_t node)
{
    struct daemon *d = context;
    int rc = d->transport ? transport_check_address(d->transport, node) : 0;
    return rc == 0 && d->tcp_listener ? tcp_listener_check_broker(d->tcp_listener, node) : rc;
}

static int
check_certificate(void *context)
{
    struct daemon *d = context;
    return d->tcp_listener ? tcp_listener_check_certificate(d->tcp_listener) : 0;
}

static bool
is_dialed_as_other(void *context)
{
    struct daemon *d = context;
    return d->transport && transport_is_dialed_as_other(d->transport);
}

static const char *
reload_error(void *context)
{
    struct daemon *d = context;
    return d->reload_error;
}

const struct api_daemon_ops daemon_api_ops = {connection_count, listeners_text, report_limits,
    can_tunnel, check_listeners, check_address, check_certificate, is_dialed_as_other,
    reload_error};
