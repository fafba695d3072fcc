/* SPDX-License-Identifier: Apache-2.0
 * InviteBroker and ReplaceBroker: commit a one-time key to the metadata, and return it in a token
 * for busd --join. ListTokens and RevokeToken manage the unused ones.
 */
#include "api/cluster/departure.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/shared_static.h"
#include "metastore/metastore.h"
#include "protocol/wire.h"
#include "transport/key.h"
#include "transport/token.h"

#include <stdio.h>
#include <string.h>

enum { INVITATION_LIFETIME_MS = 3600 * 1000 };

_Static_assert((int)API_PRINCIPAL_BYTES == CLUSTER_ISSUER_BYTES_MAX + 1, "any principal fits");

/** A broker has every right, so no ACL can grant the right to handle tokens. */
static int
check_super_user(struct api_request *r, const char *what)
{
    if (authorize_is_super(r->api, r->session))
        return 0;
    return deny_request(r, BUS_ERR_CLUSTER_AUTHORIZATION_FAILED,
        "%s is not authorized to %s: only root, busd's user, the group " ADMIN_GROUP
        " and super.users are",
        r->session->name, what);
}

static int
check_request(struct api_request *r)
{
    int rc = check_super_user(r, "invite brokers");
    if (rc < 0)
        return rc;
    if (!r->api->deps.controller->transport)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "other brokers cannot reach this one: restart busd with --set "
            "cluster.listener=HOST:PORT");
    return 0;
}

/** Adds the shared settings of the static configuration; only a first invitation applies them. */
static int
add_shared_settings(struct api_request *r, struct metadata_record *record)
{
    if (request_cluster(r)->admission.invitation_count > 0)
        return 0;
    struct static_report *storage = arena_alloc(&r->arena, sizeof *storage);
    if (!storage)
        return -BUS_ERR_NO_MEMORY;
    shared_static_fill_record(request_cluster(r), storage, record);
    return 0;
}

/** Generates the one-time key: its hash for the record, and its seed for the token. */
static int
make_token(struct api_request *r, struct metadata_record *record, const char **out)
{
    const struct controller *controller = r->api->deps.controller;
    const struct transport_peer *self = transport_self(controller->transport);
    struct join_token token = {.port = self->port};
    struct public_key key;
    char text[TOKEN_TEXT_BYTES];

    snprintf(token.host, sizeof token.host, "%s", self->host);
    snprintf(token.cluster_id, sizeof token.cluster_id, "%s",
        metastore_identity(controller->metastore)->cluster_id);
    memcpy(token.key, self->key, sizeof token.key);

    int rc = key_generate(token.seed);
    if (rc == 0)
        rc = key_derive(token.seed, &key);
    if (rc < 0)
        return rc;

    memcpy(record->invitation, key.hash, sizeof record->invitation);
    token_format(&token, text);
    *out = arena_string(&r->arena, text, strlen(text));
    return *out ? 0 : -BUS_ERR_NO_MEMORY;
}

static int
prepare_invitation(
    struct api_request *r, struct metadata_record *record, const char **token, int64_t *expires_ms)
{
    record->type = METADATA_NODE_INVITE;
    record->name = authorize_principal(r->api, r->session);
    record->node = request_cluster(r)->local_node;
    record->time_ms = *expires_ms = request_cluster_time(r).earliest_ms + INVITATION_LIFETIME_MS;

    int rc = check_request(r);
    if (rc == 0)
        rc = add_shared_settings(r, record);
    return rc < 0 ? rc : make_token(r, record, token);
}

/* ---- InviteBroker ---------------------------------------------------------------------------- */

static int
prepare_invite(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct invite_broker_request *request = r->message;
    struct invite_broker_response *out = r->response;
    (void)index;
    record->invite.uses = request->uses;
    return prepare_invitation(r, record, &out->token, &out->expires_ms);
}

static int
finish_invite(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    struct invite_broker_response *out = r->response;
    (void)index;
    (void)delta;
    if (rc < 0) {
        out->token = "";
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
    }
    return 0;
}

int
handle_invite_broker(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_invite, .finish = finish_invite};
    return proposal_iter_run(r, &(struct proposal_iter){.ops = &ops, .count = 1});
}

/* ---- ReplaceBroker --------------------------------------------------------------------------- */

enum { REPLACE_GIVE_UP, REPLACE_INVITE, REPLACE_STEPS };

static int
prepare_replace(struct api_request *r, int32_t step, struct metadata_record *record)
{
    const struct replace_broker_request *request = r->message;
    struct replace_broker_response *out = r->response;
    if (out->error_code != 0 || (step == REPLACE_GIVE_UP && !request->is_forced))
        return PROPOSAL_NONE;

    /* Both steps build the invitation. Giving a broker up cannot be undone, so the first step
     * checks that the invitation would be accepted before it replaces the record. */
    record->invite.uses = 1;
    record->replicas = (struct replica_assignment){{request->node_id}, 1};
    int rc = prepare_invitation(r, record, &out->token, &out->expires_ms);
    if (rc == 0)
        rc = departure_check_down(r, request->node_id);
    return rc == 0 && step == REPLACE_GIVE_UP ? departure_give_up(r, request->node_id, record) : rc;
}

static int
finish_replace(struct api_request *r, int32_t step, int rc, const struct metadata_delta *delta)
{
    struct replace_broker_response *out = r->response;
    (void)step;
    (void)delta;
    if (rc < 0 && out->error_code == 0) {
        out->token = "";
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
    }
    return 0;
}

int
handle_replace_broker(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_replace, .finish = finish_replace};
    return proposal_iter_run(r, &(struct proposal_iter){.ops = &ops, .count = REPLACE_STEPS});
}

/* ---- ListTokens and RevokeToken -------------------------------------------------------------- */

static int32_t
find_replaced_node(const struct metadata_image *image, const struct invitation *invitation)
{
    for (size_t i = 0; i < image->node_count; i++)
        if (image->nodes[i].raft_id == invitation->replaced_raft_id)
            return image->nodes[i].id;
    return -1;
}

int
handle_list_tokens(struct api_request *r)
{
    const struct metadata_image *image = request_cluster(r);
    struct list_tokens_response *out = r->response;
    int rc = check_super_user(r, "list tokens");
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }

    out->tokens =
        wire_array(&list_tokens_response_token_schema, &r->arena, CLUSTER_INVITATIONS_MAX);
    if (!out->tokens)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < image->admission.invitation_count; i++) {
        const struct invitation *at = &image->admission.invitations[i];
        if (at->uses_left > 0 && at->expires_ms >= request_cluster_time(r).earliest_ms)
            out->tokens[out->tokens_count++] =
                (struct list_tokens_response_token){.id = invitation_id(at),
                    .uses_left = at->uses_left,
                    .expires_ms = at->expires_ms,
                    .issuer = at->issuer,
                    .node_id = at->issuer_node,
                    .replaced_node_id = find_replaced_node(image, at)};
    }
    return HANDLED_DONE;
}

static int
prepare_revoke(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct revoke_token_request *request = r->message;
    (void)index;
    *record = (struct metadata_record){
        .type = METADATA_TOKEN_REVOKE, .revoke.invitation_id = request->id};
    return check_super_user(r, "revoke tokens");
}

static int
finish_revoke(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    struct revoke_token_response *out = r->response;
    (void)index;
    (void)delta;
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return 0;
}

int
handle_revoke_token(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_revoke, .finish = finish_revoke};
    return proposal_iter_run(r, &(struct proposal_iter){.ops = &ops, .count = 1});
}
