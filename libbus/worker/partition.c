/* SPDX-License-Identifier: Apache-2.0
 * A worker's state of one partition; see partition.h.
 */
#include "worker/partition.h"

#include "base/array.h"
#include "base/list.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "reader/partition_reader.h"

#include <stdlib.h>
#include <string.h>

/* ---- unread records -------------------------------------------------------------------------- */

void
worker_partition_drop_unread(struct worker_context *context, struct worker_partition *partition)
{
    MUST_HOLD(context->lock);

    if (!partition->unread.ranges)
        return;
    DL_DELETE(context->unread, partition);
    free(partition->unread.ranges);
    free(partition->unread.batches);
    partition->unread = (struct unread){0};
}

/* Returns true if the ranges ascend without overlap, and come with records or their location. */
static bool
is_well_formed(const struct share_fetch_response_topic_partition *acquired)
{
    int64_t end = 0;
    for (int32_t i = 0; i < acquired->acquired_records_count; i++) {
        const struct share_fetch_response_topic_partition_range *range =
            &acquired->acquired_records[i];
        if (range->first_offset < end || range->last_offset < range->first_offset ||
            range->last_offset == INT64_MAX || range->delivery_count < 1)
            return false;
        end = range->last_offset + 1;
    }
    return acquired->location || acquired->records.len > 0;
}

void
worker_partition_set_epoch(
    struct worker_context *context, struct worker_partition *partition, int32_t leader_epoch)
{
    /* A new leader epoch may end all locks, even if the leader and its session stay. Count it as a
     * lost session, so that a server checks which requests have been answered. */
    counter_add(&context->readers->lost_sessions, leader_epoch != partition->leader_epoch);
    partition->leader_epoch = leader_epoch;
}

/* A busy worker releases such a job and gets it again many times, which needs only one warning. */
static void
log_running_alone(const struct worker_context *context, struct worker_partition *partition,
    const struct unread_range *range)
{
    if (range->end == partition->logged_alone_end)
        return;
    partition->logged_alone_end = range->end;

    client_log(context->readers->bus, BUS_LOG_WARNING,
        "%s-%d: the job at offset %lld runs alone, because earlier workers have died with it: "
        "this worker starts no other job of the queue meanwhile: check whether the job crashes its "
        "workers, or whether they need more time to stop",
        partition->topic, partition->index, (long long)range->first);
}

int
worker_partition_add_unread(struct worker_context *context, struct worker_partition *partition,
    const struct share_fetch_response_topic_partition *acquired, int64_t now_ns)
{
    MUST_HOLD(context->lock);

    /* A server takes from its page while its long poll is in flight. These records are older. */
    if (partition->unread.is_from_page)
        worker_partition_release_unread(context, partition, 0, now_ns);

    if (partition->unread.ranges || !is_well_formed(acquired))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "busd sent invalid ranges of acquired records");

    struct unread unread = {.count = (size_t)acquired->acquired_records_count,
        .lock_end_ns = now_ns + context->lock_ns,
        .leader_epoch = acquired->leader_epoch,
        .runs_alone = acquired->runs_alone,
        .since_ns = now_ns,
        .size = acquired->location ? 0 : (size_t)acquired->records.len};
    unread.ranges = malloc(unread.count * sizeof *unread.ranges);
    if (!unread.ranges || (unread.size > 0 && !(unread.batches = malloc(unread.size)))) {
        free(unread.ranges);
        return err_no_memory();
    }

    if (acquired->location)
        unread.location = *acquired->location;
    else
        memcpy(unread.batches, acquired->records.data, unread.size);
    for (size_t i = 0; i < unread.count; i++) {
        const struct share_fetch_response_topic_partition_range *range =
            &acquired->acquired_records[i];
        unread.ranges[i] = (struct unread_range){
            range->first_offset, range->last_offset + 1, range->delivery_count};
    }

    if (acquired->location)
        context->local_node = partition->leader;
    if (unread.runs_alone)
        log_running_alone(context, partition, &unread.ranges[0]);
    context->may_run_alone |= unread.runs_alone;
    partition->is_near_limit = acquired->is_near_limit;
    worker_partition_set_epoch(context, partition, unread.leader_epoch);

    partition->unread = unread;
    DL_APPEND(context->unread, partition);
    return 0;
}

struct job *
worker_partition_take_job(
    struct worker_context *context, struct worker_partition *partition, int64_t end)
{
    MUST_HOLD(context->lock);

