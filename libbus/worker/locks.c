/* SPDX-License-Identifier: Apache-2.0
 * Keeps the locks of a partition's jobs; see locks.h.
 *
 * When a session or a leader fails, locks_suspend() sets the partition's `must_claim`. Only claims
 * are then sent for it, until locks_end_claims() has learned which jobs the worker still has. A new
 * leader waits a few seconds for the claims before it delivers those jobs to other workers, and the
 * worker gives a job up before that wait ends. See docs/design/queues.md.
 */
#include "worker/locks.h"

#include "base/lock_check.h"
#include "base/math.h"
#include "worker/page.h"

#include <stdlib.h>

/** Removes the jobs whose locks end by `end_ns`, and reports the first. */
static void
remove_lost(struct worker_context *context, struct worker_partition *partition, int64_t end_ns,
    const char *reason)
{
    struct jobs *jobs = &partition->jobs;
    size_t kept = 0;
    bool is_logged = false;
    for (size_t i = 0; i < jobs->count; i++) {
        const struct job *job = &jobs->items[i];
        /* If the job's answer is in flight, the response decides what becomes of it. */
        if (job->lock_end_ns > end_ns || job->sent == JOB_SENT_ANSWER) {
            jobs->items[kept++] = *job;
            continue;
        }

        jobs->ack_count -= job->has_ack;
        job_fini(job);
        if (!job_is_delivered(job))
            continue;

        /* The application learns of a running job's loss when it answers. If it has answered
         * already, only a commit or the close can report it. */
        int rc = err_set(BUS_ERR_INVALID_RECORD_STATE,
            "%s-%d: the worker has lost the lock on offset %lld, which may be delivered again: %s",
            partition->topic, partition->index, (long long)job->first, reason);
        if (!job_is_unanswered(job))
            worker_save_failure(context, rc);

        /* An answer that was sent before the failure has almost always been stored, so it deserves
         * no warning in the log. */
        if (!is_logged && !job->was_answered)
            client_log(context->readers->bus, BUS_LOG_WARNING, "%s", err_text());
        is_logged |= !job->was_answered;
    }

    /* A poll may be waiting at the limit of jobs, or a commit for these answers. */
    if (kept < jobs->count)
        wait_word_wake(context->poll_word);
    jobs->count = kept;
    if (kept == 0 && !partition->is_unconfirmed)
        partition->commit = COMMIT_DONE;
}

void
locks_lose_all(
    struct worker_context *context, struct worker_partition *partition, const char *reason)
{
    MUST_HOLD(context->lock);
    remove_lost(context, partition, INT64_MAX, reason);
}

int64_t
locks_renewal_interval_ns(const struct worker_context *context)
{
    return min_i64(context->lock_ns / 3, SHARE_RENEW_MS * NS_PER_MS);
}

void
locks_renew_all(struct worker_partition *partition, int64_t now_ns)
{
    /* The time 0 makes the renewals overdue, so that they are sent without lingering. */
    struct jobs *jobs = &partition->jobs;
    for (size_t i = 0; i < jobs->count; i++)
        if (job_may_be_renewed(&jobs->items[i], now_ns))
            jobs_set_ack(jobs, &jobs->items[i], (struct job_ack){.type = SHARE_ACK_RENEW}, 0);
}

int64_t
locks_maintain(struct worker_context *context, struct worker_partition *partition, int64_t now_ns)
{
    MUST_HOLD(context->lock);

    struct jobs *jobs = &partition->jobs;
    int64_t interval_ns = locks_renewal_interval_ns(context);
    int64_t due_ns = INT64_MAX, renew_ns = INT64_MAX;

    remove_lost(context, partition, now_ns,
        partition->must_claim
            ? "its leader is not available"
            : "the job has exceeded max.job.duration.ms, busd was unreachable, or the worker or "
              "busd was stalled");

    for (size_t i = 0; i < jobs->count; i++) {
        const struct job *job = &jobs->items[i];
        if (job->sent != JOB_SENT_ANSWER)
            due_ns = min_i64(due_ns, job->lock_end_ns);
        if (job_may_be_renewed(job, now_ns))
            renew_ns = min_i64(renew_ns, job->renewed_ns + interval_ns);
    }
    if (renew_ns > now_ns)
        return min_i64(due_ns, renew_ns);

    /* Once one renewal is due, renew all jobs in the same request. */
    locks_renew_all(partition, now_ns);
    return due_ns;
}

/* ---- claims ---------------------------------------------------------------------------------- */

/** Returns true if the partition's only replica is on the worker's own host. */
static bool
has_only_local_replica(
    const struct worker_context *context, const struct worker_partition *partition)
{
    return partition->sole_replica >= 0 && partition->sole_replica == context->local_node &&
           !conn_is_forwarded(context->readers->bus->conn);
}

