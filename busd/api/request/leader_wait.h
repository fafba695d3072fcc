/* SPDX-License-Identifier: Apache-2.0
 * Delays a response that names leaders or coordinators until these brokers confirm that they are
 * ready. A Kafka client that is sent to a broker which has just failed, or has yet to take over,
 * backs off for longer than the fail-over takes. libbus follows the broker page instead.
 *
 * The wait is only an optimization: when it times out, the response has what the image says.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_REQUEST_LEADER_WAIT_H
#define API_REQUEST_LEADER_WAIT_H

#include "api/request/request.h"
#include "replication/call.h"

struct leader_wait;

/** Adds what the response would name now. Called at the start, and whenever the image changes. */
typedef void leader_wait_collect(struct api_request *r, struct leader_wait *wait);

/**
 * Parks a request for at most a second, and then continues with `next`, or sends the response if
 * that is NULL. Uses r->state, r->wake and r->end until then. Returns like a handler.
 */
int leader_wait_run(struct api_request *r, leader_wait_collect *collect, request_handler *next);

/** Waits for broker `node` as a leader of partitions. Does nothing if `node` is negative. */
void leader_wait_add_leader(struct leader_wait *wait, int32_t node);

/** Waits for broker `node` as the coordinator for a partition of __consumer_offsets. */
void leader_wait_add_coordinator(struct leader_wait *wait, int32_t node, int32_t partition);

/** Waits for the next change of the image. Unlike the other waits, this applies to libbus too. */
void leader_wait_add_change(struct leader_wait *wait);

/** Returns true if the connection to broker `node` has closed within the last second. */
bool leader_wait_is_failing_over(const struct api_request *r, int32_t node);

/**
 * Serves BROKER_CALL_PROBE. The call succeeds if this broker has the caller's metadata index, is
 * not stopping, has its lease, and has loaded the partition of the state log, if one is named.
 */
void leader_wait_serve(
    struct api *api, struct peer_caller caller, const struct broker_probe_call *request);

#endif
