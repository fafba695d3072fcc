/* SPDX-License-Identifier: Apache-2.0
 * The partitions of __consumer_offsets: loading, appending, and waiting for flushes.
 *
 * A job is in one of three lists of its partition:
 *
 *     jobs --append--> pending --commit--> applied to the cache, and its callback runs
 *       +--rejected--> finished: its callback runs later, as does that of an empty job
 *
 * Jobs are appended and applied in the order of queueing, and none is split across batches. A job
 * that times out in `jobs` is dropped. One that times out in `pending` only loses its callback,
 * since it is in the log, and must be applied if it is committed.
 *
 * A partition appends only while it is `ready`. This file loads the unreplicated partitions, and
 * failover.c the replicated ones. See docs/design/metadata.md.
 */
#include "coordinator/state_log/log_writer.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "coordinator/state_log/entry.h"
#include "coordinator/state_log/failover.h"
#include "coordinator/state_log/object_internal.h"
#include "coordinator/state_log/replay.h"
#include "coordinator/state_log/state_log_internal.h"
#include "metastore/metastore.h"
#include "partition/log_cache.h"
#include "record/batch_header.h"
#include "record/builder.h"
#include "replication/commit_wait.h"
#include "runtime/clock_source.h"
#include "shm/append.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    RETRY_MS = 1000,               /* after a log could not be opened or read */
    FLUSH_CHECK_INTERVAL_MS = 100, /* polls a flush in case its notification is missed */
    FLUSH_TIMEOUT_MS = 5000,       /* for synchronous flushes */
    BATCH_BYTES_TARGET = 1 << 17,  /* jobs are combined into a batch up to this size */
};

static const struct metadata_image *
image_of(const struct state_log_partition *partition)
{
    return &partition->state_log->options.controller->image;
}

const struct partition_info *
state_log_partition_info(const struct state_log_partition *partition)
{
    const struct topic_image *topic =
        image_find_topic_by_id(image_of(partition), &partition->state_log->topic_id);
    return topic ? image_find_partition(topic, partition->index) : NULL;
}

static int64_t
now_ms(const struct state_log_partition *partition)
{
    const struct state_log_options *options = &partition->state_log->options;
    return clock_source_mono_ms(options->clock);
}

static void
retry_in(struct state_log_partition *partition, int64_t ms)
{
    partition->retry_ms = now_ms(partition) + ms;
}

/* ---- job lists ------------------------------------------------------------------------------- */

static struct state_log_job *
jobs_pop(struct state_log_job **jobs)
{
    struct state_log_job *job = *jobs;
    if (job)
        DL_DELETE(*jobs, job);
    return job;
}

static void
run_callback(struct state_log_job *job, int rc)
{
    struct state_log_callback callback = job->callback;
    job->callback.done = NULL;
    if (callback.done)
        callback.done(callback.context, rc);
}

/** Completes all jobs of a list with the error `rc` and frees them. */
static void
fail_jobs(struct state_log_job **jobs, int rc)
{
    MUST(rc < 0);
    for (struct state_log_job *job; (job = jobs_pop(jobs));) {
        run_callback(job, rc);
        state_log_job_free(job);
    }
}

size_t
state_log_batch_bytes_max(const struct state_log *log, int32_t index)
{
    const struct state_log_partition *partition = &log->partitions[index];
    if (!partition->log)
        return BATCH_BYTES_TARGET;
    /* The snapshot must be able to hold each record too. */
    return (size_t)min_i64(
        log_options(partition->log)->max_message_bytes, METASTORE_VALUE_BYTES_MAX);
}

void
state_log_job_queue(struct state_log_job *job, const struct state_log_callback *callback)
{
    struct state_log_partition *partition = job->partition;
    struct state_log *log = partition->state_log;
    int64_t timeout_ms = state_log_setting(log, BROKER_OFFSETS_COMMIT_TIMEOUT_MS);
    job->deadline_ms = now_ms(partition) + timeout_ms;
    if (callback)
        job->callback = *callback;

    if (job->count > 0)
        DL_APPEND(partition->jobs, job);
    else
        DL_APPEND(partition->finished, job);
    task_wake(&log->task);
}

