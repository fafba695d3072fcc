/* SPDX-License-Identifier: Apache-2.0
 * bus_consumer_fd(): a watcher thread sleeps on the partitions and signals an eventfd.
 *
 * The watcher and the application access the readers only under consumer->lock, which the watcher
 * releases while it sleeps. The futex words may be unmapped meanwhile. That is safe: the kernel has
 * already resolved the addresses, or else the sleep fails and the watcher checks again.
 */
#include "base/clock.h"
#include "base/err.h"
#include "consumer/commit_queue.h"
#include "consumer/consumer.h"
#include "process/fd.h"
#include "process/fork.h"
#include "process/thread.h"

#include <errno.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum { SLEEP_MAX_MS = 1000 };

void
fd_watcher_unlock_and_wake(struct bus_consumer *consumer)
{
    if (!consumer->has_watcher)
        return;
    pthread_mutex_unlock(&consumer->lock);
    wait_word_wake(&consumer->watch_word);
}

/* Sets the timer for commits. The automatic ones of a member are left to its thread. */
static void
set_alarm(struct bus_consumer *consumer)
{
    consumer->alarm_ns = consumer->membership ? INT64_MAX : consumer_commit_ns(consumer);
    commit_queue_lower_to_retry(&consumer->commits, &consumer->alarm_ns);
}

void
fd_watcher_arm(struct bus_consumer *consumer)
{
    set_alarm(consumer);
    if (consumer->armed)
        return;
    eventfd_t count;
    eventfd_read(consumer->event_fd, &count); /* EAGAIN is fine */
    consumer->armed = true;
    pthread_cond_signal(&consumer->armed_cond);
}

static void
raise_event(struct bus_consumer *consumer)
{
    consumer->armed = false;
    eventfd_write(consumer->event_fd, 1); /* on overflow it is readable anyway */
}

static void *
watcher_main(void *arg)
{
    struct bus_consumer *consumer = arg;
    pthread_mutex_lock(&consumer->lock);
    while (!consumer->stopping) {
        if (!consumer->armed) {
            pthread_cond_wait(&consumer->armed_cond, &consumer->lock);
            continue;
        }
        struct wait_set set;
        int64_t now_ns = clock_mono_ns();
        int64_t until_ns = now_ns + SLEEP_MAX_MS * NS_PER_MS;
        consumer_prefetch(consumer);
        consumer_check_readers(consumer);
        consumer_wait_begin(consumer, &consumer->watch_word, &set);
        if (now_ns >= consumer->alarm_ns || assignment_needs_check(consumer, now_ns) ||
            consumer_ready(consumer, now_ns, &until_ns)) {
            raise_event(consumer);
            continue;
        }
        if (consumer->alarm_ns < until_ns)
            until_ns = consumer->alarm_ns;
        pthread_mutex_unlock(&consumer->lock);
        wait_sleep(&set, until_ns);
        pthread_mutex_lock(&consumer->lock);
    }
    pthread_mutex_unlock(&consumer->lock);
    return NULL;
}

static int
fd_watcher_start(struct bus_consumer *consumer)
{
    consumer->event_fd = fd_eventfd();
    if (consumer->event_fd < 0)
        return err_sys(errno, "create an eventfd");
    consumer->armed = true;
    set_alarm(consumer);
    int errnum = thread_start(&consumer->watcher, THREAD_STACK_SMALL, watcher_main, consumer);
    if (errnum != 0) {
        fd_close(consumer->event_fd);
        consumer->event_fd = -1;
        return err_sys(errnum, "start the consumer's watcher thread");
    }
    consumer->has_watcher = true;
    return 0;
}

int
bus_consumer_fd(struct bus_consumer *consumer)
{
    if (fork_is_inherited(consumer->fork_depth))
        return fork_error();
    if (!consumer->has_watcher) {
        int rc = fd_watcher_start(consumer);
        if (rc < 0)
            return rc;
    }
    return consumer->event_fd;
}

void
fd_watcher_stop(struct bus_consumer *consumer)
{
    if (!consumer->has_watcher)
        return;
    pthread_mutex_lock(&consumer->lock);
    consumer->stopping = true;
    pthread_cond_signal(&consumer->armed_cond);
    pthread_mutex_unlock(&consumer->lock);
    wait_word_wake(&consumer->watch_word);
    pthread_join(consumer->watcher, NULL);
    consumer->has_watcher = false;
    fd_close(consumer->event_fd);
}
