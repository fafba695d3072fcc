/* SPDX-License-Identifier: Apache-2.0
 * The metadata records that replicas propose.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_PROPOSALS_H
#define REPLICATION_PROPOSALS_H

#include <stdbool.h>

struct replica;

/** Queues the proposal of a leader's isr_state. If that fails, the leader repeats it later. */
void proposals_add(struct replica *replica);

/** Proposes the queued changes and the losses. This is propose_task. */
void proposals_run(void *context);

/** Returns true if the log is open, and the metadata reflects its losses and this broker's boot. */
bool proposals_is_current(const struct replica *replica);

/** Schedules a report of the replica's log if a comparison needs one. Call it periodically. */
void proposals_check_report(struct replica *replica);

#endif