static void
visit_jobs(const struct state_log_job *job, state_log_record_visit *visit, void *context)
{
    struct state_log_record record;
    for (; job; job = job->next)
        for (size_t at = 0; state_log_job_next_record(job, &at, &record);)
            visit(context, &record);
}

bool
state_log_has_pending(const struct state_log *log, int32_t partition)
{
    return log->partitions[partition].jobs || log->partitions[partition].pending;
}

void
state_log_each_pending(
    struct state_log *log, int32_t partition, state_log_record_visit *visit, void *context)
{
    for (int32_t i = 0; i < log->partition_count; i++) {
        if (partition >= 0 && i != partition)
            continue;
        for (struct pending_batch *batch = log->partitions[i].pending; batch; batch = batch->next)
            visit_jobs(batch->jobs, visit, context);
        visit_jobs(log->partitions[i].jobs, visit, context);
    }
}

/* ---- loading --------------------------------------------------------------------------------- */

/** Replays an unreplicated log to its end. */
static int
replay_log(struct state_log_partition *partition)
{
    struct log_bounds bounds;
    int rc = log_bounds(partition->log, &bounds);
    if (rc == 0)
        rc = state_log_partition_replay(partition, bounds.end_offset);
    if (rc == STATE_LOG_AWAITS_REPAIR) /* the log is about to become unreplicated */
        rc = -BUS_ERR_CORRUPT_MESSAGE;
    if (rc != 0 || bounds.durable_offset >= bounds.end_offset)
        return rc;

    /* A crash may have left unflushed records. They must not be visible before they are durable. */
    if (bounds.state == SHM_STATE_OFFLINE)
        return err_set(
            BUS_ERR_KAFKA_STORAGE_ERROR, "the partition is offline after a failed flush");
    rc = log_flush(
        partition->log, bounds.end_offset, clock_mono_ns() + FLUSH_TIMEOUT_MS * NS_PER_MS);
    return rc == LOG_FLUSH_TIMED_OUT ? err_set(BUS_ERR_REQUEST_TIMED_OUT, "the flush timed out")
                                     : rc;
}

void
state_log_partition_close_log(struct state_log_partition *partition)
{
    wait_list_remove(&partition->load_waiter);
    if (partition->log)
        log_cache_unpin(partition->handle);
    partition->log = NULL;
    partition->handle = NULL;
}

static int
pin_log(struct state_log_partition *partition, const struct topic_image *topic)
{
    int rc = log_cache_get(
        partition->state_log->options.cache, topic, partition->index, &partition->handle);
    if (rc < 0)
        return rc;
    log_cache_pin(partition->handle);
    partition->log = partition->handle->log;
    return 0;
}

/**
 * Requests the flush for which replay_log() would block, and returns true until it has ended. A log
 * that has lost its other replicas in a reassignment may end with unflushed records.
 */
static bool
awaits_flush(struct state_log_partition *partition)
{
    struct log_bounds bounds;
    if (!partition->state_log->started || !log_cache_flushes_on_ack(partition->handle) ||
        log_bounds(partition->log, &bounds) < 0 || bounds.state != SHM_STATE_OPEN ||
        bounds.durable_offset >= bounds.end_offset)
        return false;
    log_cache_request_flush(partition->handle, bounds.end_offset);
    return true;
}

/** Opens the log and replays the records that are not in the cache yet. */
static int
load_partition(struct state_log_partition *partition, const struct topic_image *topic)
{
    MUST(!partition->ready && !partition->pending);
    int rc = partition->log ? 0 : pin_log(partition, topic);

    /* After a reassignment to one replica, wait until the replication layer has released the log,
     * which clears SHM_FLAG_REPLICATED, and until the log is flushed. */
    if (rc == 0 &&
        (log_options(partition->log)->flags & SHM_FLAG_REPLICATED || awaits_flush(partition))) {
        retry_in(partition, LOG_RETRY_MS);
        return -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
    }

    /* If the log has lost records, their offsets may be reused only in a new leader epoch. */
    if (rc == 0)
        rc = log_cache_count_loss(partition->handle);
    if (rc == 0)
        rc = replay_log(partition);
    if (rc == 0)
        rc = state_log_partition_load(partition, -1);

    if ((partition->load_error = rc) < 0) {
        trace(TRACE_ERROR,
            OFFSETS_TOPIC "-%" PRId32
                          " cannot be read; its groups are unavailable until it can: %s",
            partition->index, err_text());
        state_log_partition_close_log(partition);
        retry_in(partition, RETRY_MS);
        return rc;
    }

    partition->retry_ms = -1;
    return 0;
}

