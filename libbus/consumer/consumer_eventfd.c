/* SPDX-License-Identifier: Apache-2.0
 * The watcher thread of bus_consumer_fd(); see consumer_eventfd.h.
 *
 * The watcher goes from WATCHER_ARMED to WATCHER_SIGNALED when a poll may make progress, and a poll
 * that finds nothing takes it back. It does nothing in between, so it makes no system calls while
 * the application is reading a backlog.
 */
#include "consumer/consumer_eventfd.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "consumer/assign.h"
#include "consumer/commit_queue.h"
#include "consumer/consumer.h"
#include "consumer/consumer_wait.h"
#include "process/fd.h"
#include "process/fork.h"
#include "process/thread.h"
#include "worker/worker.h"

#include <errno.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum { SLEEP_MAX_MS = 1000 };

void
fd_watcher_unlock_and_wake(struct fd_watcher *watcher)
{
    if (!watcher->is_started)
        return;
    pthread_mutex_unlock(&watcher->lock);
    wait_word_wake(&watcher->word);
}

void
fd_watcher_expect_result(struct fd_watcher *watcher, int64_t due_ns)
{
    /* Relaxed: the word orders it before the load in watcher_main(). */
    if (due_ns < atomic_exchange_explicit(&watcher->result_ns, due_ns, memory_order_relaxed))
        wait_word_wake(&watcher->word);
}

/*
 * Sets the time at which a poll is needed for commits. A member needs no alarm for the automatic
 * ones, because the membership thread reminds the application of those.
 */
static void
set_alarm(struct bus_consumer *consumer)
{
    consumer->watcher.alarm_ns = consumer->membership ? INT64_MAX : consumer_commit_ns(consumer);
    commit_queue_lower_to_retry(&consumer->commits, &consumer->watcher.alarm_ns);
}

void
fd_watcher_arm(struct bus_consumer *consumer)
{
    MUST_HOLD_WATCHER(&consumer->watcher);

    struct fd_watcher *watcher = &consumer->watcher;
    set_alarm(consumer);
    if (watcher->state == WATCHER_ARMED)
        return;

    eventfd_t count;
    eventfd_read(watcher->event_fd, &count); /* EAGAIN is fine */
    watcher->state = WATCHER_ARMED;
    pthread_cond_signal(&watcher->changed);
}

static void
raise_event(struct fd_watcher *watcher)
{
    watcher->state = WATCHER_SIGNALED;
    eventfd_write(watcher->event_fd, 1); /* on overflow it is readable anyway */
}

static void *
watcher_main(void *arg)
{
    struct bus_consumer *consumer = arg;
    struct fd_watcher *watcher = &consumer->watcher;
    pthread_mutex_lock(&watcher->lock);
    while (watcher->state != WATCHER_STOPPING) {
        if (watcher->state == WATCHER_SIGNALED) {
            pthread_cond_wait(&watcher->changed, &watcher->lock);
            continue;
        }

        struct wait_set set;
        int64_t now_ns = clock_mono_ns();
        int64_t until_ns = now_ns + SLEEP_MAX_MS * NS_PER_MS;
        consumer_prefetch(consumer);
        consumer_check_readers(consumer);

        /* Check only after the wait has begun, so that a change in between ends the sleep. */
        consumer_wait_begin(consumer, &watcher->word, &set);
        int64_t alarm_ns = min_i64(
            watcher->alarm_ns, atomic_load_explicit(&watcher->result_ns, memory_order_relaxed));
        bool can_take = watcher->awaits_pages && worker_begin_wait(consumer->worker, &set);
        if (can_take || now_ns >= alarm_ns || consumer_is_stopped(consumer) ||
            whole_topics_need_check(&consumer->whole_topics, consumer->bus, now_ns) ||
            consumer_ready(consumer, now_ns, &until_ns)) {
            raise_event(watcher);
            /* The event loop may be busy for a long time, so other servers must not rely on it. */
            if (watcher->awaits_pages)
                worker_end_wait(consumer->worker);
            continue;
        }

        pthread_mutex_unlock(&watcher->lock);
        wait_sleep(&set, min_i64(until_ns, alarm_ns));
        pthread_mutex_lock(&watcher->lock);
    }
    pthread_mutex_unlock(&watcher->lock);
    return NULL;
}

static int
fd_watcher_start(struct bus_consumer *consumer)
{
    struct fd_watcher *watcher = &consumer->watcher;
    watcher->event_fd = fd_eventfd();
    if (watcher->event_fd < 0)
        return err_sys(errno, "create an eventfd");

    watcher->state = WATCHER_ARMED;
    set_alarm(consumer);
    watcher->is_started = true; /* before the thread reads it in MUST_HOLD_WATCHER() */
    int errnum = thread_start(&watcher->thread, THREAD_STACK_SMALL, watcher_main, consumer);
    if (errnum != 0) {
        watcher->is_started = false;
        fd_close(watcher->event_fd);
        watcher->event_fd = -1;
        return err_sys(errnum, "start the consumer's watcher thread");
    }
    return 0;
}

int
bus_consumer_fd(struct bus_consumer *consumer)
{
    if (fork_is_inherited(consumer->fork_depth))
        return fork_error();

    if (!consumer->watcher.is_started) {
        int rc = fd_watcher_start(consumer);
        if (rc < 0)
            return rc;
    }
    return consumer->watcher.event_fd;
}

void
fd_watcher_stop(struct fd_watcher *watcher)
{
    if (!watcher->is_started)
        return;

    /* The thread waits either for the condition variable or for the word, so signal both. */
    pthread_mutex_lock(&watcher->lock);
    watcher->state = WATCHER_STOPPING;
    pthread_cond_signal(&watcher->changed);
    pthread_mutex_unlock(&watcher->lock);
    wait_word_wake(&watcher->word);

    pthread_join(watcher->thread, NULL);
    watcher->is_started = false;
    fd_close(watcher->event_fd);
}
