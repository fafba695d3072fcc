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
