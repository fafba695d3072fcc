/* SPDX-License-Identifier: Apache-2.0
 * The task queue: a heap of deadlines, and one FIFO list of ready tasks per priority.
 */
#include "runtime/task.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "runtime/clock_source.h"
#include "runtime/loop.h"

#include <pthread.h>
#include <stdlib.h>

enum { ARMED_UNKNOWN = -2 }; /* the timer may have fired, so it must be armed again */

struct task_queue {
    struct task_queue_options options;
    struct loop_async *wakeup; /* calls task_queue_run(); NULL without a loop */
    struct heap deadlines;     /* has capacity for all tasks */
    size_t task_count;
    uint64_t next_order; /* among equal deadlines, the one that was set first is first */
    uint64_t round;      /* counts the calls of task_queue_run() */
    int64_t armed_ms;    /* last argument of options.arm */
    bool has_backlog; /* without a loop: the last run left ready tasks, so the timer is due now */

    pthread_mutex_t lock; /* guards the rest; no other lock is taken while it is held */
    struct task *ready[TASK_PRIORITIES];
    bool running; /* inside task_queue_run(); the loop thread may read it without the lock */
};

/* ---- deadlines ------------------------------------------------------------------------------ */

/**
 * Arms the timer for the earliest deadline. During a run, task_queue_run() does so once at its end.
 */
static void
arm_timer(struct task_queue *queue)
{
    if (queue->running)
        return;

    const struct heap_node *first = heap_first(&queue->deadlines);
    int64_t deadline_ms = -1;
    if (queue->has_backlog)
        deadline_ms = 0;
    else if (first)
        deadline_ms = first->key;
    if (deadline_ms == queue->armed_ms)
        return;

    queue->armed_ms = deadline_ms;
    queue->options.arm(queue->options.context, deadline_ms);
}

void
task_set_deadline(struct task *task, int64_t deadline_ms)
{
    struct task_queue *queue = task->queue;
    struct heap_node *node = &task->deadline;
    if (deadline_ms == (heap_node_is_queued(node) ? node->key : -1))
        return;

    heap_remove(&queue->deadlines, node);
    node->order = queue->next_order++;
    if (deadline_ms >= 0)
        heap_set(&queue->deadlines, node, deadline_ms);
    arm_timer(queue);
}

/* ---- tasks ---------------------------------------------------------------------------------- */

int
task_init(struct task *task, struct task_queue *queue, enum task_priority priority,
    void (*run)(void *context), void *context)
{
    if (!heap_reserve(&queue->deadlines, queue->task_count + 1))
        return err_no_memory();
    queue->task_count++;
    *task = (struct task){.queue = queue, .run = run, .context = context, .priority = priority};
    return 0;
}

void
task_fini(struct task *task)
{
    struct task_queue *queue = task->queue;
    if (!queue)
        return;
    task_set_deadline(task, -1);

    pthread_mutex_lock(&queue->lock);
    if (task->ready)
        DL_DELETE(queue->ready[task->priority], task);
    pthread_mutex_unlock(&queue->lock);

    queue->task_count--;
    task->queue = NULL;
}

void
task_wake(struct task *task)
{
    struct task_queue *queue = task->queue;
    pthread_mutex_lock(&queue->lock);
    /* A run that is in progress checks the ready lists, under the lock, before it ends. */
    bool notify = !task->ready && !queue->running;
    if (!task->ready)
        DL_APPEND(queue->ready[task->priority], task);
    task->ready = true;
    pthread_mutex_unlock(&queue->lock);

    if (notify && queue->wakeup)
        loop_async_send(queue->wakeup);
}

/* ---- running -------------------------------------------------------------------------------- */

/** Removes and returns the first ready task; NULL if there is none or it has run in this round. */
static struct task *
pop_ready(struct task_queue *queue, enum task_priority priority)
{
    pthread_mutex_lock(&queue->lock);
    struct task *task = queue->ready[priority];
    if (task && task->last_round == queue->round)
        task = NULL;
    if (task) {
        DL_DELETE(queue->ready[priority], task);
        task->ready = false;
        task->last_round = queue->round;
    }
    pthread_mutex_unlock(&queue->lock);
    return task;
}

static void
run_ready_tasks(struct task_queue *queue, int64_t start_ms)
{
    bool has_time = true;
    for (;;) {
        struct task *task = pop_ready(queue, TASK_SYSTEM);
        if (!task && has_time)
            task = pop_ready(queue, TASK_REQUEST);
        if (!task)
            return;

        bool is_request = task->priority == TASK_REQUEST;
        task_set_deadline(task, -1);
        task->run(task->context); /* may free the task */

        if (is_request)
            has_time = clock_source_mono_ms(queue->options.clock) - start_ms <
                       queue->options.time_slice_ms;
    }
}

void
task_queue_run(struct task_queue *queue)
{
    MUST(!queue->running);
    pthread_mutex_lock(&queue->lock);
    queue->running = true;
    pthread_mutex_unlock(&queue->lock);
    queue->round++;

    int64_t now_ms = clock_source_mono_ms(queue->options.clock);
    for (struct heap_node *node; (node = heap_first(&queue->deadlines)) && node->key <= now_ms;) {
        heap_remove(&queue->deadlines, node);
        task_wake(HEAP_OWNER(node, struct task, deadline));
    }
    run_ready_tasks(queue, now_ms);

    pthread_mutex_lock(&queue->lock);
    queue->running = false;
    bool has_backlog = queue->ready[TASK_SYSTEM] || queue->ready[TASK_REQUEST];
    pthread_mutex_unlock(&queue->lock);

    /* The backlog waits for the next loop iteration, so that the sockets are served first. */
    if (has_backlog && queue->wakeup)
        loop_async_send(queue->wakeup);
    queue->has_backlog = has_backlog && !queue->wakeup;
    queue->armed_ms = ARMED_UNKNOWN;
    arm_timer(queue);
}

static void
on_wakeup(void *context)
{
    task_queue_run(context);
}

int
task_queue_new(const struct task_queue_options *options, struct task_queue **queue)
{
    struct task_queue *q = calloc(1, sizeof *q);
    if (!q)
        return err_no_memory();

    int rc = options->loop ? loop_async_new(options->loop, on_wakeup, q, &q->wakeup) : 0;
    if (rc < 0) {
        free(q);
        return rc;
    }

    q->options = *options;
    q->armed_ms = -1;
    pthread_mutex_init(&q->lock, NULL);
    *queue = q;
    return 0;
}

void
task_queue_free(struct task_queue **queue)
{
    struct task_queue *q = *queue;
    if (!q)
        return;
    MUST(q->task_count == 0);
    loop_async_free(&q->wakeup);
    heap_fini(&q->deadlines);
    pthread_mutex_destroy(&q->lock);
    free(q);
    *queue = NULL;
}

/* ---- wait lists ----------------------------------------------------------------------------- */

void
wait_list_add(struct wait_list *list, struct waiter *waiter, struct task *task)
{
    if (waiter->list == list)
        return;
    wait_list_remove(waiter);
    waiter->task = task;
    waiter->list = list;
    DL_APPEND(list->head, waiter);
}

void
wait_list_remove(struct waiter *waiter)
{
    if (waiter->list)
        DL_DELETE(waiter->list->head, waiter);
    waiter->list = NULL;
}

void
wait_list_wake(struct wait_list *list)
{
    while (list->head) {
        task_wake(list->head->task);
        wait_list_remove(list->head);
    }
}
