/* SPDX-License-Identifier: Apache-2.0
 * Resumable iteration over the items of a request that changes the metadata. The handler turns each
 * item into a record; the iteration proposes it and parks the request until it has an outcome. One
 * record is pending at a time, so each item sees the effect of those before it, unless the handler
 * declares the items independent.
 *
 * In a cluster of several, the iteration first waits until this broker has applied all changes that
 * were complete when the request arrived. So a client may create a topic through one broker and
 * alter it through another, and without a quorum no record is left that could take effect later.
 *
 * Thread: event loop.
 */
#ifndef API_REQUEST_PROPOSAL_ITER_H
#define API_REQUEST_PROPOSAL_ITER_H

#include <stdbool.h>
#include <stdint.h>

struct api_request;
struct metadata_delta;
struct metadata_record;
struct peer_call;
struct pending_item;
struct space_budget;
struct space_survey;

/** Results of the callbacks, besides 0 and negative errors. */
enum {
    PROPOSAL_NONE = 1, /* prepare(): the item succeeds without a record */
    PROPOSAL_WAIT =
        2, /* prepare(): it awaits an event or a deadline; see proposal_iter_may_wait() */
    PROPOSAL_AGAIN = 3, /* finish(): the item has further records */
};

/** The callbacks of an iteration. `index` is the position of an item in the request. */
struct proposal_iter_ops {
    /**
     * Authorizes an item and fills the zeroed `record`, whose pointers must stay valid after the
     * return. A negative error is the item's outcome.
     */
    int (*prepare)(struct api_request *r, int32_t index, struct metadata_record *record);
    /**
     * Puts an outcome into the response: 0, or an error with err_text() set. `delta` is the effect
     * of an accepted record, uncommitted with `validate_only`, and otherwise NULL. A negative
     * result fails the request.
     */
    int (*finish)(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta);
    int (*end)(struct api_request *r); /* returns like a handler; NULL: the response is complete */
    /**
     * Returns true if an item only declares what this broker's image already has. A request of such
     * items does not wait for an absent controller. May be NULL.
     */
    bool (*is_declared)(struct api_request *r, int32_t index);
};

/** An iteration. The handler sets the first members; the others are private. */
struct proposal_iter {
    const struct proposal_iter_ops *ops;
    int32_t count;      /* of items */
    int32_t timeout_ms; /* the request's TimeoutMs; 0 or less if it sets no limit */
    bool validate_only;
    /* Several items may be pending, and share flushes. finish() is then called in any order, and
     * must not return PROPOSAL_AGAIN. */
    bool are_independent;
    bool is_uncharged; /* the client does not choose the settings; see setting_limits.h */
    void *context;     /* for the handler; see proposal_iter_context() */

    int32_t index; /* of the next item to prepare */
    int64_t started_ms;
    struct pending_item *pending; /* `capacity` slots */
    int32_t pending_count, capacity;
    struct peer_call *call;
    struct space_survey *survey;
    bool awaits_barrier;
    bool has_timed_out; /* the remaining items fail without being proposed */
    int error;          /* fails the request */
};

/**
 * Runs a copy of `iter`, which takes over r->state and r->end. Each record may take the timeout, so
 * a long request fails only if the controller stops responding. Returns like a handler.
 */
int proposal_iter_run(struct api_request *r, const struct proposal_iter *iter);

/** Returns the `context` of the request's iteration. */
void *proposal_iter_context(const struct api_request *r);

/**
 * Returns a call (borrowed) with which prepare() may query another broker. It lasts while prepare()
 * returns PROPOSAL_WAIT; the iteration ends it after any other result, and with the request.
 */
struct peer_call *proposal_iter_call(const struct api_request *r);

/**
 * For a prepare() that starts moves: sets `*space` to the space of the brokers (borrowed), which
 * all items of the request share. Returns 0, or else PROPOSAL_WAIT or an error for prepare() to
 * return.
 */
int proposal_iter_get_space(struct api_request *r, struct space_budget **space);

/** Returns true until the request has used up the time in which prepare() may wait. */
bool proposal_iter_may_wait(const struct api_request *r);

#endif