int
state_log_partitions_open(struct state_log *log, const struct topic_image *topic)
{
    MUST(!log->partitions && topic->partition_count > 0);
    log->partitions = calloc((size_t)topic->partition_count, sizeof *log->partitions);
    if (!log->partitions)
        return err_no_memory();

    log->partition_count = topic->partition_count;
    log->topic_id = topic->id;
    for (int32_t i = 0; i < log->partition_count; i++) {
        struct state_log_partition *partition = &log->partitions[i];
        *partition = (struct state_log_partition){
            .state_log = log, .index = i, .applied = -1, .round_applied = -1, .retry_ms = -1};
    }
    return 0;
}

/* ---- appending ------------------------------------------------------------------------------ */

static int
put_records(struct batch_builder *builder, const struct state_log_job *job, int64_t wall_ms)
{
    struct state_log_record raw;
    int rc = 0;
    for (size_t at = 0; rc == 0 && state_log_job_next_record(job, &at, &raw);) {
        struct builder_record record = {.ts = wall_ms,
            .key = raw.key.data,
            .key_bytes = raw.key.len,
            .value = raw.value.data,
            .value_bytes = raw.value.len};
        rc = builder_append(builder, &record);
    }
    return rc == BUILDER_FULL
               ? err_set(BUS_ERR_INVALID_COMMIT_OFFSET_SIZE, "the records do not fit in one batch")
               : rc;
}

/** Selects the jobs before `*end` for the next batch, at least one. Returns their maximum size. */
static size_t
select_jobs(const struct state_log_partition *partition, const struct state_log_job **end)
{
    MUST(partition->jobs);
    const struct state_log_job *job = partition->jobs;
    size_t bytes = BATCH_HEADER_BYTES + job->bytes_max;
    size_t target = log_options(partition->log)->max_message_bytes;
    if (target > BATCH_BYTES_TARGET)
        target = BATCH_BYTES_TARGET;

    for (job = job->next; job && bytes + job->bytes_max <= target; job = job->next)
        bytes += job->bytes_max;
    *end = job;
    return bytes;
}

static int
build_batch(const struct state_log_partition *partition, struct batch_builder *builder,
    uint32_t *offsets, const struct state_log_job **end)
{
    const struct state_log_options *options = &partition->state_log->options;
    int64_t wall_ms = clock_source_wall_ms(options->clock);
    size_t bytes = select_jobs(partition, end);
    int rc = builder_init(builder, bytes, bytes);
    *offsets = 0;
    for (const struct state_log_job *job = partition->jobs; rc == 0 && job != *end;
         job = job->next) {
        rc = put_records(builder, job, wall_ms);
        *offsets += (uint32_t)job->count;
    }
    return rc;
}

/** Moves the jobs before `end` into a new pending batch. */
static void
add_pending_batch(struct state_log_partition *partition, const struct state_log_job *end,
    struct pending_batch *pending)
{
    MUST(partition->jobs != end);
    while (partition->jobs != end) {
        struct state_log_job *job = jobs_pop(&partition->jobs);
        DL_APPEND(pending->jobs, job);
    }
    DL_APPEND(partition->pending, pending);
}

/** Appends one batch. Returns 0, LOG_APPEND_BUSY, or an error for the jobs before `*end`. */
static int
append_batch(struct state_log_partition *partition, const struct state_log_job **end)
{
    struct batch_builder builder = {0};
    struct append_batch batch = {.flush = true};
    struct append_result result;
    struct pending_batch *pending = calloc(1, sizeof *pending);
    const void *bytes;

    int rc = build_batch(partition, &builder, &batch.offset_count, end);
    if (rc == 0 && !pending)
        rc = err_no_memory();
    if (rc == 0)
        rc = builder_finish(&builder, &bytes, &batch.size_bytes);
    if (rc == 0 && batch.size_bytes > METASTORE_VALUE_BYTES_MAX)
        rc = err_set(BUS_ERR_MESSAGE_TOO_LARGE, "a change may have at most %d bytes",
            METASTORE_VALUE_BYTES_MAX);

    if (rc == 0) {
        batch.bytes = bytes;
        pending->commit.task = &partition->state_log->task;
        rc = commit_wait_append(&pending->commit, partition->handle, &batch, 0, &result);
    }

    if (rc == LOG_APPENDED)
        add_pending_batch(partition, *end, pending);
    else
        free(pending);
    builder_fini(&builder);
    return rc;
}

