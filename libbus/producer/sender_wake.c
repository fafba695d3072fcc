/* SPDX-License-Identifier: Apache-2.0
 * The sender's work list; see sender_wake.h.
 */
#include "producer/sender_wake.h"

#include "base/list.h"
#include "base/lock_check.h"
#include "base/math.h"
#include "producer/partition_writer.h"
#include "producer/producer.h"
#include "shm/wait.h"

void
sender_wake_locked(struct partition_writer *writer, int64_t at_ns)
{
    MUST_HOLD(&writer->topic->producer->lock);

    struct bus_producer *producer = writer->topic->producer;
    if (!writer->work.is_listed) {
        writer->work.is_listed = true;
        writer->work.due_ns = at_ns;
        DL_PREPEND2(producer->sender.writers, writer, work.prev, work.next);
    } else {
        writer->work.due_ns = min_i64(writer->work.due_ns, at_ns);
    }
    if (at_ns < producer->sender.sleeps_until_ns)
        sender_signal(producer);
}

void
sender_wake(struct partition_writer *writer, int64_t at_ns)
{
    struct bus_producer *producer = writer->topic->producer;
    pthread_mutex_lock(&producer->lock);
    sender_wake_locked(writer, at_ns);
    pthread_mutex_unlock(&producer->lock);
}

void
sender_watch(struct partition_writer *writer, const _Atomic uint32_t *word, uint32_t value)
{
    MUST_HOLD_BIASED(&writer->lock);

    struct bus_producer *producer = writer->topic->producer;
    pthread_mutex_lock(&producer->lock);
    writer->work.watched_word = word;
    writer->work.watched_value = value;
    pthread_mutex_unlock(&producer->lock);
}

void
sender_signal(struct bus_producer *producer)
{
    MUST_HOLD(&producer->lock);

    if (producer->sender.sleeps_on_futex)
        wait_word_wake(&producer->sender.wake_seq);
    else
        pthread_cond_signal(&producer->sender.changed);
    producer->sender.sleeps_on_futex = false; /* one system call is enough */
}

void
sender_remove_writer(struct partition_writer *writer)
{
    struct bus_producer *producer = writer->topic->producer;
    MUST_HOLD(&producer->lock);

    if (writer->work.is_listed)
        DL_DELETE2(producer->sender.writers, writer, work.prev, work.next);
    writer->work.is_listed = false;
    writer->work.watched_word = NULL;
}

/* ---- the sender's side ----------------------------------------------------------------------- */

/* Returns true if the word that sender_watch() named has changed. producer->lock held. */
static bool
has_watched_change(const struct partition_writer *writer)
{
    MUST_HOLD(&writer->topic->producer->lock);
    /* Relaxed: replicated_ack_advance() loads it again. */
    return writer->work.watched_word && atomic_load_explicit(writer->work.watched_word,
                                            memory_order_relaxed) != writer->work.watched_value;
}

int
sender_take_due(struct bus_producer *producer, int64_t now_ns,
    struct partition_writer *writers[WRITERS_PER_PASS], int64_t *next_ns)
{
    MUST_HOLD(&producer->lock);

    int count = 0;
    *next_ns = NEVER_NS;
    for (struct partition_writer *writer = producer->sender.writers, *next; writer; writer = next) {
        next = writer->work.next;
        if (writer->work.due_ns > now_ns && !has_watched_change(writer)) {
            *next_ns = min_i64(*next_ns, writer->work.due_ns);
        } else if (count < WRITERS_PER_PASS) {
            sender_remove_writer(writer);
            writer->topic->pins++;
            writers[count++] = writer;
        } else {
            *next_ns = now_ns;
            break;
        }
    }
    return count;
}

/*
 * Like sender_sleep(), but also wakes when a watched word changes. Returns false, without sleeping,
 * if none is watched. A page may be unmapped during the sleep, which only the kernel can notice.
 */
static bool
sleep_on_watched(struct bus_producer *producer, int64_t until_ns)
{
    struct wait_set set;
    struct partition_writer *writer;
    wait_init(&set);
    wait_add_word(&set, &producer->sender.wake_seq);
    for (writer = producer->sender.writers; writer; writer = writer->work.next)
        if (writer->work.watched_word)
            wait_add_word(&set, writer->work.watched_word);
    if (set.count == 1)
        return false;

    /* wait_begin() records the current values, so the sleep would miss a change since
     * sender_watch(). Check for one afterwards. */
    wait_begin(&set);
    for (writer = producer->sender.writers; writer; writer = writer->work.next)
        if (has_watched_change(writer))
            return true;

    producer->sender.sleeps_on_futex = true;
    pthread_mutex_unlock(&producer->lock);
    wait_sleep(&set, until_ns);
    pthread_mutex_lock(&producer->lock);
    producer->sender.sleeps_on_futex = false;
    return true;
}

void
sender_sleep(struct bus_producer *producer, int64_t until_ns)
{
    MUST_HOLD(&producer->lock);

    producer->sender.sleeps_until_ns = until_ns;
    if (until_ns == NEVER_NS) {
        pthread_cond_wait(&producer->sender.changed, &producer->lock);
    } else if (!sleep_on_watched(producer, until_ns)) {
        struct timespec until = {.tv_sec = until_ns / 1000000000, .tv_nsec = until_ns % 1000000000};
        pthread_cond_timedwait(&producer->sender.changed, &producer->lock, &until);
    }
    producer->sender.sleeps_until_ns = 0;
}
