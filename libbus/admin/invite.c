/* SPDX-License-Identifier: Apache-2.0
 * Admin API: the tokens with which brokers join (InviteBroker, ReplaceBroker, ListTokens and
 * RevokeToken).
 */
#include "base/err.h"
#include "client/bus.h"

#include <bus/cluster.h>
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

int
bus_cluster_list_tokens(struct bus *bus, struct bus_token *tokens, size_t capacity)
{
    struct list_tokens_request request = {0};
    struct conn_response *response = NULL;
    int count = 0;
    int rc = conn_call(bus->conn, API_LIST_TOKENS, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &response);
    const struct list_tokens_response *body = rc == 0 ? response->message : NULL;
    if (body)
        rc = conn_server_error(body->error_code, body->error_message);

    for (; body && count < body->tokens_count && (size_t)count < capacity; count++) {
        const struct list_tokens_response_token *from = &body->tokens[count];
        tokens[count] = (struct bus_token){.id = from->id,
            .uses_left = from->uses_left,
            .expires_ms = from->expires_ms,
            .node = from->node_id,
            .replaced_node = from->replaced_node_id};
        snprintf(tokens[count].issuer, sizeof tokens[count].issuer, "%s", from->issuer);
    }

    conn_response_free(&response);
    return rc < 0 ? err_prefix(rc, "cannot list the tokens") : count;
}

int
bus_cluster_revoke_token(struct bus *bus, int32_t id)
{
    struct revoke_token_request request = {.id = id};
    struct conn_response *response = NULL;
    int rc = conn_call(bus->conn, API_REVOKE_TOKEN, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &response);
    if (rc == 0) {
        const struct revoke_token_response *body = response->message;
        rc = conn_server_error(body->error_code, body->error_message);
    }
    conn_response_free(&response);
    return err_prefix(rc, "cannot revoke the token");
}