/** Maps an append error to the error that is reported to the client. */
static int
map_append_error(int rc)
{
    switch (rc) {
    case -BUS_ERR_MESSAGE_TOO_LARGE:
    case -BUS_ERR_RECORD_LIST_TOO_LARGE:
    case -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE:
        return -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE;
    case -BUS_ERR_NO_MEMORY:
        return rc;
    case -BUS_ERR_NOT_LEADER_OR_FOLLOWER:
        return -BUS_ERR_NOT_COORDINATOR;
    default:
        return -BUS_ERR_COORDINATOR_NOT_AVAILABLE;
    }
}

/** Fails the jobs before `end`, which could not be appended, and any jobs that continue them. */
static void
reject_jobs(struct state_log_partition *partition, const struct state_log_job *end, int rc)
{
    MUST(rc < 0);
    /* The loss of leaders and replicas is logged where it is noticed. */
    bool is_logged = rc == -BUS_ERR_NOT_LEADER_OR_FOLLOWER || rc == -BUS_ERR_NOT_ENOUGH_REPLICAS;
    trace(is_logged ? TRACE_DEBUG : TRACE_ERROR,
        OFFSETS_TOPIC "-%" PRId32 ": cannot append offsets or group metadata: %s", partition->index,
        err_text());

    while (end && end->continues)
        end = end->next;
    while (partition->jobs != end) {
        struct state_log_job *job = jobs_pop(&partition->jobs);
        job->rc = map_append_error(rc);
        DL_APPEND(partition->finished, job);
    }
}

static void
notify_finished(struct state_log_partition *partition)
{
    struct state_log_job *job;
    while ((job = jobs_pop(&partition->finished))) {
        if (job->rc < 0)
            err_set((enum bus_err)(-job->rc),
                OFFSETS_TOPIC "-%" PRId32 " rejected the append: it has too few in-sync replicas, "
                              "another leader or a full disk, or the busd log shows an error",
                partition->index);
        run_callback(job, job->rc);
        state_log_job_free(job);
    }
}

static void
append_all(struct state_log_partition *partition)
{
    MUST(partition->ready && partition->log);
    bool appended = false;
    while (partition->jobs) {
        const struct state_log_job *end;
        int rc = append_batch(partition, &end);
        if (rc == LOG_APPEND_BUSY) {
            retry_in(partition, LOG_RETRY_MS);
            break;
        }
        if (rc < 0)
            reject_jobs(partition, end, rc);
        appended = appended || rc == 0;
    }

    /* The check of the newest batch requests one flush for all of them. */
    if (appended && commit_wait_check(&partition->pending->prev->commit) != REPLICA_PENDING)
        task_wake(&partition->state_log->task);
}

/* ---- pending batches ------------------------------------------------------------------------- */

/* Applies the jobs of a committed batch, and runs their callbacks. */
static void
complete_batch(struct state_log_partition *partition, struct pending_batch *pending)
{
    struct state_log_job *job;
    while ((job = jobs_pop(&pending->jobs))) {
        struct state_log_record raw;
        int rc = 0;
        for (size_t at = 0; rc == 0 && state_log_job_next_record(job, &at, &raw);)
            rc = state_log_apply(partition->state_log, &raw, fair_quota_user(&job->space));
        if (rc < 0)
            state_log_partition_unload(partition); /* the cache is now behind the log: replay it */
        run_callback(job, rc);
        state_log_job_free(job);
    }

    if (partition->ready)
        partition->applied = pending->commit.end_offset;
}

static struct pending_batch *
pending_pop(struct state_log_partition *partition)
{
    MUST(partition->pending);
    struct pending_batch *pending = partition->pending;
    DL_DELETE(partition->pending, pending);
    commit_wait_end(&pending->commit);
    return pending;
}

