/* SPDX-License-Identifier: Apache-2.0
 * The balancer starts the reassignments that need no operator: to new brokers, off draining ones,
 * and of the internal topics. Every broker has one, but only that of the controller acts.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_MOVES_BALANCER_H
#define REPLICATION_MOVES_BALANCER_H

struct balancer;
struct peer_calls;

/** Creates a balancer. `calls` is borrowed and must outlive it. Returns 0 or NO_MEMORY. */
int balancer_new(struct peer_calls *calls, struct balancer **balancer);

/** Makes the balancer check the image soon. */
void balancer_on_metadata_change(struct balancer *balancer);

/** Frees `*balancer`, which may be NULL, and sets it to NULL. Its proposals may still apply. */
void balancer_free(struct balancer **balancer);

#endif
