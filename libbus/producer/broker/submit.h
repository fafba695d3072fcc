/* SPDX-License-Identifier: Apache-2.0
 * Lets the application's thread send a queued batch and read its response, where that saves the
 * wake-up of another thread. The sender does whatever is left.
 */
#ifndef PRODUCER_BROKER_SUBMIT_H
#define PRODUCER_BROKER_SUBMIT_H

struct partition_writer;
struct producer_batch;
struct send_waiter;

/**
 * Has the writer's newest batch appended or sent. If that cannot block, the calling thread sends
 * it, which saves a wake-up of the sender.
 *
 * No thread wakes for the response either if the topic has `has_lazy_responses`, or if the batch is
 * part of a paced stream and no callback awaits it. A later call handles the response, or else the
 * sender within CONN_LAZY_MS_MAX. The caller must then call producer_deliver(). For a batch
 * with a waiter, it must first call submit_receive(). Writer lock held. Blocks: no.
 */
void submit_batch(struct partition_writer *writer);

/**
 * Reads and handles the response for the batch that was just submitted with `waiter`, or else has
 * the connection's thread read it without a delay. Writer lock held, but released meanwhile.
 * Blocks: until the response arrives, or that thread takes over.
 */
void submit_receive(struct partition_writer *writer, const struct send_waiter *waiter);

/** Ends the delay of the writer's lazy responses. Like submit_batch() otherwise. */
void submit_expedite(struct partition_writer *writer);

/** Handles a batch that has been removed from sender.responded. Writer lock held. */
void submit_handle_response(struct producer_batch *batch);

#endif
