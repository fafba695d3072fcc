/* SPDX-License-Identifier: Apache-2.0
 * bus_consumer_fd(): a watcher thread sleeps on the partitions and signals an eventfd.
 *
 * The watcher and the application access the readers only under the watcher lock, which the watcher
 * releases while it sleeps. The futex words may be unmapped meanwhile. That is safe: the kernel has
 * already resolved the addresses, or else the sleep fails and the watcher checks again.
 */
#ifndef CONSUMER_CONSUMER_EVENTFD_H
#define CONSUMER_CONSUMER_EVENTFD_H

#include "base/lock_check.h"

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

struct bus_consumer;

enum watcher_state {
    WATCHER_SIGNALED, /* the fd is readable, until a poll finds nothing */
    WATCHER_ARMED,    /* the watcher waits for records */
    WATCHER_STOPPING,
};

struct fd_watcher {
    bool is_started; /* from then on, every call of the consumer takes `lock` */
    pthread_mutex_t lock;
    pthread_cond_t changed; /* wakes a watcher that is not armed */
    pthread_t thread;
    int event_fd;
    enum watcher_state state;
    bool awaits_pages; /* see struct worker_poll; only then may the watcher use the worker */
    int64_t alarm_ns;  /* when to make the fd readable even without records */
    _Atomic int64_t result_ns; /* see fd_watcher_expect_result() */
    _Atomic uint32_t word;     /* wakes a watcher that is armed */
};

/** Locks out the watcher thread, if there is one. */
static inline void
fd_watcher_lock(struct fd_watcher *watcher)
{
    if (__builtin_expect(watcher->is_started, 0))
        pthread_mutex_lock(&watcher->lock);
}

/** MUST_HOLD() for fd_watcher_lock(). */
#define MUST_HOLD_WATCHER(watcher)                                                                 \
    LOCK_CHECK(!(watcher)->is_started || mutex_is_held(&(watcher)->lock), #watcher)

/** Releases the lock taken by fd_watcher_lock(). */
static inline void
fd_watcher_unlock(struct fd_watcher *watcher)
{
    if (__builtin_expect(watcher->is_started, 0))
        pthread_mutex_unlock(&watcher->lock);
}

/** Releases the lock and wakes the watcher, because the readers or their positions changed. */
void fd_watcher_unlock_and_wake(struct fd_watcher *watcher);

/**
 * Keeps the fd readable from `due_ns` on, for a requester's results that are not records. INT64_MAX
 * ends that. Thread: any. Blocks: no.
 */
void fd_watcher_expect_result(struct fd_watcher *watcher, int64_t due_ns);

/** Stops the watcher thread, if there is one. */
void fd_watcher_stop(struct fd_watcher *watcher);

/** Arms the watcher after an empty poll, so that it signals when records arrive. Lock held. */
void fd_watcher_arm(struct bus_consumer *consumer);

#endif