void
state_log_partition_fail_jobs(struct state_log_partition *partition, int rc)
{
    while (partition->pending) {
        struct pending_batch *pending = pending_pop(partition);
        fail_jobs(&pending->jobs, rc);
        free(pending);
    }
    fail_jobs(&partition->jobs, rc);
}

/** Takes the partition offline after a permanent flush failure, and fails all its jobs. */
static void
go_offline(struct state_log_partition *partition)
{
    partition->failed = true;
    state_log_partition_unload(partition);
    partition->retry_ms = -1;
    err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
        OFFSETS_TOPIC "-%" PRId32 " could not be flushed and is offline: see the busd log",
        partition->index);
    state_log_partition_fail_jobs(partition, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
}

/**
 * Completes the committed batches, oldest first. After a storage error, only a replay shows which
 * of the pending batches the log still has. After any other error, they stay pending while their
 * callbacks time out.
 */
static void
complete_committed_batches(struct state_log_partition *partition)
{
    bool is_replicated = partition->epoch >= 0;
    int rc = 0;
    /* An unreplicated partition completes its batches even when unloaded, because it is loaded
     * again only once none is pending. A replicated one resigns instead. */
    while (partition->pending && (partition->ready || !is_replicated)) {
        if ((rc = commit_wait_check(&partition->pending->commit)) != 0)
            break;
        struct pending_batch *pending = pending_pop(partition);
        complete_batch(partition, pending);
        free(pending);
    }

    if (rc == -BUS_ERR_KAFKA_STORAGE_ERROR && is_replicated)
        state_log_resign(partition);
    else if (rc == -BUS_ERR_KAFKA_STORAGE_ERROR)
        go_offline(partition);
    partition->flush_check_ms = now_ms(partition) + FLUSH_CHECK_INTERVAL_MS;
}

/* ---- running a partition --------------------------------------------------------------------- */

/** Fails queued jobs that are past their deadline, and runs the callbacks of overdue flushes. */
static void
time_out_jobs(struct state_log_partition *partition)
{
    struct state_log_job *remaining = NULL, *job;
    int64_t now = now_ms(partition);
    for (bool late = false; (job = jobs_pop(&partition->jobs));) {
        late = now >= job->deadline_ms || (late && job->continues);
        if (!late) {
            DL_APPEND(remaining, job);
            continue;
        }
        err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
            OFFSETS_TOPIC "-%" PRId32 ": the append timed out", partition->index);
        run_callback(job, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
        state_log_job_free(job);
    }

    /* A callback may have queued more jobs; keep those after the remaining ones. */
    DL_CONCAT(remaining, partition->jobs);
    partition->jobs = remaining;

    /* An appended job may still be committed, so it stays pending without its callback. */
    for (struct pending_batch *pending = partition->pending; pending; pending = pending->next)
        for (job = pending->jobs; job; job = job->next)
            if (job->callback.done && now >= job->deadline_ms) {
                err_set(BUS_ERR_REQUEST_TIMED_OUT,
                    OFFSETS_TOPIC "-%" PRId32 ": the flush or the replication timed out",
                    partition->index);
                run_callback(job, -BUS_ERR_REQUEST_TIMED_OUT);
            }
}

static void
run_unreplicated(struct state_log_partition *partition)
{
    struct state_log *log = partition->state_log;
    const struct topic_image *topic = image_find_topic(image_of(partition), OFFSETS_TOPIC);
    bool due = partition->retry_ms >= 0 && now_ms(partition) >= partition->retry_ms;
    /* Load the partition, unless a failed attempt is in its backoff. Pending batches must end
     * first, or the replay would apply their records too. */
    if (!partition->ready && !partition->pending && (partition->retry_ms < 0 || due) &&
        load_partition(partition, topic) == 0) {
        log->cache->on_ready(log->cache_context);
        /* A single broker has served its names before it created the topic, so none have moved. But
         * a log with records may have come from another broker that was removed since, and its
         * groups must be restored. */
        if (!state_log_is_single_broker(log) || partition->applied > 0)
            log->cache->on_names_moved(log->cache_context);
    }

    /* While the partition is ready, retry_ms is the backoff after a busy append. */
    if (partition->ready) {
        if (due)
            partition->retry_ms = -1;
        if (partition->jobs && partition->retry_ms < 0)
            append_all(partition);
    }
    complete_committed_batches(partition);
}

