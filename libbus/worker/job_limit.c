/* SPDX-License-Identifier: Apache-2.0
 * The limit on a worker's unanswered jobs; see job_limit.h.
 */
#include "worker/job_limit.h"

#include "base/lock_check.h"
#include "base/math.h"
#include "worker/partition.h"

enum { DEFAULT_JOB_LIMIT = 16, WARNING_DELAY_S = 10 };

int64_t
job_limit_count_unanswered(const struct worker_context *context)
{
    MUST_HOLD(context->lock);

    int64_t count = 0;
    for (size_t i = 0; i < context->count; i++) {
        const struct jobs *jobs = &context->partitions[i]->jobs;
        for (size_t j = 0; j < jobs->count; j++)
            count += job_is_unanswered(&jobs->items[j]);
    }
    return count;
}

/*
 * A program that forgets to answer its jobs would stop at the limit without a sign, until their
 * locks end half an hour later. libbus cannot distinguish it from one with slow jobs, so it warns
 * only once, with a hint for each case.
 */
static void
warn_of_long_wait(struct job_limit *limit, const struct worker_context *context,
    struct worker_poll *poll, int64_t now_ns)
{
    int64_t due_ns = limit->reached_ns + WARNING_DELAY_S * 1000 * NS_PER_MS;
    if (now_ns < due_ns) {
        poll->due_ns = min_i64(poll->due_ns, due_ns);
        return;
    }

    limit->logged_wait = true;
    client_warn(context->readers->bus,
        "queue %s: the worker takes no more jobs, because it has held %lld without an answer for "
        "%d s: accept, retry or reject each job; if they are just slow, set max.poll.records to "
        "the number that run at once",
        context->readers->settings->group_id, (long long)job_limit_count_unanswered(context),
        WARNING_DELAY_S);
}

int
job_limit_check(struct job_limit *limit, const struct worker_context *context,
    struct worker_poll *poll, int64_t now_ns)
{
    MUST_HOLD(context->lock);

    int64_t configured = context->readers->settings->max_poll_records;
    int64_t jobs_max = configured;
    if (configured == 0)
        jobs_max = max_i64(DEFAULT_JOB_LIMIT, max_i64(poll->max, poll->concurrency));

    int64_t available = jobs_max - job_limit_count_unanswered(context);
    if (available > 0) {
        limit->reached_ns = 0;
        return (int)min_i64(available, poll->max);
    }

    if (limit->reached_ns == 0)
        limit->reached_ns = now_ns;

    /* A program that has chosen its limit expects to wait there. */
    bool is_default = configured == 0 && poll->concurrency == 0;
    if (is_default && !limit->logged_wait)
        warn_of_long_wait(limit, context, poll, now_ns);
    return 0;
}
