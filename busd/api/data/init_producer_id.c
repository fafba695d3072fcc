/* SPDX-License-Identifier: Apache-2.0
 * InitProducerId: issues ids to idempotent producers.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/unsupported.h"
#include "base/clock.h"
#include "base/err.h"

#include <sys/random.h>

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
           authorize_any(r, ACL_WRITE, ACL_TOPIC, true);
}

/**
 * Returns the lower bits of a new id, or -1. A counter would repeat itself after the host was
 * rolled back, and leaders would drop the new producer's records as duplicates. A virtual machine
 * that is resumed from a snapshot may repeat its random bytes too, but not at the same nanosecond.
 */
static int64_t
draw_id(void)
{
    uint64_t bits;
    if (getrandom(&bits, sizeof bits, 0) != (ssize_t)sizeof bits)
        return -1;
    return (int64_t)((bits + (uint64_t)clock_mono_ns()) % (UINT64_C(1) << PRODUCER_ID_BITS));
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
    int64_t id = draw_id();
    if (id < 0) {
        /* Clients retry this error, whereas some give up on COORDINATOR_NOT_AVAILABLE. */
        out->error_code = BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
        return HANDLED_DONE;
    }
    out->producer_id = request_producer_id_owner(r) | id;
    out->producer_epoch = 0;
    return HANDLED_DONE;
}
