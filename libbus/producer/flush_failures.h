/* SPDX-License-Identifier: Apache-2.0
 * Which failures a call of bus_flush() must report.
 *
 * Threads may share a producer. The flush of one thread may then report a failure before another
 * thread, whose record has failed, begins its own. So the producer counts its failures, and keeps
 * for each thread the count at its first send since its last flush. A flush fails if the count has
 * risen since then. It may thus fail for a record of another thread, but never succeeds although
 * one of its own thread has failed.
 */
#ifndef PRODUCER_FLUSH_FAILURES_H
#define PRODUCER_FLUSH_FAILURES_H

#include "base/err.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

struct bus_producer;
struct sending_thread;

/** Starts zeroed. Protected by producer->lock, except where noted. */
struct producer_flushes {
    _Atomic uint64_t count;         /* of the flushes that have begun; needs no lock */
    uint64_t failures;              /* of batches for which no bus_send() has waited */
    struct saved_error error;       /* the first of the latest series of those */
    bool is_error_new;              /* no flush has returned `error` yet */
    struct sending_thread *threads; /* owned; a hash table */
};

/**
 * Records that the calling thread adds a record whose failure its next flush must report. Returns 0
 * or NO_MEMORY, without an error text. producer->lock held.
 */
int flush_track_send(struct bus_producer *producer);

/**
 * Begins a flush of the calling thread. Returns the count of failures after which its records may
 * have failed. No lock held.
 */
uint64_t flush_begin_report(struct bus_producer *producer);

/**
 * Returns the result of that flush, given the count, and the result `rc` of its wait: 0 or
 * TIMED_OUT. No lock held.
 */
int flush_end_report(struct bus_producer *producer, uint64_t failures, int rc);

/** Frees the state of the flushes. */
void flush_fini(struct producer_flushes *flushes);

#endif
