/* SPDX-License-Identifier: Apache-2.0
 * Passes requests to the transaction coordinator.
 */
#include "api/txn/txn_request.h"

#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/request.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/state_log/unusable.h"
#include "coordinator/txn/txns.h"

#include <stdlib.h>
#include <string.h>

enum { FENCED_FROM_VERSION = 2, INIT_FENCED_FROM_VERSION = 4 };

static bool
may_use_id(const struct api_request *r, enum acl_operation operation, const char *id)
{
    enum acl_result result =
        authorize_query(r->api, r->session, operation, ACL_TRANSACTIONAL_ID, id);
    if (result != ACL_NO_MATCH)
        return result == ACL_ALLOWED;
    const struct txn_entry *e = txn_coordinator_find(&r->api->deps.txns->coordinator, id);
    return !e || strcmp(e->owner, authorize_principal(r->api, r->session)) == 0;
}

bool
txn_request_may_describe(const struct api_request *r, const char *id)
{
    return may_use_id(r, ACL_DESCRIBE, id);
}

int
txn_request_authorize(const struct api_request *r, enum acl_operation operation, const char *id)
{
    int rc = check_transactional_id(r, operation, id);
    if (rc == 0)
        rc = state_log_check_usable(r->api->deps.state_log, STATE_LOG_TRANSACTIONAL_ID, id);
    if (rc < 0 || may_use_id(r, operation, id))
        return rc;
    return deny_operation(r, operation, ACL_TRANSACTIONAL_ID, id,
        "transactional id %.100s belongs to another user than %s: close the producer, and choose "
        "another id or share this one with an ACL",
        id, authorize_principal(r->api, r->session));
}

int16_t
txn_request_error_code(const struct api_request *r, int rc)
{
    int since =
        r->header.api_key == API_INIT_PRODUCER_ID ? INIT_FENCED_FROM_VERSION : FENCED_FROM_VERSION;
    if (rc == -BUS_ERR_PRODUCER_FENCED && r->header.api_version < since)
        return BUS_ERR_INVALID_PRODUCER_EPOCH;
    if (rc == -BUS_ERR_UNSUPPORTED_VERSION || rc == -BUS_ERR_POLICY_VIOLATION ||
        rc == -BUS_ERR_INVALID_TXN_STATE)
        request_log_bad_data(r); /* Kafka's responses have no message that could carry the hint */
    return request_error_code(r, (int)coordinator_error(rc));
}

/* ---- waiting for the coordinator ------------------------------------------------------------- */

struct txn_wait {
    struct txn_op op; /* must be first: the callback casts it back */
    struct api_request *request;
    txn_request_respond *respond;
    const char *close_reason; /* NULL unless the connection must be closed */
};

static void
on_done(struct txn_op *op, int rc)
{
    struct txn_wait *wait = (struct txn_wait *)op;
    struct api_request *r = wait->request;
    if (rc == -BUS_ERR_NETWORK_EXCEPTION)
        wait->close_reason = request_error_text(r);
    wait->respond(r, rc, rc == 0 ? op->producer : (struct txn_producer){-1, -1});
    if (r->parked)
        task_wake(&r->task);
}

static int
poll_wait(struct api_request *r)
{
    const struct txn_wait *wait = r->state;
    if (!wait->close_reason)
        return wait->op.entry ? HANDLED_PARKED : HANDLED_DONE;
    err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", wait->close_reason);
    return HANDLED_CLOSE;
}

static void
end_wait(struct api_request *r)
{
    txn_op_cancel(r->state);
}

int
txn_request_submit(struct api_request *r, int rc, const char *id, const struct txn_op *op,
    txn_request_respond *respond)
{
    struct txn_wait *wait = r->state = arena_alloc(&r->arena, sizeof *wait);
    if (!wait)
        return -BUS_ERR_NO_MEMORY;

    *wait = (struct txn_wait){.op = *op, .request = r, .respond = respond};
    wait->op.connection = r->session->serial;
    wait->op.account = r->session->account;
    /* Only a producer with AbortOnDisconnect ends with its host's boot. Another process may
     * complete the transaction of a Kafka client, as in a two-phase commit. */
    if (r->session->transactional_id)
        wait->op.boot = request_client_boot(r);
    wait->op.done = on_done;
    r->wake = poll_wait;
    r->end = end_wait;

    if (rc < 0)
        on_done(&wait->op, rc);
    else
        txn_coordinator_submit(&r->api->deps.txns->coordinator, id, &wait->op);
    return poll_wait(r);
}

/* ---- AbortOnDisconnect ----------------------------------------------------------------------- */

int
txn_request_abort_on_disconnect(struct session *session, const char *id)
{
    if (session->listener_kind != API_LISTENER_UNIX ||
        (session->transactional_id && strcmp(session->transactional_id, id) == 0))
        return 0;
    free(session->transactional_id);
    session->transactional_id = strdup(id);
    return session->transactional_id ? 0 : err_no_memory();
}

void
txn_request_end_session(struct api *api, struct session *session)
{
    if (session->transactional_id && session->is_closed_by_client)
        txn_coordinator_on_disconnect(
            &api->deps.txns->coordinator, session->transactional_id, session->serial);
    free(session->transactional_id);
    session->transactional_id = NULL;
}
