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

struct errand {
    void (*run)(struct errand *errand);  /* on the worker's thread */
    void (*free)(struct errand *errand); /* on the thread that lets go of it last */

    /* Private. */
    struct task *task; /* woken when the job is done */
    int progress;
};

/**
 * Has it run by the worker; `task` is woken when it is done, unless errand_end() came first.
 * Failures: QUEUE_FULL, NO_MEMORY; then it may be started again, or ended.
 */
int errand_start(struct errand *errand, struct task *task, struct worker *worker);

/** Whether it is done: what `run` has left behind may be read then. */
bool errand_is_done(const struct errand *errand);

/** Forgets it, done or not. NULL is fine. */
void errand_end(struct errand *errand);

#endif
