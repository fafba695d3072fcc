/* SPDX-License-Identifier: Apache-2.0
 * A wait pool: threads that sleep on any number of futex words, since one thread can sleep on only
 * WAIT_WORDS_MAX of them. A thread is started whenever the others are full. They have no timeout.
 *
 * A pool has one owner, which calls these functions from one thread at a time. An item is reported
 * once, and must then be armed again:
 *
 *     wait_begin(&set);
 *     if (the partition has nothing to read)
 *         wait_pool_arm(pool, item, set.entries[i].word, set.entries[i].seen);
 *     wait_pool_apply(pool);
 */
#ifndef SHM_WAIT_POOL_H
#define SHM_WAIT_POOL_H

#include <stdbool.h>
#include <stdint.h>

struct wait_pool;
struct wait_thread;

/** One watched word. Embedded in its owner, and zeroed at first. */
struct wait_item {
    void *context;          /* for the owner */
    struct wait_pool *pool; /* NULL before the item is armed, and after it is removed */

    /* Private, and protected by the pool's lock. */
    const _Atomic uint32_t *word;
    uint32_t seen;
    bool is_armed;
    bool is_changed;            /* in the pool's list of changed items */
    int index;                  /* in thread->items */
    struct wait_thread *thread; /* the one that sleeps on the word, or NULL */
    struct wait_item *prev, *next;
};

/**
 * Creates a pool without threads. A thread of the pool calls `notify` after armed words have
 * changed. `name` is the name of the threads, and must outlive the pool. Returns 0 or NO_MEMORY.
 */
int wait_pool_new(
    const char *name, void (*notify)(void *context), void *context, struct wait_pool **pool);

/** Joins the threads and frees the pool, which may be NULL. All items must have been removed. */
void wait_pool_free(struct wait_pool **pool);

/**
 * Arranges for the item to be reported when `word` differs from `seen`, from the next
 * wait_pool_apply() on. The word must stay mapped, and be the same in each call, until
 * wait_item_remove(). Returns 0, or an error if no thread can be started.
 */
int wait_pool_arm(
    struct wait_pool *pool, struct wait_item *item, const _Atomic uint32_t *word, uint32_t seen);

/** Wakes the threads that have new items, so that they sleep on those too. Blocks: no. */
void wait_pool_apply(struct wait_pool *pool);

/** Returns the next item whose word has changed, or NULL. Blocks: no. */
struct wait_item *wait_pool_take(struct wait_pool *pool);

/** Removes the item from its pool, if any. No thread reads its word afterwards. Blocks: no. */
void wait_item_remove(struct wait_item *item);

#endif
