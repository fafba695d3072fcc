/* SPDX-License-Identifier: Apache-2.0
 * Jobs: records that are appended atomically to one partition of the state log.
 * Thread: event loop.
 */
#ifndef COORDINATOR_STATE_LOG_JOB_H
#define COORDINATOR_STATE_LOG_JOB_H

#include "coordinator/state_log/format.h"
#include "coordinator/state_log/state_log.h"

struct state_log_job;
struct task;

/** The encoded key and value of a record. */
struct state_log_record {
    struct bytes key, value; /* value.len is -1 for a tombstone */
};

/* ---- jobs ------------------------------------------------------------------------------------ */

/**
 * The completion callback of a job. `done` is called once, by the state log's task or by
 * state_log_stop(), never from the call that queues the job. An `rc` of 0 means that the records
 * are durable and applied. Otherwise `rc` is a Kafka error, with details in err_text():
 * - REQUEST_TIMED_OUT: the result is unknown; the change may still take effect.
 * - NOT_COORDINATOR: the same, and another broker may now be the coordinator.
 * - INVALID_COMMIT_OFFSET_SIZE: the job exceeds the topic's batch size; nothing has changed.
 * - COORDINATOR_NOT_AVAILABLE, COORDINATOR_LOAD_IN_PROGRESS or UNKNOWN_SERVER_ERROR: nothing has
 *   changed.
 */
struct state_log_callback {
    void (*done)(void *context, int rc); /* may be NULL */
    void *context;
};

/**
 * Returns the partition for a name if jobs can be queued for it, or else an error of
 * state_log_ready(). On a single broker, the first call creates __consumer_offsets, and blocks.
 */
int32_t state_log_writable_partition(struct state_log *log, const char *name);

/** Returns the maximum size of a batch, and so of a job, in a partition. */
size_t state_log_batch_bytes_max(const struct state_log *log, int32_t partition);

/** Allocates an empty job for a partition. Returns NULL if out of memory. */
struct state_log_job *state_log_job_new(struct state_log *log, int32_t partition);

/** Frees a job that was not queued. */
void state_log_job_free(struct state_log_job *job);

/** Returns the partition of a job. */
int32_t state_log_job_partition(const struct state_log_job *job);

/** Adds a record, or a tombstone if `value` is NULL. Returns 0 or a negative error. */
int state_log_job_add(struct state_log_job *job, const struct state_log_message *key,
    const struct state_log_message *value);

/** Reserves `bytes` of the snapshot until the job ends, and names the user of its records. */
void state_log_job_charge(struct state_log_job *job, const char *user, size_t bytes);

/** Returns true if no more tombstones should be added to the job. */
bool state_log_job_is_full(const struct state_log_job *job);

/** Queues a job, which the state log then owns. `callback` is copied, and may be NULL. */
void state_log_job_queue(struct state_log_job *job, const struct state_log_callback *callback);

/**
 * Queues `*job` without a callback, and replaces it with an empty job that fails if that one does.
 * Returns 0, or NO_MEMORY with nothing changed.
 */
int state_log_job_continue(struct state_log_job **job);

/** Cancels the callback of a queued job that has not completed. The change still takes place. */
void state_log_job_cancel_callback(struct state_log_job *job);

/* ---- barriers -------------------------------------------------------------------------------- */

/**
 * A write without effect, which a deposed coordinator cannot commit. Its success proves that this
 * broker knew all changes of the partition when it started. Idle when zeroed.
 */
struct state_log_barrier {
    struct state_log_job *job; /* NULL once it has ended */
    int rc;                    /* then as for struct state_log_callback, or NO_MEMORY */
    struct task *task;
};

/**
 * Starts a barrier, which must not move, in a partition that is ready. Wakes `task` when it ends,
 * unless it ends at once, as it does if the partition is not replicated.
 */
void state_log_barrier_start(
    struct state_log *log, int32_t partition, struct state_log_barrier *barrier, struct task *task);

/** Ends a barrier, if it has not ended. */
void state_log_barrier_cancel(struct state_log_barrier *barrier);

#endif
