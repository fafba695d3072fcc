/* SPDX-License-Identifier: Apache-2.0
 * Tasks: callbacks that run on the event loop when they are woken or when their deadline passes.
 * Every parked request is a task, and so is the background work of each component. All deadlines
 * are in one heap, and the cost of waking a task does not depend on how many others exist.
 *
 * A wake-up is never lost: a task that is woken while it runs, runs again. Several wake-ups may
 * result in one run, and a task must tolerate being run when it has nothing to do.
 *
 * Thread: event loop, except task_wake(). Nothing here blocks.
 */
#ifndef RUNTIME_TASK_H
#define RUNTIME_TASK_H

#include "base/heap.h"

#include <stdbool.h>
#include <stdint.h>

struct clock_source;
struct loop;
struct task_queue;

/* ---- the queue ------------------------------------------------------------------------------ */

/** What a task queue uses. Everything is borrowed. */
struct task_queue_options {
    const struct clock_source *clock;
    struct loop *loop; /* runs woken tasks; NULL: the owner calls task_queue_run() (tests) */
    /** Requests a call of task_queue_run() at this time, replacing the last request. -1: none. */
    void (*arm)(void *context, int64_t deadline_mono_ms);
    void *context;
    int64_t time_slice_ms; /* how long one task_queue_run() keeps starting TASK_REQUEST tasks */
};

/** Creates an empty queue in `*queue`. Returns 0 or a negative error code. */
int task_queue_new(const struct task_queue_options *options, struct task_queue **queue);

/** Frees the queue, which must have no tasks, and sets the pointer to NULL. Accepts NULL. */
void task_queue_free(struct task_queue **queue);

/**
 * Runs the tasks that were woken or are due, each at most once, including tasks that they wake.
 * Tasks left over at the end of the time slice go first in the next call.
 */
void task_queue_run(struct task_queue *queue);

/* ---- tasks ---------------------------------------------------------------------------------- */

enum task_priority {
    TASK_SYSTEM,  /* short work of a component; runs first and regardless of the time slice */
    TASK_REQUEST, /* work for a client; runs in FIFO order while the time slice lasts */
    TASK_PRIORITIES
};

/** Embedded in its owner, which must not move while it is initialized. All members are private. */
struct task {
    struct task_queue *queue; /* NULL: not initialized */
    void (*run)(void *context);
    void *context;
    enum task_priority priority;
    struct heap_node deadline; /* in the heap while the task has a deadline */
    uint64_t last_round;       /* the call of task_queue_run() in which it ran last */
    bool ready;                /* in a ready list; guarded by the queue's lock, like the links */
    struct task *prev, *next;
};

/**
 * Initializes an idle task and reserves its slot in the heap, so that no later call can fail.
 * `run` may call task_fini() and free the task. Returns 0 or -BUS_ERR_NO_MEMORY.
 */
int task_init(struct task *task, struct task_queue *queue, enum task_priority priority,
    void (*run)(void *context), void *context);

/**
 * Cancels the task and releases its slot. No other thread may wake it any more. Does nothing if
 * the task is zeroed or already finalized.
 */
void task_fini(struct task *task);

/**
 * Sets the time, on the monotonic clock, at which the task runs unless it is woken earlier; -1
 * clears it. Running the task also clears it. A pending wake-up is not affected.
 */
void task_set_deadline(struct task *task, int64_t deadline_ms);

/** Makes the task run soon, but never inside this call. Thread: any. */
void task_wake(struct task *task);

/* ---- wait lists ----------------------------------------------------------------------------- */

/** The tasks that wait for one event, such as an append to a partition. Empty when zeroed. */
struct wait_list {
    struct waiter *head;
};

/** The entry of a task in a wait list; a task may have several. In no list when zeroed. */
struct waiter {
    struct task *task;
    struct wait_list *list; /* NULL: in no list */
    struct waiter *prev, *next;
};

/** Makes `task` wait in `list`. Moves `waiter` if it is in another list. */
void wait_list_add(struct wait_list *list, struct waiter *waiter, struct task *task);

/** Removes the waiter from its list, if it is in one. Must be called before its task ends. */
void wait_list_remove(struct waiter *waiter);

/**
 * Wakes all waiting tasks and empties the list; a task that has to wait longer adds itself again.
 * Must be called before a list that may have waiters is freed.
 */
void wait_list_wake(struct wait_list *list);

#endif
