/* SPDX-License-Identifier: Apache-2.0
 * The append watcher. The event loop changes the list of items, while the thread sleeps on a copy
 * of their futex words. Each change bumps the thread's own word, so that it takes a new copy. Only
 * the thread frees items, once its copy no longer refers to them.
 */
#include "partition/append_watcher.h"
#include "base/err.h"
#include "base/list.h"
#include "runtime/task.h"
#include "shm/wait.h"
#include "storage/log/log.h"

#include <pthread.h>
#include <stdlib.h>

struct watch_item {
    struct watcher *watcher;
    struct wait_set set; /* one entry: the futex words of the log */
    struct log_watch *ref;
    uint32_t generation;
    struct task task; /* wakes `waiters` on the loop; the thread may use it until `ended` */
    struct wait_list *waiters;
    bool has_sequence; /* `sequence` is valid; both belong to the thread */
    uint32_t sequence; /* the log's wake word when the thread last woke `task` */
    bool ended;        /* the thread unlinks and frees it on its next pass */
    struct watch_item *prev, *next;
};

struct watcher {
    struct task_queue *tasks;
    pthread_t thread;
    pthread_mutex_t lock;     /* protects the fields below */
    pthread_cond_t not_empty; /* signalled on a new item or a stop request */
    struct watch_item *items;
    int count; /* items that have not ended */
    bool changed;
    bool stop;
    _Atomic uint32_t wake_word; /* bumped on every change to wake the thread */

    /* For the thread only: the item of each entry of its wait set. */
    struct watch_item *watched[WAIT_WORDS_MAX + 1];
};

/* ---- watcher thread -------------------------------------------------------------------------- */

static void
free_item(struct watch_item *item)
{
    log_unwatch(&item->ref);
    free(item);
}

/**
 * Copies the futex words of the items into `set` and frees ended items. The caller holds the lock.
 */
static void
copy_words(struct watcher *w, struct wait_set *set)
{
    wait_init(set);
    wait_add_word(set, &w->wake_word);
    for (struct watch_item *item = w->items, *next; item; item = next) {
        next = item->next;
        if (item->ended) {
            DL_DELETE(w->items, item);
            free_item(item);
            continue;
        }
        w->watched[set->count] = item;
        set->entries[set->count++] = item->set.entries[0];
    }
    w->changed = false;
}

/** Waits until there is something to watch. Returns false if the thread must exit. */
static bool
wait_for_items(struct watcher *w, struct wait_set *set)
{
    pthread_mutex_lock(&w->lock);
    if (w->changed || w->stop)
        copy_words(w, set);
    while (!w->items && !w->stop) {
        pthread_cond_wait(&w->not_empty, &w->lock);
        copy_words(w, set);
    }
    bool running = !w->stop;
    pthread_mutex_unlock(&w->lock);
    return running;
}

/**
 * Wakes the task of each item that is new or whose wake word has changed since the last call.
 * Returns false if the list of items has changed, in which case the thread must not sleep:
 * wait_begin() may have recorded the thread's own word after the change had bumped it.
 */
static bool
report_appends(struct watcher *w, const struct wait_set *set)
{
    pthread_mutex_lock(&w->lock);
    for (int i = 1; i < set->count; i++) { /* entry 0 is wake_word */
        struct watch_item *item = w->watched[i];
        if (item->ended || (item->has_sequence && item->sequence == set->entries[i].seen))
            continue;
        item->has_sequence = true;
        item->sequence = set->entries[i].seen;
        task_wake(&item->task);
    }
    bool unchanged = !w->changed;
    pthread_mutex_unlock(&w->lock);
    return unchanged;
}

static void *
run(void *context)
{
    struct watcher *w = context;
    struct wait_set set;
    wait_init(&set);
    while (wait_for_items(w, &set)) {
        wait_begin(&set);
        /* Notify only after wait_begin(), because appends before it did not wake this thread. */
        if (report_appends(w, &set))
            wait_sleep(&set, INT64_MAX);
    }
    return NULL;
}

/* ---- event loop ------------------------------------------------------------------------------ */

int
watcher_start(struct task_queue *tasks, struct watcher **watcher)
{
    struct watcher *w = calloc(1, sizeof *w);
    if (!w)
        return err_no_memory();
    w->tasks = tasks;
    pthread_mutex_init(&w->lock, NULL);
    pthread_cond_init(&w->not_empty, NULL);
    int errnum = pthread_create(&w->thread, NULL, run, w);
    if (errnum != 0) {
        free(w);
        return err_sys(errnum, "cannot start the append watcher thread");
    }
    pthread_setname_np(w->thread, "busd-watcher");
    *watcher = w;
    return 0;
}

/** Tells the thread that the list has changed, and releases the lock, which the caller holds. */
static void
wake_thread_and_unlock(struct watcher *w)
{
    w->changed = true;
    pthread_cond_signal(&w->not_empty);
    pthread_mutex_unlock(&w->lock);
    wait_word_wake(&w->wake_word);
}

void
watcher_stop(struct watcher **watcher)
{
    struct watcher *w = *watcher;
    if (!w)
        return;
    pthread_mutex_lock(&w->lock);
    w->stop = true;
    wake_thread_and_unlock(w);
    pthread_join(w->thread, NULL);
    while (w->items) {
        struct watch_item *item = w->items;
        DL_DELETE(w->items, item);
        free_item(item);
    }
    pthread_cond_destroy(&w->not_empty);
    pthread_mutex_destroy(&w->lock);
    free(w);
    *watcher = NULL;
}

static void
wake_waiters(void *context)
{
    struct watch_item *item = context;
    wait_list_wake(item->waiters);
}

int
watch_item_new(struct watcher *watcher, struct log *log, uint32_t generation,
    struct wait_list *waiters, struct watch_item **out)
{
    if (watcher->count == WAIT_WORDS_MAX)
        return err_set(
            BUS_ERR_LIMIT_REACHED, "cannot watch more than %d partitions", watcher->count);
    struct watch_item *item = calloc(1, sizeof *item);
    if (!item)
        return err_no_memory();
    item->watcher = watcher;
    item->generation = generation;
    item->waiters = waiters;
    int rc = task_init(&item->task, watcher->tasks, TASK_SYSTEM, wake_waiters, item);
    if (rc == 0)
        rc = log_watch(log, &item->set, &item->ref);
    if (rc < 0) {
        task_fini(&item->task);
        free(item);
        return rc;
    }
    pthread_mutex_lock(&watcher->lock);
    DL_PREPEND(watcher->items, item);
    watcher->count++;
    wake_thread_and_unlock(watcher);
    *out = item;
    return 0;
}

uint32_t
watch_item_generation(const struct watch_item *item)
{
    return item->generation;
}

void
watch_item_free(struct watch_item **item)
{
    if (!*item)
        return;
    struct watcher *w = (*item)->watcher;
    pthread_mutex_lock(&w->lock);
    (*item)->ended = true;
    task_fini(&(*item)->task);
    w->count--;
    wake_thread_and_unlock(w);
    *item = NULL;
}
