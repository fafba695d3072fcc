/* SPDX-License-Identifier: Apache-2.0
 * Sending batches via the broker, in Produce requests.
 */
#ifndef PRODUCER_BROKER_PRODUCE_REQUEST_H
#define PRODUCER_BROKER_PRODUCE_REQUEST_H

#include "producer/producer_batch.h"

/** Sends a waiting batch in a Produce request. Returns 0 or a negative error. Writer lock held. */
int produce_request_send(struct producer_batch *batch);

/**
 * Like produce_request_send(), but returns false if the batch cannot be sent without a wait or a
 * failure. Blocks: no.
 */
bool produce_request_try_send(struct producer_batch *batch, enum conn_urgency urgency);

/**
 * Cancels the request of a batch in flight. Returns false if its response has arrived, which the
 * sender will then handle. Writer lock held.
 */
bool produce_request_cancel(struct producer_batch *batch);

/** Completes, fails or reschedules the batch according to its response. Writer lock held. */
void produce_handle_response(struct producer_batch *batch, int64_t now_ns);

/**
 * Calls route_follow(), and gives up the requests to which a former leader has not responded.
 * Writer lock held. Blocks: like route_find().
 */
void produce_follow_leader(struct partition_writer *writer, int64_t now_ns);

/** Returns true if an earlier attempt may have appended the batch. Writer lock held. */
bool produce_may_be_in_log(const struct producer_batch *batch);

/** Adds to err_text() that a batch may be in the log. Returns REQUEST_TIMED_OUT. */
int produce_in_doubt_error(void);

#endif
