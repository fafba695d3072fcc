/* SPDX-License-Identifier: Apache-2.0
 * Per-user rate quotas (quota.* in broker.def), as in Kafka (KIP-219). The response is sent at
 * once, with the delay in throttle_time_ms, and the connection handles no further request for that
 * time. Direct reads and writes through shared memory are not counted.
 *
 * Thread: event loop.
 */
#ifndef API_REQUEST_THROTTLE_H
#define API_REQUEST_THROTTLE_H

#include <stdbool.h>

struct api;
struct session;
struct api_request;

/** Starts timing a request. Call it before each invocation of the handler. */
void throttle_begin(struct api_request *r);

/**
 * Records the usage after an invocation of the handler and, if the request is `done`, puts the
 * throttle time into its response.
 */
void throttle_end(struct api_request *r, bool done);

/** Returns true if a quota could throttle the client after a Produce request. */
bool throttle_limits_produce(const struct api_request *r);

/** Detaches a closing session from its quota. The user's debt is kept until it has been repaid. */
void throttle_release_session(struct api *api, struct session *session);

/** Frees all quota state. All sessions must be closed. */
void throttle_free_all(struct api *api);

#endif
