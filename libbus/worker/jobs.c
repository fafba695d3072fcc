/* SPDX-License-Identifier: Apache-2.0
 * The jobs of one partition; see jobs.h.
 */
#include "worker/jobs.h"

#include "base/array.h"
#include "base/err.h"

#include <stdlib.h>
#include <string.h>

struct job *
jobs_add(struct jobs *jobs, const struct job *job)
{
    if (jobs->count == jobs->capacity &&
        !ARRAY_RESERVE(jobs->items, jobs->capacity, jobs->count + 1))
        return NULL;
    jobs->items[jobs->count] = *job;
    return &jobs->items[jobs->count++];
}

static int
compare_id(const void *key, const void *item)
{
    uint64_t id = *(const uint64_t *)key, other = ((const struct job *)item)->id;
    return (id > other) - (id < other);
}

struct job *
jobs_find(const struct jobs *jobs, uint64_t id)
{
    if (jobs->count == 0)
        return NULL;

    /* A worker that answers a batch looks up each of its jobs. Their ids are consecutive, and at
     * the end, so it needs no search. */
    struct job *last = &jobs->items[jobs->count - 1];
    uint64_t distance = last->id - id;
    if (distance < jobs->count && (last - distance)->id == id)
        return last - distance;

    size_t index =
        array_lower_bound(&id, jobs->items, jobs->count, sizeof *jobs->items, compare_id);
    return index < jobs->count && jobs->items[index].id == id ? &jobs->items[index] : NULL;
}

void
jobs_remove(struct jobs *jobs, struct job *job)
{
    const struct job *last = &jobs->items[--jobs->count];
    job_fini(job);
    memmove(job, job + 1, (size_t)(last - job) * sizeof *job);
}

void
jobs_set_ack(struct jobs *jobs, struct job *job, struct job_ack ack, int64_t now_ns)
{
    if (jobs->ack_count == 0)
        jobs->first_ack_ns = now_ns;
    jobs->ack_count += !job->has_ack;
    jobs->may_have_renewal |= ack.type == SHARE_ACK_RENEW;

    job->has_ack = true;
    job->ack = ack;
    if (ack.reason)
        job->ack.reason = strndup(ack.reason, SHARE_REASON_BYTES_MAX);
}

/* Returns true if the job's acknowledgement can be sent by extending `batch`. */
static bool
continues_batch(
    const struct job *job, const struct share_fetch_request_topic_partition_batch *batch)
{
    /* The reason of a batch applies only to its first record. */
    if (job->ack.reason)
        return false;

    return job->first == batch->last_offset + 1 &&
           (int8_t)job->ack.type == batch->acknowledge_types[0] &&
           job->ack.delay_ms == batch->delay_ms && job->ack.is_unseen == batch->unseen;
}

static int
compare_batches(const void *a, const void *b)
{
    const struct share_fetch_request_topic_partition_batch *left = a, *right = b;
    return (left->first_offset > right->first_offset) - (left->first_offset < right->first_offset);
}

/*
 * Sorts the batches, trims their overlaps, and returns their new number. Two of them overlap if a
 * lock ended early and the worker got the record again. The leader would then reject the whole
 * request.
 */
static int32_t
order_batches(struct share_fetch_request_topic_partition_batch *batches, int32_t count)
{
    int32_t kept = 0;
    qsort(batches, (size_t)count, sizeof *batches, compare_batches);
    for (int32_t i = 0; i < count; i++) {
        if (kept > 0 && batches[i].first_offset <= batches[kept - 1].last_offset)
            batches[i].first_offset = batches[kept - 1].last_offset + 1;
        if (batches[i].first_offset <= batches[i].last_offset)
            batches[kept++] = batches[i];
    }
    return kept;
}

int
jobs_take_acks(struct jobs *jobs, int64_t now_ns, struct arena *arena,
    struct share_fetch_request_topic_partition *request)
{
    struct share_fetch_request_topic_partition_batch *batches =
        arena_array(arena, jobs->ack_count, sizeof *batches);
    int8_t *types = arena_alloc(arena, jobs->ack_count);
    if (!batches || !types)
        return -BUS_ERR_NO_MEMORY;

    int32_t count = 0;
    for (size_t i = 0; i < jobs->count; i++) {
        struct job *job = &jobs->items[i];
        if (job->has_ack && count > 0 && continues_batch(job, &batches[count - 1])) {
            batches[count - 1].last_offset = job->end - 1;
        } else if (job->has_ack) {
            types[count] = (int8_t)job->ack.type;
            batches[count] =
                (struct share_fetch_request_topic_partition_batch){job->first, job->end - 1,
                    &types[count], 1, job->ack.delay_ms, job->ack.is_unseen, job->ack.reason};
            count++;
        }

        /* An answered job stays until the response. If the request fails, it may be sent again. */
        if (job->has_ack) {
            job->sent = job_is_running(job) ? JOB_SENT_RENEWAL : JOB_SENT_ANSWER;
            job->renewed_ns = now_ns;
            job->has_ack = false;
        }
    }

    jobs->ack_count = 0;
    jobs->may_have_renewal = false;
    request->acknowledgement_batches = batches;
    request->acknowledgement_batches_count = order_batches(batches, count);
    return 0;
}

bool
jobs_end_request(struct jobs *jobs, int64_t lock_ns)
{
    size_t count = jobs->count;
    jobs->count = 0;
    for (size_t i = 0; i < count; i++) {
        struct job *job = &jobs->items[i];
        if (job->sent == JOB_SENT_ANSWER) {
            job_fini(job);
            continue;
        }

        /* Count from the sending of the renewal, so that the lock ends here no later than at the
         * leader. */
        if (job->sent == JOB_SENT_RENEWAL && lock_ns > 0)
            job->lock_end_ns = job->renewed_ns + lock_ns;
        job->sent = JOB_SENT_NOTHING;
        jobs->items[jobs->count++] = *job;
    }
    return jobs->count < count;
}

bool
jobs_have_answer(const struct jobs *jobs)
{
    for (size_t i = 0; i < jobs->count; i++)
        if (!job_is_running(&jobs->items[i]))
            return true;
    return false;
}

void
jobs_clear(struct jobs *jobs)
{
    for (size_t i = 0; i < jobs->count; i++)
        job_fini(&jobs->items[i]);
    free(jobs->items);
    *jobs = (struct jobs){0};
}
