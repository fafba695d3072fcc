/* SPDX-License-Identifier: Apache-2.0
 * The metadata records that replicas propose.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_PROPOSALS_H
#define REPLICATION_PROPOSALS_H

struct replica;

/** Queues the proposal of a leader's isr_state. If that fails, the leader repeats it later. */
void proposals_add(struct replica *replica);

/** Proposes the queued changes and the losses. This is propose_task. */
void proposals_run(void *context);

#endif
