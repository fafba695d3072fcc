/* SPDX-License-Identifier: Apache-2.0
 * The limit on a worker's unanswered jobs.
 *
 * A program that hands its jobs to a pool of threads polls much faster than it works. Without a
 * limit, it would lock the whole backlog, and the other workers would get nothing.
 *
 * Thread: any, with the worker's lock held. No function blocks.
 */
#ifndef WORKER_JOB_LIMIT_H
#define WORKER_JOB_LIMIT_H

#include "worker/context.h"
#include "worker/worker.h"

/** Starts zeroed. */
struct job_limit {
    int64_t reached_ns; /* since when polls have waited for an answer; 0: they do not */
    bool logged_wait;
};

/** Returns the number of jobs that the application has got, and has not answered. */
int64_t job_limit_count_unanswered(const struct worker_context *context);

/** Returns how many jobs the poll may take now. If none, it may lower `poll->due_ns`. */
int job_limit_check(struct job_limit *limit, const struct worker_context *context,
    struct worker_poll *poll, int64_t now_ns);

/** Records that a job was answered. Returns true if a poll waits for that, and must be woken. */
static inline bool
job_limit_on_answer(struct job_limit *limit)
{
    bool was_reached = limit->reached_ns != 0;
    limit->reached_ns = 0;
    return was_reached;
}

#endif