    struct unread *unread = &partition->unread;
    struct unread_range *range = &unread->ranges[unread->at];
    struct job *job = jobs_add(&partition->jobs, &(struct job){.id = ++context->last_job_id,
                                                     .first = range->first,
                                                     .end = end,
                                                     .lock_end_ns = unread->lock_end_ns,
                                                     .leader_epoch = unread->leader_epoch,
                                                     .runs_alone = unread->runs_alone});
    if (!job)
        return NULL;

    range->first = end;
    if (end == range->end && ++unread->at == unread->count)
        worker_partition_drop_unread(context, partition);
    return job;
}

void
worker_partition_release_unread(struct worker_context *context, struct worker_partition *partition,
    int64_t failed_end, int64_t now_ns)
{
    MUST_HOLD(context->lock);

    const struct unread *unread = &partition->unread;
    int64_t since_ns = unread->since_ns;

    /* Locks that have ended need no release. The releases date from `since_ns`, so that records
     * which have already waited for a poll do not linger a second time. */
    while (unread->ranges && now_ns < unread->lock_end_ns) {
        const struct unread_range *range = &unread->ranges[unread->at];
        const struct job_ack release = {SHARE_ACK_RELEASE, .is_unseen = range->first >= failed_end};
        struct job *job = worker_partition_take_job(
            context, partition, release.is_unseen ? range->end : min_i64(range->end, failed_end));
        if (!job)
            break;
        jobs_set_ack(&partition->jobs, job, release, since_ns);
    }

    worker_partition_drop_unread(context, partition); /* without memory, the locks run out */
}

/* ---- failures -------------------------------------------------------------------------------- */

void
worker_partition_record_request(
    const struct worker_context *context, struct worker_partition *partition, int rc)
{
    MUST_HOLD(context->lock);
    stall_record(&partition->request_stall, context->readers->bus, rc, "take jobs from %s-%d",
        partition->topic, partition->index);
}

void
worker_partition_record_leaderless(
    const struct worker_context *context, struct worker_partition *partition)
{
    worker_partition_record_request(
        context, partition, err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "it has no leader"));
}

void
worker_partition_save_ack_error(
    struct worker_context *context, const struct worker_partition *partition, int rc)
{
    MUST_HOLD(context->lock);

    char reason[ERR_TEXT_BYTES_MAX];
    err_save(reason, sizeof reason);
    worker_save_failure(
        context, err_prefix(rc, "%s-%d: acknowledged records may be delivered again",
                     partition->topic, partition->index));
    err_restore(rc, reason);
}

void
worker_partition_fail_acks(
    struct worker_context *context, const struct worker_partition *partition, int rc)
{
    MUST_HOLD(context->lock);

    worker_partition_save_ack_error(context, partition, rc);
    client_log(context->readers->bus, BUS_LOG_WARNING,
        "%s-%d: acknowledged records may be delivered again: %s", partition->topic,
        partition->index, err_text());
}

/* ---- the table ------------------------------------------------------------------------------- */

struct worker_partition *
worker_partition_find(
    const struct worker_context *context, const struct uuid *topic_id, int32_t index)
{
    MUST_HOLD(context->lock);

    for (size_t i = 0; i < context->count; i++) {
        struct worker_partition *partition = context->partitions[i];
        if (partition->index == index && uuid_equal(&partition->topic_id, topic_id))
            return partition;
    }
    return NULL;
}

static int
add_partition(struct worker_context *context, const char *topic, int32_t index)
{
    struct worker_partition *partition = malloc(sizeof *partition);
    if (!partition || !ARRAY_RESERVE(context->partitions, context->capacity, context->count + 1)) {
        free(partition);
        return err_no_memory();
    }

    *partition = (struct worker_partition){
        .slot = context->count, .topic = topic, .index = index, .leader = -1};
    context->partitions[context->count++] = partition;
    return 0;
}

int
worker_partitions_add(struct worker_context *context, const char *topic, int32_t count)
{
    MUST_HOLD(context->lock);

    int32_t known = 0;
    for (size_t i = 0; i < context->count; i++)
        known += context->partitions[i]->topic == topic;

    int rc = 0;
    while (rc == 0 && known < count)
        rc = add_partition(context, topic, known++);
    return rc;
}

void
worker_partitions_free(struct worker_context *context)
{
    MUST_HOLD(context->lock);

    for (size_t i = 0; i < context->count; i++) {
        struct worker_partition *partition = context->partitions[i];
        worker_partition_drop_unread(context, partition);
        jobs_clear(&partition->jobs);
        reader_free(&partition->reader);
        free(partition);
    }
    free(context->partitions);
}
