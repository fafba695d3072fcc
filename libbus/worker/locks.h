/* SPDX-License-Identifier: Apache-2.0
 * Keeps the locks of a partition's jobs: renews them, claims them again when they have ended with a
 * session or a leader, and gives up the jobs for which neither succeeds in time.
 *
 * Thread: any, with the worker's lock held. No function blocks.
 */
#ifndef WORKER_LOCKS_H
#define WORKER_LOCKS_H

#include "worker/partition.h"

/** Returns the time after which the lock of a running job is renewed. */
int64_t locks_renewal_interval_ns(const struct worker_context *context);

/** Queues a renewal of each job that permits one, to be sent at once. */
void locks_renew_all(struct worker_partition *partition, int64_t now_ns);

/** Gives up the jobs whose locks have ended, and queues due renewals. Returns when to call again.
 */
int64_t locks_maintain(
    struct worker_context *context, struct worker_partition *partition, int64_t now_ns);

/**
 * Records that the leader may have lost the locks for the reason `rc`, which this thread's error
 * text describes. Forgets the unread records, and keeps the jobs for a claim. If acknowledgements
 * may be lost, the next commit fails.
 */
void locks_suspend(
    struct worker_context *context, struct worker_partition *partition, int rc, int64_t now_ns);

/** Puts the claims into a request, with memory from `arena`. Returns 0 or NO_MEMORY. */
int locks_fill_claims(struct worker_partition *partition, struct arena *arena,
    struct share_fetch_request_topic_partition *request);

/** Applies the response to the claims, which were sent at `sent_ns`. */
void locks_end_claims(struct worker_context *context, struct worker_partition *partition,
    const struct share_fetch_response_topic_partition *response, int64_t sent_ns);

/** Gives up all jobs, for a reason that is logged. */
void locks_lose_all(
    struct worker_context *context, struct worker_partition *partition, const char *reason);

#endif
