/* SPDX-License-Identifier: Apache-2.0
 * The threads of a wait pool. They read the words only under the pool's lock. A word may be
 * unmapped while a thread sleeps on it, which at worst ends the sleep.
 */
#include "shm/wait_pool.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/lock_check.h"
#include "process/thread.h"
#include "shm/wait.h"

#include <stdlib.h>

struct wait_thread {
    struct wait_pool *pool;
    struct wait_thread *next;
    pthread_t id;
    _Atomic uint32_t word; /* interrupts the thread's sleep */
    bool has_new_items;    /* since the last wait_pool_apply(); only the owner uses it */
    int count;
    struct wait_item *items[WAIT_WORDS_MAX];
};

struct wait_pool {
    const char *name;
    void (*notify)(void *context);
    void *context;
    struct wait_thread *threads; /* only the owner uses the list */
    pthread_mutex_t lock;        /* a leaf lock; protects the items and the fields below */
    struct wait_item *changed;
    bool is_stopping;
};

/* Lock held. */
static void
leave_thread(struct wait_item *item)
{
    MUST_HOLD(&item->thread->pool->lock);

    struct wait_thread *thread = item->thread;
    struct wait_item *last = thread->items[--thread->count];
    last->index = item->index;
    thread->items[last->index] = last;
    item->thread = NULL;
}

/*
 * Fills the set with the thread's words, and queues the armed items whose words have changed.
 * Returns true if there were any. Lock held.
 *
 * Such an item stays with the thread, so that arming it again needs no wake-up. It leaves at its
 * second change, so that a busy partition does not keep waking the thread.
 */
static bool
check_items(struct wait_thread *thread, struct wait_set *set)
{
    MUST_HOLD(&thread->pool->lock);

    bool any_changed = false;
    wait_init(set);
    set->max_sleep_ms = INT32_MAX;
    /* Relaxed: the lock orders the changes that this word announces. */
    wait_add_seen(set, &thread->word, atomic_load_explicit(&thread->word, memory_order_relaxed));

    for (int i = thread->count - 1; i >= 0; i--) {
        struct wait_item *item = thread->items[i];
        /* Acquire: pairs with wait_word_wake(), and the lock passes that on to the owner. */
        uint32_t value = atomic_load_explicit(item->word, memory_order_acquire);
        if (value != item->seen && !item->is_armed) {
            leave_thread(item);
            continue;
        }

        if (value != item->seen) {
            if (!item->is_changed)
                DL_APPEND(thread->pool->changed, item);
            item->is_changed = any_changed = true;
            item->is_armed = false;
            item->seen = value;
        }
        wait_add_seen(set, item->word, value);
    }
    return any_changed;
}

static void *
thread_main(void *arg)
{
    struct wait_thread *thread = arg;
    struct wait_pool *pool = thread->pool;
    struct wait_set set;
    pthread_setname_np(pthread_self(), pool->name);

    pthread_mutex_lock(&pool->lock);
    while (!pool->is_stopping) {
        bool any_changed = check_items(thread, &set);
        pthread_mutex_unlock(&pool->lock);
        if (any_changed)
            pool->notify(pool->context);
        wait_sleep(&set, INT64_MAX);
        pthread_mutex_lock(&pool->lock);
    }
    pthread_mutex_unlock(&pool->lock);
    return NULL;
}

int
wait_pool_new(
    const char *name, void (*notify)(void *context), void *context, struct wait_pool **pool)
{
    *pool = malloc(sizeof **pool);
    if (!*pool)
        return err_no_memory();
    **pool = (struct wait_pool){.name = name, .notify = notify, .context = context};
    pthread_mutex_init(&(*pool)->lock, NULL);
    return 0;
}

void
wait_pool_free(struct wait_pool **pool)
{
    struct wait_pool *old = *pool;
    *pool = NULL;
    if (!old)
        return;

    pthread_mutex_lock(&old->lock);
    old->is_stopping = true;
    pthread_mutex_unlock(&old->lock);
    for (struct wait_thread *thread = old->threads; thread; thread = thread->next)
        wait_word_wake(&thread->word);

    for (struct wait_thread *thread = old->threads, *next; thread; thread = next) {
        next = thread->next;
        pthread_join(thread->id, NULL);
        MUST(thread->count == 0);
        free(thread);
    }

    pthread_mutex_destroy(&old->lock);
    free(old);
}

/* Gives the item to a thread that has room for it, or to a new one. Lock held. */
static int
join_thread(struct wait_pool *pool, struct wait_item *item)
{
    MUST_HOLD(&pool->lock);

    struct wait_thread *thread = pool->threads;
    while (thread && thread->count == WAIT_WORDS_MAX)
        thread = thread->next;

    if (!thread) {
        if (!(thread = calloc(1, sizeof *thread)))
            return err_no_memory();
        thread->pool = pool;
        int errnum = thread_start(&thread->id, THREAD_STACK_SMALL, thread_main, thread);
        if (errnum != 0) {
            free(thread);
            return err_sys(errnum, "cannot start a thread to wait for records");
        }
        LL_PREPEND(pool->threads, thread);
    }

    item->thread = thread;
    item->index = thread->count++;
    thread->items[item->index] = item;
    thread->has_new_items = true;
    return 0;
}

int
wait_pool_arm(
    struct wait_pool *pool, struct wait_item *item, const _Atomic uint32_t *word, uint32_t seen)
{
    pthread_mutex_lock(&pool->lock);
    MUST(!item->thread || item->word == word);
    /* The thread is sleeping on another value than `seen`. If that is the newer one, no wake-up
     * would report the change, so make the thread check the item again. */
    if (item->thread && item->seen != seen)
        item->thread->has_new_items = true;

    int rc = item->thread ? 0 : join_thread(pool, item);
    item->pool = pool;
    item->word = word;
    item->seen = seen;
    item->is_armed = rc == 0;
    pthread_mutex_unlock(&pool->lock);
    return rc;
}

void
wait_pool_apply(struct wait_pool *pool)
{
    for (struct wait_thread *thread = pool->threads; thread; thread = thread->next) {
        if (thread->has_new_items)
            wait_word_wake(&thread->word);
        thread->has_new_items = false;
    }
}

struct wait_item *
wait_pool_take(struct wait_pool *pool)
{
    pthread_mutex_lock(&pool->lock);
    struct wait_item *item = pool->changed;
    if (item) {
        DL_DELETE(pool->changed, item);
        item->is_changed = false;
    }
    pthread_mutex_unlock(&pool->lock);
    return item;
}

void
wait_item_remove(struct wait_item *item)
{
    struct wait_pool *pool = item->pool;
    if (!pool)
        return;
    pthread_mutex_lock(&pool->lock);
    if (item->thread)
        leave_thread(item);
    if (item->is_changed)
        DL_DELETE(pool->changed, item);
    *item = (struct wait_item){.context = item->context};
    pthread_mutex_unlock(&pool->lock);
}
