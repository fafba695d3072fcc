/* SPDX-License-Identifier: Apache-2.0
 * Work that would hold up the loop, on another thread, for a request that may be gone before it is
 * done. Whoever has such work keeps an errand in front of what the work needs.
 *
 * Thread: the loop, but for `run` and `free`.
 */
#ifndef RUNTIME_ASYNC_JOB_H
#define RUNTIME_ASYNC_JOB_H

#include <stdbool.h>

struct task;
struct worker;

struct async_job {
    void (*run)(struct async_job *job);  /* on the worker's thread */
    void (*free)(struct async_job *job); /* on the thread that lets go of it last */

    /* Private. */
    struct task *task; /* woken when the job is done */
    int progress;
};

/**
 * Has it run by the worker; `task` is woken when it is done, unless errand_end() came first.
 * Failures: QUEUE_FULL, NO_MEMORY; then it may be started again, or ended.
 */
int async_job_start(struct async_job *job, struct task *task, struct worker *worker);

/** Whether it is done: what `run` has left behind may be read then. */
bool async_job_is_done(const struct async_job *job);

/** Forgets it, done or not. NULL is fine. */
void async_job_release(struct async_job *job);

#endif
