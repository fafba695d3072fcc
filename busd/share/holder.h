/* SPDX-License-Identifier: Apache-2.0
 * What the leader of a share-partition knows of each worker, to slow down one that keeps failing
 * while another does not. If all workers fail, the cause is in the jobs or common to all workers. A
 * pause would then only delay the good jobs, and the backoff protects the others.
 *
 * A pure state machine. Thread: event loop.
 */
#ifndef SHARE_HOLDER_H
#define SHARE_HOLDER_H

#include "share/partition.h"

enum { SHARE_FAILURES_MAX = 5 }; /* requests in a row, after which a worker is failing */

/** A zeroed holder is a new worker. */
struct share_holder {
    int32_t failures;  /* requests that have failed records, since it last accepted one */
    int64_t active_ms; /* when it last fetched or acknowledged */
    int64_t pause_ms;  /* after each delivery and each failure */
    int64_t resume_ms;
};

/** Returns true if the worker keeps failing. */
bool share_holder_is_failing(const struct share_holder *holder);

/** Returns true if the worker can be expected to do the jobs that another one leaves. */
bool share_holder_is_healthy(
    const struct share_holder *holder, const struct share_config *config, int64_t now_ms);

/** Records the acknowledgements of a request. A failure doubles the pause if `is_slowed`. */
void share_holder_add_acks(
    struct share_holder *holder, const struct share_acks *acks, bool is_slowed, int64_t now_ms);

#endif
