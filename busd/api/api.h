/* SPDX-License-Identifier: Apache-2.0
 * The requests: what a door needs to have them answered, and what the daemon gives for that.
 *
 * One thread, the loop's, for everything here; the callbacks run on it too. Nothing here blocks
 * longer than a few milliseconds: a request that must wait is parked, and runs again as a task
 * (runtime/task.h) when the event that it waits for occurs or its deadline passes.
 */
#ifndef API_API_H
#define API_API_H

#include "api/request/session.h"

/* ---- door and api --------------------------------------------------------------------------- */

/**
 * Handles one request frame, without its size prefix. The bytes are copied where they must outlive
 * the call. Returns an api_outcome, or a failure after which the door closes the connection
 * (malformed, unknown key or version): nothing was answered then.
 */
int api_dispatch(struct api *api, struct session *session, const uint8_t *frame, size_t n);

/**
 * Whether a request with this key may be dispatched while others of its peer have no answer yet:
 * only Produce. All else finds done what was asked for before it, as with Kafka.
 */
bool api_can_pipeline(int key);

/** The peer's eventfd was readable: gives room to the logs that it has attached for writing. */
void api_kicked(struct api *api, struct session *session);

/** Ends the parked requests, unanswered, and the attachments of a peer that is going away. */
void api_session_closed(struct api *api, struct session *session);

/* ---- daemon and api ------------------------------------------------------------------------- */

/** Creates an api without sessions. Returns 0 or -BUS_ERR_NO_MEMORY. */
int api_new(const struct api_deps *deps, struct api **api);

/** Frees the api and sets the pointer to NULL. All sessions must have ended. */
void api_free(struct api **api);

/** Revokes the attachments that are no longer authorized. Call after an ACL or config change. */
void api_reauthorize(struct api *api);

#endif
