/* SPDX-License-Identifier: Apache-2.0
 * Asynchronous jobs: run CPU-heavy work for a request on a worker thread, so that it does not block
 * the event loop. The request may be cancelled while the job runs; whichever side finishes last
 * frees the job. Embed struct async_job as the first member of the job's state.
 *
 * Thread: event loop, except for the `run` and `free` callbacks.
 */
#ifndef RUNTIME_ASYNC_JOB_H
#define RUNTIME_ASYNC_JOB_H

#include <stdbool.h>

struct task;
struct worker;

struct async_job {
    void (*run)(struct async_job *job);  /* called on the worker thread */
    void (*free)(struct async_job *job); /* called by the last thread to release the job */

    /* Private. */
    struct task *task; /* woken when the job is done */
    int progress;
};

/**
 * Queues the job on `worker`. `task` is woken when the job is done, unless async_job_release() is
 * called first. Returns 0, QUEUE_FULL or NO_MEMORY; after a failure, the job may be started again
 * or released.
 */
int async_job_start(struct async_job *job, struct task *task, struct worker *worker);

/** Returns true once the job has completed; the results of `run` may then be read. */
bool async_job_is_done(const struct async_job *job);

/** Releases the job, cancelling it if it has not completed. `job` may be NULL. */
void async_job_release(struct async_job *job);

#endif
