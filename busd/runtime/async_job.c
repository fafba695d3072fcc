/* SPDX-License-Identifier: Apache-2.0 */
#include "runtime/async_job.h"

#include "runtime/loop.h"
#include "runtime/worker.h"

enum progress {
    ERRAND_RUNNING,
    ERRAND_DONE,      /* the worker has let go of it */
    ERRAND_ABANDONED, /* the loop has: the worker frees it */
};

/** The worker's thread. */
static void
run(void *context)
{
    struct errand *errand = context;
    struct loop_post *news = errand->news;
    /* Acquire: pairs with errand_end(). Nobody learns anything from what he does not wait for. */
    if (atomic_load_explicit(&errand->progress, memory_order_acquire) != ERRAND_ABANDONED)
        errand->run(errand);
    /* Acquire and release: pairs with errand_end() and errand_is_done(); the last one frees. */
    int before = atomic_exchange_explicit(&errand->progress, ERRAND_DONE, memory_order_acq_rel);
    if (before == ERRAND_ABANDONED)
        errand->free(errand);
    if (news)
        loop_post_send(news);
}

int
errand_start(struct errand *errand, struct loop_post *news, struct worker *worker)
{
    errand->news = news;
    /* Relaxed: worker_post() hands it over. */
    atomic_store_explicit(&errand->progress, ERRAND_RUNNING, memory_order_relaxed);
    int rc = worker_post(worker, run, errand);
    if (rc < 0)
        /* Relaxed: no other thread has seen it. */
        atomic_store_explicit(&errand->progress, ERRAND_DONE, memory_order_relaxed);
    return rc;
}

bool
errand_is_done(const struct errand *errand)
{
    /* Acquire: pairs with the exchange in run(), behind which the outcome is valid. */
    return atomic_load_explicit(&errand->progress, memory_order_acquire) == ERRAND_DONE;
}

void
errand_end(struct errand *errand)
{
    /* Acquire and release: pairs with the exchange in run(). */
    if (errand && atomic_exchange_explicit(
                      &errand->progress, ERRAND_ABANDONED, memory_order_acq_rel) == ERRAND_DONE)
        errand->free(errand);
}
