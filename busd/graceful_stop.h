/* SPDX-License-Identifier: Apache-2.0
 * Leaves the cluster before busd stops, so that the other brokers need not detect a failure.
 */
#ifndef BUSD_GRACEFUL_STOP_H
#define BUSD_GRACEFUL_STOP_H

struct broker;
struct loop;

/**
 * Stores the acknowledgements of share groups, and completes the moves of scheduled jobs. In a
 * cluster, then hands the replicated partitions over, and has this broker fenced. Each step is
 * given up after a few seconds. Thread: event loop, but outside its callbacks. Blocks: it runs the
 * loop, and so continues to serve clients.
 */
void graceful_stop(struct broker *broker, struct loop *loop);

#endif
