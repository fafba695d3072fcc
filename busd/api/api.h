/* SPDX-License-Identifier: Apache-2.0
 * The interface through which the network layer submits requests to the handlers.
 *
 * Thread: event loop, including all callbacks. No function blocks for more than a few milliseconds.
 * A request that must wait is parked, and runs again as a task (runtime/task.h) when its event
 * occurs or its deadline passes.
 */
#ifndef API_API_H
#define API_API_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct api_deps;
struct api;
struct session;

/* ---- interface to the network layer ---------------------------------------------------------- */

/**
 * Handles one request frame, given without its size prefix. Bytes that must outlive the call are
 * copied. Returns an api_status, or a negative error (malformed request, unknown API key or
 * version); in that case there is no response and the caller closes the connection.
 */
int api_dispatch(struct api *api, struct session *session, const uint8_t *frame, size_t n);

/**
 * Returns true if a request with this API key may be dispatched while earlier requests of its
 * session are outstanding. Only Produce and ResolveAppends may, so that their flushes overlap. As
 * in Kafka, any other request sees the effects of all earlier ones.
 */
bool api_can_pipeline(int key);

/** Returns true for the frequent requests that are of no use unless the client gets the response.
 */
bool api_is_query(int key);

/** Returns true if the response to a request with this API key may carry file descriptors. */
bool api_passes_fds(int key);

/** Returns true if the session belongs to a super user. */
bool api_is_admin(const struct api *api, struct session *session);

/** Returns 0, or an error if the password with which the session has logged in is no longer valid.
 */
int api_check_login(const struct api *api, const struct session *session);

/**
 * Checks that a client of the Unix socket may use the system service: it must be a super user or in
 * one of the service's groups. Returns 0 or PERMISSION.
 */
int api_check_service_member(const struct api *api, struct session *session);

/**
 * Handles a kick on the session's eventfd: preallocates for the logs it has attached for writing.
 */
void api_kicked(struct api *api, struct session *session);

/**
 * Cancels the session's parked request, without a response, if it is a long poll: Fetch,
 * ShareFetch, JoinGroup or SyncGroup. Returns true if it was; the next frame may then be
 * dispatched.
 */
bool api_cancel_long_poll(struct api *api, struct session *session);

/** Returns true if the session has a parked request that ends when more input arrives. */
bool api_awaits_input(const struct session *session);

/** Resumes the request for which api_awaits_input() is true, as if its deadline had passed. */
void api_end_wait(struct session *session);

/** Reports a new connection. Call it at once, because the network may delay the first request. */
void api_session_opened(struct api *api, struct session *session);

/**
 * Cancels the parked requests of a closing session, without responses, and ends its attachments.
 */
void api_session_closed(struct api *api, struct session *session);

/* ---- interface to the daemon ----------------------------------------------------------------- */

/** Creates an api without sessions. Returns 0 or -BUS_ERR_NO_MEMORY. */
int api_new(const struct api_deps *deps, struct api **api);

/** Frees the api and sets the pointer to NULL. All sessions must have ended. */
void api_free(struct api **api);

/** Revokes the attachments that are no longer authorized. Call after an ACL or config change. */
void api_reauthorize(struct api *api);

#endif
