/* SPDX-License-Identifier: Apache-2.0
 * Builds jobs. A job holds each key and value after its i32 length, which is -1 for a tombstone.
 */
#include "coordinator/state_log/job.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "coordinator/state_log/object.h"
#include "coordinator/state_log/state_log_internal.h"
#include "record/builder.h"

#include <stdlib.h>

enum {
    LENGTH_BYTES = 4,
    TOMBSTONES_MAX = 500, /* per job */
};

/* ---- jobs ------------------------------------------------------------------------------------ */

struct state_log_job *
state_log_job_new(struct state_log *log, int32_t partition)
{
    MUST(partition >= 0 && partition < log->partition_count);
    struct state_log_job *job = calloc(1, sizeof *job);
    if (!job) {
        err_no_memory();
        return NULL;
    }
    job->partition = &log->partitions[partition];
    buf_init(&job->records);
    return job;
}

void
state_log_job_free(struct state_log_job *job)
{
    fair_quota_release(&job->partition->state_log->space, &job->space);
    buf_fini(&job->records);
    free(job);
}

int32_t
state_log_job_partition(const struct state_log_job *job)
{
    return job->partition->index;
}

static int
put_bytes(struct buf *records, struct bytes bytes)
{
    uint8_t length[LENGTH_BYTES];
    bytes_put_i32(length, bytes.len);
    buf_put(records, length, sizeof length);
    if (bytes.len > 0)
        buf_put(records, bytes.data, (size_t)bytes.len);
    return buf_failed(records) ? err_no_memory() : 0;
}

static int
put_message(struct buf *records, const struct state_log_message *message)
{
    size_t at = records->length;
    int rc = put_bytes(records, (struct bytes){.len = -1});
    if (rc < 0 || !message || (rc = state_log_encode(message, records)) < 0)
        return rc;
    bytes_put_i32(records->data + at, (int32_t)(records->length - at - LENGTH_BYTES));
    return 0;
}

/** Counts the record that starts at `before`, or removes it if `rc` is an error. */
static int
end_record(struct state_log_job *job, size_t before, int rc)
{
    if (rc < 0) {
        job->records.length = before;
        return rc;
    }
    job->count++;
    job->bytes_max += job->records.length - before - 2 * LENGTH_BYTES + BUILDER_RECORD_OVERHEAD_MAX;
    return 0;
}

int
state_log_job_add(struct state_log_job *job, const struct state_log_message *key,
    const struct state_log_message *value)
{
    size_t before = job->records.length;
    int rc = put_message(&job->records, key);
    return end_record(job, before, rc < 0 ? rc : put_message(&job->records, value));
}

int
state_log_job_add_record(struct state_log_job *job, const struct state_log_record *record)
{
    size_t before = job->records.length;
    int rc = put_bytes(&job->records, record->key);
    return end_record(job, before, rc < 0 ? rc : put_bytes(&job->records, record->value));
}

static struct bytes
next_bytes(const struct state_log_job *job, size_t *at)
{
    const uint8_t *from = job->records.data + *at;
    int32_t n = bytes_get_i32(from);
    *at += LENGTH_BYTES + (n > 0 ? (size_t)n : 0);
    return (struct bytes){n < 0 ? NULL : from + LENGTH_BYTES, n};
}

bool
state_log_job_next_record(
    const struct state_log_job *job, size_t *at, struct state_log_record *record)
{
    if (*at >= job->records.length)
        return false;
    record->key = next_bytes(job, at);
    record->value = next_bytes(job, at);
    MUST(record->key.data && *at <= job->records.length);
    return true;
}

void
state_log_job_charge(struct state_log_job *job, const char *user, size_t bytes)
{
    fair_quota_charge(&job->partition->state_log->space, &job->space, user, (int64_t)bytes);
}

/* Stop at half the limit, to leave space for the record that crosses it. */
bool
state_log_job_is_full(const struct state_log_job *job)
{
    const struct state_log_partition *partition = job->partition;
    return job->count >= TOMBSTONES_MAX ||
           job->bytes_max >= state_log_batch_bytes_max(partition->state_log, partition->index) / 2;
}

int
state_log_job_continue(struct state_log_job **job)
{
    const struct state_log_partition *partition = (*job)->partition;
    struct state_log_job *next = state_log_job_new(partition->state_log, partition->index);
    if (!next)
        return -BUS_ERR_NO_MEMORY;
    next->continues = true;
    state_log_job_queue(*job, NULL);
    *job = next;
    return 0;
}

void
state_log_job_cancel_callback(struct state_log_job *job)
{
    job->callback.done = NULL;
}

/* ---- barriers -------------------------------------------------------------------------------- */

static void
on_barrier_done(void *context, int rc)
{
    struct state_log_barrier *barrier = context;
    barrier->job = NULL;
    barrier->rc = rc;
    task_wake(barrier->task);
}

void
state_log_barrier_start(
    struct state_log *log, int32_t partition, struct state_log_barrier *barrier, struct task *task)
{
    static const uint8_t key[] = {STATE_LOG_BARRIER >> 8, STATE_LOG_BARRIER & 0xff, 0, 0};
    const struct state_log_record tombstone = {{key, sizeof key}, {.len = -1}};
    *barrier = (struct state_log_barrier){.task = task};

    /* An unreplicated partition can have no other coordinator, so there is nothing to prove. */
    if (log->partition_count == 0 || log->partitions[partition].epoch < 0)
        return;

    struct state_log_job *job = state_log_job_new(log, partition);
    barrier->rc = job ? state_log_job_add_record(job, &tombstone) : -BUS_ERR_NO_MEMORY;
    if (barrier->rc == 0)
        state_log_job_queue(
            barrier->job = job, &(struct state_log_callback){on_barrier_done, barrier});
    else if (job)
        state_log_job_free(job);
}

void
state_log_barrier_cancel(struct state_log_barrier *barrier)
{
    if (barrier->job)
        state_log_job_cancel_callback(barrier->job);
    barrier->job = NULL;
}
