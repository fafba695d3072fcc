/* SPDX-License-Identifier: Apache-2.0
 * Runs deferred work on the flusher. A job searches the open logs for queued work, so that a log
 * can be closed while the job waits for a thread.
 *
 *     WORK_NONE    -> WORK_QUEUED   log_defer()
 *     WORK_QUEUED  -> WORK_RUNNING  a job has pinned the log
 *     WORK_RUNNING -> WORK_NONE     the work is done, or must be requested again
 *     WORK_RUNNING -> WORK_FAILED   the error is kept for the caller's next attempt
 *     WORK_FAILED  -> WORK_NONE     log_defer() has returned that error
 *     WORK_FAILED  -> WORK_QUEUED   log_defer() for other work, or after FAILURE_MS
 */
#include "storage/log/deferred.h"

#include "base/clock.h"
#include "base/err.h"
#include "runtime/worker.h"
#include "storage/log/log_internal.h"

#include <stdlib.h>
#include <string.h>

enum { FAILURE_MS = 1000 }; /* an older failure belongs to a caller that has stopped retrying */

/** The one piece of work that a log may have at a time. Guarded by manager->mutex. */
struct deferred_work {
    enum { WORK_NONE, WORK_QUEUED, WORK_RUNNING, WORK_FAILED } state;
    log_work *run;
    int64_t argument;
    int rc; /* this and the next two are valid in WORK_FAILED */
    int64_t failed_ms;
    char *error_text; /* owned; NULL if out of memory */
};

struct deferred_work *
deferred_work_new(void)
{
    return calloc(1, sizeof(struct deferred_work));
}

void
deferred_work_free(struct deferred_work *work)
{
    if (work)
        free(work->error_text);
    free(work);
}

static int
run_work(struct log *log, log_work *run, int64_t argument)
{
    /* The flusher may wait for the lock. It still tries first, because a failed attempt makes
     * maintenance yield. */
    if (!log_maintenance_trylock(log)) {
        pthread_mutex_lock(&log->maintenance_lock);
        /* Relaxed: see log_maintenance_trylock(). */
        atomic_store_explicit(&log->maintenance.contended, false, memory_order_relaxed);
    }

    int rc = run(log, argument);
    pthread_mutex_unlock(&log->maintenance_lock);
    return rc;
}

static void
run_job(void *context)
{
    struct log_manager *manager = context;
    pthread_mutex_lock(&manager->mutex);
    struct log *log = manager->logs;
    while (log && log->deferred->state != WORK_QUEUED)
        log = log->next;

    if (log) {
        struct deferred_work *work = log->deferred;
        work->state = WORK_RUNNING;
        log->pin_count++;
        pthread_mutex_unlock(&manager->mutex);

        int rc = run_work(log, work->run, work->argument);

        pthread_mutex_lock(&manager->mutex);
        work->state = rc < 0 ? WORK_FAILED : WORK_NONE;
        work->rc = rc;
        work->failed_ms = clock_mono_ms();
        work->error_text = rc < 0 ? strdup(err_text()) : NULL;
        if (--log->pin_count == 0)
            pthread_cond_broadcast(&manager->log_unpinned);
    }
    pthread_mutex_unlock(&manager->mutex);
}

bool
log_has_pending_work(struct log *log)
{
    pthread_mutex_lock(&log->manager->mutex);
    bool is_pending = log->deferred->state == WORK_QUEUED || log->deferred->state == WORK_RUNNING;
    pthread_mutex_unlock(&log->manager->mutex);
    return is_pending;
}

int
log_defer(struct log *log, log_work *run, int64_t argument)
{
    struct log_manager *manager = log->manager;
    struct deferred_work *work = log->deferred;

    if (!manager->options.flusher)
        return log_run_now(log, run, argument);
    if (log_has_pending_work(log))
        return LOG_WORK_PENDING;

    /* A caller retries until its work is done. If the last attempt has failed, return that error
     * once instead of queueing the work again, or the caller would retry for ever. */
    int rc = 0;
    pthread_mutex_lock(&manager->mutex);
    if (work->state == WORK_FAILED && work->run == run &&
        clock_mono_ms() - work->failed_ms < FAILURE_MS)
        rc = err_restore(work->rc, work->error_text ? work->error_text : "");
    free(work->error_text);
    *work = (struct deferred_work){
        .state = rc < 0 ? WORK_NONE : WORK_QUEUED, .run = run, .argument = argument};
    pthread_mutex_unlock(&manager->mutex);
    if (rc < 0)
        return rc;

    if (worker_post(manager->options.flusher, run_job, manager) < 0)
        run_job(manager); /* all queued work needs its job */
    return LOG_WORK_PENDING;
}

int
log_run_now(struct log *log, log_work *run, int64_t argument)
{
    if (!log_maintenance_trylock(log))
        return LOG_WORK_PENDING;
    int rc = run(log, argument);
    pthread_mutex_unlock(&log->maintenance_lock);
    return rc;
}
