/* SPDX-License-Identifier: Apache-2.0
 * Admin API: inviting brokers to the cluster (InviteBroker and ReplaceBroker).
 */
#include "base/err.h"
#include "client/bus.h"

#include <bus/admin.h>
#include <stdio.h>

int
bus_cluster_invite(struct bus *bus, int32_t uses, struct bus_invitation *invitation)
{
    struct invite_broker_request request = {.uses = uses};
    struct conn_response *response = NULL;
    /* A retry is harmless: no client knows the token of the first attempt. */
    int rc = conn_call(bus->conn, API_INVITE_BROKER, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &response);
    if (rc == 0) {
        const struct invite_broker_response *body = response->message;
        rc = conn_server_error(body->error_code, body->error_message);
        *invitation = (struct bus_invitation){.expires_ms = body->expires_ms};
        snprintf(invitation->token, sizeof invitation->token, "%s", body->token);
    }
    conn_response_free(&response);
    return err_prefix(rc, "cannot invite a broker");
}

int
bus_cluster_replace(
    struct bus *bus, int32_t node, uint32_t flags, struct bus_invitation *invitation)
{
    if (flags & ~(unsigned)BUS_DEPARTURE_FORCE)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "invalid flags %#x for replacing a broker", flags);
    struct replace_broker_request request = {.node_id = node, .is_forced = flags != 0};
    struct conn_response *response = NULL;
    int rc = conn_call(bus->conn, API_REPLACE_BROKER, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &response);
    if (rc == 0) {
        const struct replace_broker_response *body = response->message;
        rc = conn_server_error(body->error_code, body->error_message);
        snprintf(invitation->token, sizeof invitation->token, "%s", body->token);
        invitation->expires_ms = body->expires_ms;
    }
    conn_response_free(&response);
    return err_prefix(rc, "cannot replace broker %d", node);
}
