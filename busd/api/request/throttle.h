/* SPDX-License-Identifier: Apache-2.0
 * Quotas on what a user does in a second (quota.* in broker.def), as Kafka's (KIP-219): a request
 * is answered at once, with the time to pause in throttle_time_ms, and the door handles no other
 * one of that connection meanwhile. What local clients write and read in place is not counted.
 *
 * Thread: the loop.
 */
#ifndef API_REQUEST_THROTTLE_H
#define API_REQUEST_THROTTLE_H

#include <stdbool.h>

struct api;
struct session;
struct api_request;

/** A handler is about to look at the request. */
void throttle_begin(struct api_request *r);

/** It has looked: counts that, and, when the request is `done`, puts the pause into its answer. */
void throttle_end(struct api_request *r, bool done);

/** Whether its user may have to pause behind a Produce request. */
bool throttle_limits_produce(const struct api_request *r);

/** The peer is going away; what its user owes is remembered until it is made up for. */
void throttle_release_session(struct api *api, struct session *session);

/** Releases everything; there are no peers any more. */
void throttle_free_all(struct api *api);

#endif
