/* SPDX-License-Identifier: Apache-2.0
 * The append watcher. The threads of a wait pool wake one task, which arms the new and the changed
 * items and only then wakes their waiters, so that no append falls between a read and the watch.
 */
#include "partition/append_watcher.h"
#include "base/err.h"
#include "base/list.h"
#include "runtime/task.h"
#include "shm/wait.h"
#include "shm/wait_pool.h"
#include "storage/log/log.h"

#include <stdlib.h>

struct watch_item {
    struct watcher *watcher;
    struct log_watch *ref; /* keeps `mapping` valid */
    const struct shm_partition *mapping;
    uint32_t generation;
    struct wait_list *waiters;
    struct wait_item wait;
    struct watch_item **released_from; /* its owner's pointer, while no reader needs it */
    bool is_new;                       /* in watcher->new_items */
    bool has_failed;                   /* no thread could be started for it */
    struct watch_item *prev, *next;
};

struct watcher {
    struct wait_pool *pool;
    struct task task;
    struct watch_item *new_items;
};

/** Returns the next item that must be armed, or NULL. */
static struct watch_item *
take_item(struct watcher *w)
{
    struct watch_item *item = w->new_items;
    if (item) {
        DL_DELETE(w->new_items, item);
        item->is_new = false;
        return item;
    }

    struct wait_item *changed = wait_pool_take(w->pool);
    return changed ? changed->context : NULL;
}

/** Arms as many items as fit in a wait set, and wakes their waiters. Returns their number. */
static int
arm_some(struct watcher *w)
{
    struct watch_item *items[WAIT_WORDS_MAX];
    struct wait_set set;
    wait_init(&set);

    for (struct watch_item *item; set.count < WAIT_WORDS_MAX && (item = take_item(w));) {
        /* No request waits on this log any more. Arming the item again would cost the writer a
         * system call for each append. */
        if (item->released_from) {
            watch_item_free(item->released_from);
            continue;
        }

        items[set.count] = item;
        wait_add(&set, item->mapping);
    }

    wait_begin(&set);
    for (int i = 0; i < set.count; i++) {
        items[i]->has_failed =
            wait_pool_arm(w->pool, &items[i]->wait, set.entries[i].word, set.entries[i].seen) < 0;
        wait_list_wake(items[i]->waiters);
    }
    return set.count;
}

/* The watcher's task. Arms all new items, and some of the changed ones. */
static void
arm_items(void *context)
{
    struct watcher *w = context;
    bool has_more;
    do
        has_more = arm_some(w) == WAIT_WORDS_MAX;
    while (w->new_items);

    wait_pool_apply(w->pool);

    /* Leave the remainder to a later run. Busy logs can change as fast as they are armed, and would
     * keep the event loop here. */
    if (has_more)
        task_wake(&w->task);
}

/** Thread: one of the pool. */
static void
on_change(void *context)
{
    struct watcher *w = context;
    task_wake(&w->task);
}

int
watcher_start(struct task_queue *tasks, struct watcher **watcher)
{
    struct watcher *w = calloc(1, sizeof *w);
    if (!w)
        return err_no_memory();

    int rc = task_init(&w->task, tasks, TASK_SYSTEM, arm_items, w);
    if (rc == 0)
        rc = wait_pool_new("busd-watcher", on_change, w, &w->pool);
    if (rc < 0)
        watcher_stop(&w);
    *watcher = w;
    return rc;
}

void
watcher_stop(struct watcher **watcher)
{
    struct watcher *w = *watcher;
    if (!w)
        return;
    wait_pool_free(&w->pool);
    task_fini(&w->task);
    free(w);
    *watcher = NULL;
}

int
watch_item_new(struct watcher *watcher, struct log *log, uint32_t generation,
    struct wait_list *waiters, struct watch_item **out)
{
    struct watch_item *item = calloc(1, sizeof *item);
    if (!item)
        return err_no_memory();

    struct wait_set set;
    wait_init(&set);
    int rc = log_watch(log, &set, &item->ref);
    if (rc < 0) {
        free(item);
        return rc;
    }

    item->watcher = watcher;
    item->mapping = set.entries[0].mapping;
    item->generation = generation;
    item->waiters = waiters;
    item->wait.context = item;
    item->is_new = true;

    DL_APPEND(watcher->new_items, item);
    task_wake(&watcher->task);
    *out = item;
    return 0;
}

uint32_t
watch_item_generation(const struct watch_item *item)
{
    return item->generation;
}

bool
watch_item_renew(struct watch_item *item)
{
    item->released_from = NULL;
    if (!item->has_failed)
        wait_renew(item->mapping);
    return !item->has_failed;
}

void
watch_item_release(struct watch_item **item)
{
    if (*item && !(*item)->has_failed)
        (*item)->released_from = item;
    else
        watch_item_free(item);
}

void
watch_item_free(struct watch_item **item)
{
    struct watch_item *old = *item;
    *item = NULL;
    if (!old)
        return;

    if (old->is_new)
        DL_DELETE(old->watcher->new_items, old);
    wait_item_remove(&old->wait);
    log_unwatch(&old->ref);
    free(old);
}
