/* SPDX-License-Identifier: Apache-2.0 */
#include "runtime/async_job.h"

#include "runtime/task.h"
#include "runtime/worker.h"

#include <pthread.h>

enum progress {
    ERRAND_RUNNING,
    ERRAND_DONE,      /* the worker has let go of it */
    ERRAND_ABANDONED, /* the loop has: the worker frees it */
};

/* Guards `progress` of all jobs. It is held while a job wakes its task, so that the task cannot end
 * in between. Lock order: before the lock of the task queue. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static enum progress
get_progress(const struct errand *errand)
{
    pthread_mutex_lock(&lock);
    enum progress progress = errand->progress;
    pthread_mutex_unlock(&lock);
    return progress;
}

/** The worker's thread. */
static void
run(void *context)
{
    struct errand *errand = context;
    if (get_progress(errand) != ERRAND_ABANDONED)
        errand->run(errand);
    pthread_mutex_lock(&lock);
    bool abandoned = errand->progress == ERRAND_ABANDONED;
    errand->progress = ERRAND_DONE;
    if (!abandoned)
        task_wake(errand->task);
    pthread_mutex_unlock(&lock);
    if (abandoned)
        errand->free(errand);
}

int
errand_start(struct errand *errand, struct task *task, struct worker *worker)
{
    /* No lock is needed while no other thread has the job. */
    errand->task = task;
    errand->progress = ERRAND_RUNNING;
    int rc = worker_post(worker, run, errand);
    if (rc < 0)
        errand->progress = ERRAND_DONE;
    return rc;
}

bool
errand_is_done(const struct errand *errand)
{
    return get_progress(errand) == ERRAND_DONE;
}

void
errand_end(struct errand *errand)
{
    if (!errand)
        return;
    pthread_mutex_lock(&lock);
    bool done = errand->progress == ERRAND_DONE;
    errand->progress = ERRAND_ABANDONED;
    pthread_mutex_unlock(&lock);
    if (done)
        errand->free(errand);
}
