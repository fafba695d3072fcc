/* SPDX-License-Identifier: Apache-2.0
 * InitProducerId: issues ids to idempotent producers. No id is ever issued twice.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/unsupported.h"
#include "base/err.h"
#include "controller/controller.h"

/**
 * Validates the request: id and epoch must be given together, and transactions are not supported.
 */
static int16_t
check_request(const struct api_request *r)
{
    const struct init_producer_id_request *request = r->message;
    bool is_empty = request->transactional_id && request->transactional_id[0] == '\0';
    if (is_empty || (request->producer_id == -1) != (request->producer_epoch == -1))
        return BUS_ERR_INVALID_REQUEST;
    return request->transactional_id ? unsupported_transactions(r) : BUS_ERR_NONE;
}

static bool
may_be_idempotent(const struct api_request *r)
{
    return authorize(r, ACL_IDEMPOTENT_WRITE, ACL_CLUSTER, ACL_CLUSTER_NAME, true) ||
           authorize_any_topic(r, ACL_WRITE, true);
}

int
handle_init_producer_id(struct api_request *r)
{
    struct init_producer_id_response *out = r->response;
    out->producer_id = -1;
    out->producer_epoch = -1;
    out->error_code = check_request(r);
    if (!out->error_code && !may_be_idempotent(r))
        out->error_code = BUS_ERR_CLUSTER_AUTHORIZATION_FAILED;
    if (out->error_code)
        return HANDLED_DONE;
    /* As in Kafka, a producer that has an id but lost its sequence also gets a new id. */
    int64_t id = controller_next_producer_id(r->api->deps.controller);
    if (id < 0) {
        /* Clients retry this error, whereas some give up on COORDINATOR_NOT_AVAILABLE. */
        out->error_code = BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
        return HANDLED_DONE;
    }
    out->producer_id = request_producer_id_owner(r) | id;
    out->producer_epoch = 0;
    return HANDLED_DONE;
}
