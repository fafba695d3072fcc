/* SPDX-License-Identifier: Apache-2.0
 * A transactional producer's own connection to a coordinator, with one request at a time. On the
 * shared connection, busd would hold the request until all earlier batches are flushed.
 *
 * A request stays in flight when the caller's deadline passes, so a commit that is repeated with
 * short timeouts makes progress.
 *
 * Thread: one at a time.
 */
#ifndef TRANSACTION_LINK_H
#define TRANSACTION_LINK_H

#include "base/err.h"
#include "client/router.h"

/** Starts zeroed, except for the first two fields. */
struct coordinator_link {
    struct bus *bus; /* borrowed */
    enum coordinator_type type;
    struct conn *conn; /* owned; may be NULL */
    int32_t node;      /* the broker that `conn` leads to */
    int64_t lookup_ns; /* when to look up the coordinator, if the request is still incomplete */
    bool is_confirmed; /* `conn` has served the last request */
    uint64_t call;     /* in flight, or 0 */
    int attempts;      /* how often the request was sent */
    _Atomic uint32_t is_done; /* a futex word; publishes the fields below */
    int rc;
    struct conn_response *response; /* owned */
};

/**
 * Sends a request to the coordinator of `key`, unless it is in flight. Returns 0 or the error of
 * this attempt. Blocks: for the local busd, if it must connect or look up the coordinator.
 */
int link_start(struct coordinator_link *link, const char *key, const struct routed_call *call);

/**
 * Sends a request like link_start(), and repeats it until the coordinator has served it. Returns 0
 * with a response that the caller frees, which may contain a permanent error. Fails with a
 * permanent error, or with TIMED_OUT; the next call must then have the same request, or follow
 * link_cancel(). Blocks: until `deadline_ns`, and like link_start().
 */
int link_call(struct coordinator_link *link, const char *key, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response);

/** Stops waiting for the request in flight, if there is one. Blocks: no. */
void link_cancel(struct coordinator_link *link);

/** Closes the connection. The next request opens another. */
void link_close(struct coordinator_link *link);

#endif
