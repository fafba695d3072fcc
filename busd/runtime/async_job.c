/* SPDX-License-Identifier: Apache-2.0
 * Asynchronous jobs: the handover between the event loop and a worker thread.
 */
#include "runtime/async_job.h"

#include "runtime/task.h"
#include "runtime/worker.h"

#include <pthread.h>

enum progress {
    ASYNC_JOB_RUNNING,
    ASYNC_JOB_DONE,      /* released by the worker */
    ASYNC_JOB_ABANDONED, /* released by the event loop; the worker frees it */
};

/* Guards `progress` of all jobs. It is held while a job wakes its task, so that the task cannot end
 * in between. Lock order: before the lock of the task queue. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static enum progress
get_progress(const struct async_job *job)
{
    pthread_mutex_lock(&lock);
    enum progress progress = (enum progress)job->progress;
    pthread_mutex_unlock(&lock);
    return progress;
}

/** Runs the job unless it was cancelled. Thread: worker. */
static void
run(void *context)
{
    struct async_job *job = context;
    if (get_progress(job) != ASYNC_JOB_ABANDONED)
        job->run(job);

    pthread_mutex_lock(&lock);
    bool abandoned = job->progress == ASYNC_JOB_ABANDONED;
    job->progress = ASYNC_JOB_DONE;
    if (!abandoned)
        task_wake(job->task);
    pthread_mutex_unlock(&lock);

    if (abandoned)
        job->free(job);
}

int
async_job_start(struct async_job *job, struct task *task, struct worker *worker)
{
    /* No lock is needed while no other thread has the job. */
    job->task = task;
    job->progress = ASYNC_JOB_RUNNING;
    int rc = worker_post(worker, run, job);
    if (rc < 0)
        job->progress = ASYNC_JOB_DONE;
    return rc;
}

bool
async_job_is_done(const struct async_job *job)
{
    return get_progress(job) == ASYNC_JOB_DONE;
}

void
async_job_release(struct async_job *job)
{
    if (!job)
        return;

    pthread_mutex_lock(&lock);
    bool done = job->progress == ASYNC_JOB_DONE;
    job->progress = ASYNC_JOB_ABANDONED;
    pthread_mutex_unlock(&lock);
    if (done)
        job->free(job);
}
