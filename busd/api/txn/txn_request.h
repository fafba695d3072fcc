/* SPDX-License-Identifier: Apache-2.0
 * What the requests to the transaction coordinator have in common: rights, the wait for the
 * coordinator, and AbortOnDisconnect. Thread: event loop.
 */
#ifndef API_TXN_TXN_REQUEST_H
#define API_TXN_TXN_REQUEST_H

#include "coordinator/txn/coordinator.h"
#include "security/acl.h"

struct api;
struct api_request;
struct session;

/**
 * Like check_transactional_id(), at the coordinator. An id that no ACL covers belongs to the user
 * that first used it, so that one user cannot fence the producers of another.
 */
int txn_request_authorize(
    const struct api_request *r, enum acl_operation operation, const char *id);

/** Returns true if a listing may show the id; see txn_request_authorize(). Logs nothing. */
bool txn_request_may_describe(const struct api_request *r, const char *id);

/** Fills in the response from `rc` and err_text(). `producer` is -1, -1 after an error. */
typedef void txn_request_respond(struct api_request *r, int rc, struct txn_producer producer);

/**
 * Passes a copy of `op`, completed from the session, to the coordinator, and calls `respond` with
 * the result. A negative `rc` is the result instead. Returns like a handler.
 */
int txn_request_submit(struct api_request *r, int rc, const char *id, const struct txn_op *op,
    txn_request_respond *respond);

/** Returns the error code for the request's version. */
int16_t txn_request_error_code(const struct api_request *r, int rc);

/** Implements AbortOnDisconnect, which TCP clients lack. Returns 0 or NO_MEMORY. */
int txn_request_abort_on_disconnect(struct session *session, const char *id);

/** Acts on AbortOnDisconnect if the client has closed the session, and frees the record of it. */
void txn_request_end_session(struct api *api, struct session *session);

#endif
