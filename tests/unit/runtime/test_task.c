/* SPDX-License-Identifier: Apache-2.0
 * The task queue: deadlines, wake-ups, the time slice and wait lists.
 */
#include "runtime/clock_source.h"
#include "runtime/task.h"
#include "unit/unit.h"

#include <string.h>

enum { TASKS = 4, TIME_SLICE_MS = 20 };

/** A task that appends its name to `order` when it runs. */
struct probe {
    struct task task;
    char name;
    int64_t duration_ms; /* how long a run takes */
    struct probe *wakes; /* woken by each run; may be NULL */
};

static struct task_queue *queue;
static struct probe probes[TASKS]; /* 'a' to 'c' are requests, 'd' is a system task */
static char order[16];
static int64_t now_ms, armed_ms;

static int64_t
mono_ms(void *context)
{
    (void)context;
    return now_ms;
}

static void
arm(void *context, int64_t deadline_ms)
{
    (void)context;
    armed_ms = deadline_ms;
}

static void
run_probe(void *context)
{
    struct probe *probe = context;
    order[strlen(order)] = probe->name;
    now_ms += probe->duration_ms;
    if (probe->wakes)
        task_wake(&probe->wakes->task);
}

static void
set_up(void)
{
    static const struct clock_source clock = {.mono_ms = mono_ms};
    const struct task_queue_options options = {
        .clock = &clock, .arm = arm, .time_slice_ms = TIME_SLICE_MS};
    now_ms = 1000;
    armed_ms = -1;
    CU_ASSERT_EQUAL_FATAL(task_queue_new(&options, &queue), 0);

    for (int i = 0; i < TASKS; i++) {
        enum task_priority priority = i == TASKS - 1 ? TASK_SYSTEM : TASK_REQUEST;
        probes[i] = (struct probe){.name = (char)('a' + i)};
        CU_ASSERT_EQUAL_FATAL(
            task_init(&probes[i].task, queue, priority, run_probe, &probes[i]), 0);
    }
}

static void
tear_down(void)
{
    for (int i = 0; i < TASKS; i++)
        task_fini(&probes[i].task);
    task_queue_free(&queue);
}

/** Runs the queue once and returns the names of the tasks that ran, in order. */
static const char *
run_once(void)
{
    memset(order, 0, sizeof order);
    task_queue_run(queue);
    return order;
}

static void
test_deadlines(void)
{
    set_up();

    task_set_deadline(&probes[0].task, 1030);
    task_set_deadline(&probes[1].task, 1020);
    task_set_deadline(&probes[2].task, 1010);
    CU_ASSERT_EQUAL(armed_ms, 1010);
    task_set_deadline(&probes[2].task, -1);
    CU_ASSERT_EQUAL(armed_ms, 1020);

    now_ms = 1019;
    CU_ASSERT_STRING_EQUAL(run_once(), "");
    now_ms = 1030;
    CU_ASSERT_STRING_EQUAL(run_once(), "ba");
    CU_ASSERT_EQUAL(armed_ms, -1);
    tear_down();
}

static void
test_wake_while_running(void)
{
    set_up();
    probes[0].wakes = &probes[1];
    probes[1].wakes = &probes[1];

    task_wake(&probes[0].task);
    task_wake(&probes[0].task);
    CU_ASSERT_STRING_EQUAL(run_once(), "ab");
    CU_ASSERT_EQUAL(armed_ms, 0);
    CU_ASSERT_STRING_EQUAL(run_once(), "b");

    task_fini(&probes[1].task);
    CU_ASSERT_STRING_EQUAL(run_once(), "");
    tear_down();
}

static void
test_time_slice(void)
{
    set_up();
    probes[0].duration_ms = TIME_SLICE_MS;
    for (int i = 0; i < TASKS; i++)
        task_wake(&probes[i].task);
    CU_ASSERT_STRING_EQUAL(run_once(), "da");

    /* Task 'a' has used up the time slice, so 'b' and 'c' now run before it. */
    task_wake(&probes[0].task);
    task_wake(&probes[3].task);
    CU_ASSERT_STRING_EQUAL(run_once(), "dbca");
    tear_down();
}

static void
test_wait_lists(void)
{
    struct wait_list first = {0}, second = {0};
    struct waiter waiters[3] = {0};
    set_up();
    for (int i = 0; i < 3; i++)
        wait_list_add(&first, &waiters[i], &probes[i].task);
    /* This moves the waiter of 'a' to the second list. */
    wait_list_add(&second, &waiters[0], &probes[0].task);
    wait_list_remove(&waiters[1]);

    wait_list_wake(&first);
    CU_ASSERT_STRING_EQUAL(run_once(), "c");

    wait_list_wake(&first);
    wait_list_wake(&second);
    CU_ASSERT_STRING_EQUAL(run_once(), "a");
    tear_down();
}

static const struct unit_case cases[] = {
    {"tasks run at their deadlines, earliest first", test_deadlines},
    {"a task that is woken while it runs, runs again in the next round", test_wake_while_running},
    {"system tasks go first; requests left over keep their position", test_time_slice},
    {"waking a wait list wakes its tasks once", test_wait_lists},
    {NULL, NULL},
};

void
register_task(void)
{
    unit_register("task", cases);
}