void
locks_suspend(
    struct worker_context *context, struct worker_partition *partition, int rc, int64_t now_ns)
{
    MUST_HOLD(context->lock);

    struct jobs *jobs = &partition->jobs;
    /* Answers that the leader has applied but not stored may be lost with it. Their jobs have been
     * removed here, so they cannot be sent again, and the application must get an error. */
    bool may_be_lost = partition->is_unconfirmed;
    size_t kept = 0;
    jobs->ack_count = 0;

    for (size_t i = 0; i < jobs->count; i++) {
        struct job job = jobs->items[i];
        /* An answer in flight may not have arrived, so it is sent again after the claim. */
        job.has_ack |= job.sent == JOB_SENT_ANSWER;
        job.was_answered |= job.sent == JOB_SENT_ANSWER && partition->request == LISTED_AND_SENT;
        job.sent = JOB_SENT_NOTHING;

        /* If a release has arrived, another worker may be running the job by now, so it must not be
         * claimed. Nor are offsets that the application has never got. */
        bool is_released = job.was_answered && job.ack.type == SHARE_ACK_RELEASE;
        may_be_lost |= is_released;
        if (!job_is_delivered(&job) || is_released)
            continue;

        /* The job must be given up before a new leader stops waiting for claims. But if the local
         * broker has the only replica, no other worker can get the job while that is down, so it
         * may run up to its limit. A lock that has ended already must not be extended. */
        if (now_ns < job.lock_end_ns)
            job.lock_end_ns = has_only_local_replica(context, partition)
                                  ? max_i64(job.lock_end_ns, job.limit_ns)
                                  : min_i64(job.lock_end_ns, now_ns + SHARE_CLAIM_MS * NS_PER_MS);

        jobs->ack_count += job.has_ack;
        jobs->items[kept++] = job;
    }
    jobs->count = kept;

    /* A commit that is waiting goes on only for the answers that can still be sent. */
    if (may_be_lost)
        worker_partition_save_ack_error(context, partition, rc);
    if (!jobs_have_answer(jobs))
        partition->commit = COMMIT_DONE;
    else if (partition->commit == COMMIT_SENT)
        partition->commit = COMMIT_REQUESTED;

    /* The leader waits for each worker that has fetched, so claim even if there is no job. */
    worker_partition_drop_unread(context, partition);
    worker_page_drop(context, partition);
    partition->must_claim = partition->was_fetched;
    partition->request = NOT_LISTED;
    /* The count makes a server check which requests have been answered. A partition that was never
     * in a session has lost none. */
    counter_add(&context->readers->lost_sessions, partition->is_listed || partition->was_fetched);
    partition->is_listed = partition->is_unconfirmed = false;
    worker_wake_thread(context);
}

static int
compare_claims(const void *a, const void *b)
{
    const struct share_fetch_request_topic_partition_claim *left = a, *right = b;
    return (left->offset > right->offset) - (left->offset < right->offset);
}

int
locks_fill_claims(struct worker_partition *partition, struct arena *arena,
    struct share_fetch_request_topic_partition *request)
{
    struct jobs *jobs = &partition->jobs;
    if (!(request->claims = arena_array(arena, jobs->count, sizeof *request->claims)))
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < jobs->count; i++) {
        struct job *job = &jobs->items[i];
        job->sent = JOB_SENT_CLAIM;
        if (job_is_delivered(job))
            request->claims[request->claims_count++] =
                (struct share_fetch_request_topic_partition_claim){
                    job->first, (int16_t)job->deliveries, job->leader_epoch};
    }

    qsort(request->claims, (size_t)request->claims_count, sizeof *request->claims, compare_claims);
    request->is_returning = true;
    return 0;
}

static int
compare_granted(const void *key, const void *item)
{
    const struct job *job = key;
    const struct share_fetch_response_topic_partition_range *range = item;
    return (job->first > range->last_offset) - (job->first < range->first_offset);
}

void
locks_end_claims(struct worker_context *context, struct worker_partition *partition,
    const struct share_fetch_response_topic_partition *response, int64_t sent_ns)
{
    MUST_HOLD(context->lock);

    for (size_t i = 0; i < partition->jobs.count; i++) {
        struct job *job = &partition->jobs.items[i];
        if (job->sent != JOB_SENT_CLAIM)
            continue;

        bool is_granted =
            response->acquired_records_count > 0 &&
            bsearch(job, response->acquired_records, (size_t)response->acquired_records_count,
                sizeof *response->acquired_records, compare_granted);
        job->sent = JOB_SENT_NOTHING;
        job->lock_end_ns = is_granted ? sent_ns + context->lock_ns : 0;
    }

    partition->must_claim = false;
    remove_lost(context, partition, 0, "another worker has got it, or it is finished or deleted");
}
