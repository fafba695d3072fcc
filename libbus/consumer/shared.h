/* SPDX-License-Identifier: Apache-2.0
 * A consumer as a worker of a share group. It has no readers of its own then; see libbus/worker.
 */
#ifndef CONSUMER_SHARED_H
#define CONSUMER_SHARED_H

#include "consumer/consumer.h"

/**
 * Makes a consumer without partitions a worker. Fails with INVALID_CONFIG, INVALID_ARGUMENT (a
 * pattern), or as worker_open() does. Thread: owner. Blocks: no.
 */
int shared_start(struct bus_consumer *consumer, const char *const *topics, size_t count);

/** Implements bus_poll() for a worker, whose arguments have been checked. */
int shared_poll(
    struct bus_consumer *consumer, struct bus_record *records, int max_records, int timeout_ms);

/** Ends a poll that could not begin. The descriptor is readable again after retry.backoff.ms. */
void shared_poll_later(struct bus_consumer *consumer);

/** Implements bus_commit_sync() for a worker. */
int shared_commit(struct bus_consumer *consumer, int64_t deadline_ns);

#endif
