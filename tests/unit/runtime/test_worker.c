/* SPDX-License-Identifier: Apache-2.0
 * Worker threads: the job queue, ticks and shutdown.
 */
#include "runtime/worker.h"

#include "base/err.h"
#include "unit/unit.h"

#include <semaphore.h>
#include <stdatomic.h>

struct worker_fixture {
    struct worker *worker;
    sem_t ticked, gate;
    _Atomic int ticks, jobs;
};

static void
tick(void *context)
{
    struct worker_fixture *fixture = context;
    atomic_fetch_add_explicit(&fixture->ticks, 1, memory_order_relaxed);
    sem_post(&fixture->ticked);
}

static void
job(void *context)
{
    struct worker_fixture *fixture = context;
    atomic_fetch_add_explicit(&fixture->jobs, 1, memory_order_relaxed);
}

static void
wait_at_gate(void *context)
{
    struct worker_fixture *fixture = context;
    sem_wait(&fixture->gate);
}

static void
set_up(struct worker_fixture *fixture, int64_t tick_ms, size_t jobs_max)
{
    *fixture = (struct worker_fixture){0};
    sem_init(&fixture->ticked, 0, 0);
    sem_init(&fixture->gate, 0, 0);
    struct worker_options options = {
        .name = "test", .tick_ms = tick_ms, .tick = tick, .context = fixture, .jobs_max = jobs_max};
    CU_ASSERT_EQUAL_FATAL(worker_start(&options, &fixture->worker), 0);
}

static int
ticks(struct worker_fixture *fixture)
{
    return atomic_load_explicit(&fixture->ticks, memory_order_relaxed);
}

static int
jobs(struct worker_fixture *fixture)
{
    return atomic_load_explicit(&fixture->jobs, memory_order_relaxed);
}

static void
tear_down(struct worker_fixture *fixture)
{
    worker_stop(&fixture->worker);
    CU_ASSERT_PTR_NULL(fixture->worker);
    worker_stop(&fixture->worker);
    sem_destroy(&fixture->ticked);
    sem_destroy(&fixture->gate);
}

static void
test_jobs(void)
{
    struct worker_fixture fixture;
    set_up(&fixture, 0, 1000);

    for (int i = 0; i < 1000; i++)
        while (worker_post(fixture.worker, job, &fixture) < 0)
            worker_drain(fixture.worker);
    worker_drain(fixture.worker);
    CU_ASSERT_EQUAL(jobs(&fixture), 1000);

    tear_down(&fixture);
    CU_ASSERT_EQUAL(ticks(&fixture), 0);
}

static void
test_full_queue(void)
{
    struct worker_fixture fixture;
    set_up(&fixture, 0, 2);
    CU_ASSERT_EQUAL(worker_post(fixture.worker, wait_at_gate, &fixture), 0);

    int rc = 0, posted = 0;
    while (rc == 0 && posted < 10)
        if ((rc = worker_post(fixture.worker, job, &fixture)) == 0)
            posted++;
    CU_ASSERT_EQUAL(rc, -BUS_ERR_QUEUE_FULL);
    CU_ASSERT(posted <= 2);

    sem_post(&fixture.gate);
    worker_stop(&fixture.worker);
    CU_ASSERT_EQUAL(jobs(&fixture), posted); /* queued jobs run before the worker stops */
    tear_down(&fixture);
}

static void
open_gate(void *context)
{
    struct worker_fixture *fixture = context;
    sem_wait(&fixture->ticked);
    sem_post(&fixture->gate);
}

static void
count_after_gate(void *context)
{
    wait_at_gate(context);
    job(context);
}

static void
test_pool(void)
{
    struct worker_fixture fixture;
    const struct worker_options options = {.name = "test", .jobs_max = 10, .threads_max = 3};
    set_up(&fixture, 0, 1);
    worker_stop(&fixture.worker);
    CU_ASSERT_EQUAL_FATAL(worker_start(&options, &fixture.worker), 0);

    /* Each of these jobs can end only after the next one has run. */
    CU_ASSERT_EQUAL(worker_post(fixture.worker, count_after_gate, &fixture), 0);
    CU_ASSERT_EQUAL(worker_post(fixture.worker, open_gate, &fixture), 0);
    CU_ASSERT_EQUAL(worker_post(fixture.worker, tick, &fixture), 0);

    worker_drain(fixture.worker);
    CU_ASSERT_EQUAL(jobs(&fixture), 1);
    tear_down(&fixture);
}

static void
test_new_interval(void)
{
    struct worker_fixture fixture;
    set_up(&fixture, 1, 50);
    worker_tick_every(fixture.worker, 3600000);
    sem_wait(&fixture.ticked);
    tear_down(&fixture);
    CU_ASSERT(ticks(&fixture) >= 1);
}

static void
test_ticks(void)
{
    struct worker_fixture fixture;
    set_up(&fixture, 1, 10);
    sem_wait(&fixture.ticked);
    sem_wait(&fixture.ticked);

    /* With an interval of an hour, further ticks need a wake-up. */
    worker_tick_every(fixture.worker, 3600000);
    worker_drain(fixture.worker);
    while (sem_trywait(&fixture.ticked) == 0)
        continue;

    worker_wake(fixture.worker);
    sem_wait(&fixture.ticked);
    worker_wake_in(fixture.worker, 1);
    sem_wait(&fixture.ticked);

    tear_down(&fixture);
    CU_ASSERT(ticks(&fixture) >= 4);
}

static void
test_late_wake(void)
{
    struct worker_fixture fixture;
    set_up(&fixture, 0, 10);
    CU_ASSERT_EQUAL(worker_post(fixture.worker, job, &fixture), 0);
    worker_join(fixture.worker);
    CU_ASSERT_EQUAL(jobs(&fixture), 1);

    worker_wake(fixture.worker);
    tear_down(&fixture);
    CU_ASSERT_EQUAL(ticks(&fixture), 0);
}

static void
increment(void *context)
{
    ++*(int *)context;
}

static void
test_inline(void)
{
    int runs = 0;
    CU_ASSERT_EQUAL(worker_post(worker_inline(), increment, &runs), 0);
    CU_ASSERT_EQUAL(runs, 1);
    worker_drain(worker_inline());
}

static const struct unit_case cases[] = {
    {"every job runs", test_jobs},
    {"a full queue rejects jobs", test_full_queue},
    {"a pool runs its jobs concurrently", test_pool},
    {"ticks run periodically and when woken", test_ticks},
    {"a new interval does not postpone the next tick", test_new_interval},
    {"a joined worker may still be woken", test_late_wake},
    {"the inline worker runs a job before worker_post() returns", test_inline},
    {NULL, NULL},
};

void
register_worker(void)
{
    unit_register("worker", cases);
}
