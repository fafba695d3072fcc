/* SPDX-License-Identifier: Apache-2.0
 * The append watcher: threads that sleep on the futex words of logs on behalf of parked requests,
 * because direct producers append without notifying busd.
 */
#ifndef PARTITION_APPEND_WATCHER_H
#define PARTITION_APPEND_WATCHER_H

#include <stdbool.h>
#include <stdint.h>

struct log;
struct task_queue;
struct wait_list;
struct watch_item;
struct watcher;

/** Creates the watcher, which starts threads as it needs them. Returns 0 or NO_MEMORY. */
int watcher_start(struct task_queue *tasks, struct watcher **watcher);

/** Joins the threads and frees the watcher. All items must have been freed. Blocks: briefly. */
void watcher_stop(struct watcher **watcher);

/**
 * Watches the current shm generation of a log until the item is freed, and returns the item in
 * `*item`. Wakes `waiters` on the event loop whenever the log may have new records, and once when
 * the watch has begun, because records may have arrived before. Returns 0,
 * -BUS_ERR_PARTITION_OFFLINE or -BUS_ERR_NO_MEMORY. Thread: event loop. Blocks: no.
 */
int watch_item_new(struct watcher *watcher, struct log *log, uint32_t generation,
    struct wait_list *waiters, struct watch_item **item);

/** Returns the shm generation that the item watches. */
uint32_t watch_item_generation(const struct watch_item *item);

/**
 * Repairs the watch after any tampering with the doorbell. Returns false if appends may go
 * unreported, so that the waiters must poll. Thread: event loop. Blocks: no.
 */
bool watch_item_renew(struct watch_item *item);

/** Ends the watch and clears *item, which may already be NULL. Thread: event loop. Blocks: no. */
void watch_item_free(struct watch_item **item);

/**
 * Frees the item, which may be NULL, when its log next changes, unless watch_item_renew() is called
 * first. A consumer's next request thus finds the watches of its idle partitions still armed. The
 * pointer must not move, because it is set to NULL then.
 */
void watch_item_release(struct watch_item **item);

#endif