void
state_log_partition_run(struct state_log_partition *partition)
{
    const struct partition_info *info = state_log_partition_info(partition);
    if (!info || partition->failed)
        return;

    if (!image_has_local_replica(image_of(partition), info)) {
        state_log_follow_assignment(partition);
    } else if (info->replica_count > 1) {
        state_log_follow_role(partition);
        if (partition->ready && partition->jobs)
            append_all(partition);
        complete_committed_batches(partition);
    } else {
        run_unreplicated(partition);
    }

    notify_finished(partition);
    if (partition->jobs || partition->pending)
        time_out_jobs(partition);
}

int64_t
state_log_partition_deadline_ms(const struct state_log_partition *partition)
{
    int64_t deadline = partition->retry_ms;
    if (partition->jobs && (deadline < 0 || partition->jobs->deadline_ms < deadline))
        deadline = partition->jobs->deadline_ms;
    if (partition->pending && (deadline < 0 || partition->flush_check_ms < deadline))
        deadline = partition->flush_check_ms;
    return deadline;
}

void
state_log_append_partition(struct state_log *log, int32_t index)
{
    if (index >= log->partition_count)
        return;
    struct state_log_partition *partition = &log->partitions[index];
    if (partition->ready && state_log_check_leader(partition) == 0)
        append_all(partition);
}

void
state_log_append_now(struct state_log *log)
{
    for (int32_t i = 0; i < log->partition_count; i++) {
        struct state_log_partition *partition = &log->partitions[i];
        struct log_bounds bounds;
        if (!partition->ready || !partition->jobs)
            continue;

        partition->retry_ms = -1;
        append_all(partition);
        if (log_cache_flushes_on_ack(partition->handle) && log_bounds(partition->log, &bounds) == 0)
            partition->urgent_end = bounds.end_offset;
    }
}

bool
state_log_is_flushing(const struct state_log *log)
{
    for (int32_t i = 0; i < log->partition_count; i++) {
        const struct state_log_partition *partition = &log->partitions[i];
        struct log_bounds bounds;
        if (partition->log && partition->epoch < 0 && log_bounds(partition->log, &bounds) == 0 &&
            bounds.state == SHM_STATE_OPEN &&
            bounds.durable_offset < min_i64(partition->urgent_end, bounds.end_offset))
            return true;
    }
    return false;
}

/** Appends the queued jobs and waits for the flush. Returns 0 or a negative error. */
static int
flush_jobs(struct state_log_partition *partition)
{
    struct log_bounds bounds;
    if (!partition->ready)
        return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
            OFFSETS_TOPIC "-%" PRId32 " is not writable", partition->index);

    partition->retry_ms = -1;
    append_all(partition);
    if (!partition->pending || !log_cache_flushes_on_ack(partition->handle))
        return 0;

    int rc = log_bounds(partition->log, &bounds);
    if (rc == 0)
        rc = log_flush(
            partition->log, bounds.end_offset, clock_mono_ns() + FLUSH_TIMEOUT_MS * NS_PER_MS);
    return rc == LOG_FLUSH_TIMED_OUT
               ? err_set(BUS_ERR_REQUEST_TIMED_OUT, OFFSETS_TOPIC ": the flush timed out")
               : rc;
}

void
state_log_partition_drain(struct state_log_partition *partition)
{
    const struct partition_info *info = state_log_partition_info(partition);
    if (info && info->replica_count == 1 && flush_jobs(partition) == 0)
        complete_committed_batches(partition);
    notify_finished(partition);
}

void
state_log_partitions_close(struct state_log *log, int rc)
{
    struct state_log_partition *partitions = log->partitions;
    int32_t count = log->partition_count;
    for (int32_t i = 0; i < count; i++)
        state_log_partition_unload(&partitions[i]);

    log->partitions = NULL;
    log->partition_count = 0;
    for (int32_t i = 0; i < count; i++) {
        struct state_log_partition *partition = &partitions[i];
        state_log_partition_fail_jobs(partition, rc);
        fail_jobs(&partition->finished, rc);
        state_log_partition_close_log(partition);
        state_log_entries_free(partition);
    }
    free(partitions);
}
