/* SPDX-License-Identifier: Apache-2.0
 * Frees a closed topic once no thread uses it; see topic_pin.h.
 */
#include "producer/topic_pin.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/lock_check.h"
#include "producer/dirty.h"
#include "producer/idempotence.h"
#include "producer/partition_writer.h"
#include "producer/producer.h"
#include "producer/sender.h"
#include "producer/sender_wake.h"
#include "producer/writer_report.h"

#include <stdlib.h>
#include <string.h>

enum { RELEASE_POLL_MS = 50 }; /* between checks whether a closed topic can be freed */

void
topic_free(struct bus_topic *topic)
{
    if (topic->refresh_call)
        conn_cancel(topic->producer->bus->conn, topic->refresh_call);
    for (int32_t i = 0; i < topic_writers_end(topic); i++) {
        struct partition_writer *writer = topic_writer(topic, i);
        writer_free(&writer);
    }
    free(topic->turns);
    free(topic->writers);
    free(topic->name);
    free(topic);
}

/* Returns a writer that has work left, or NULL. producer->lock held; no thread uses the topic. */
static struct partition_writer *
find_busy_writer(const struct bus_topic *topic)
{
    MUST_HOLD(&topic->producer->lock);

    for (int32_t i = 0; i < topic_writers_end(topic); i++) {
        struct partition_writer *writer = topic_writer(topic, i);
        /* A pending ResolveAppends points to the writer. An open transaction needs the writer's
         * sequence numbers if the topic is opened again. */
        if (writer && (writer->batches_delivered < writer->batches_created || writer->ack.conn ||
                          builder_count(&writer->builder) > 0 || producer_txn_has_writer(writer)))
            return writer;
    }
    return NULL;
}

/* Removes everything that leads to an unused topic. producer->lock held. */
static void
unlink_topic(struct bus_topic *topic)
{
    MUST_HOLD(&topic->producer->lock);

    struct bus_producer *producer = topic->producer;
    for (int32_t i = 0; i < topic_writers_end(topic); i++) {
        struct partition_writer *writer = topic_writer(topic, i);
        if (!writer)
            continue;
        MUST(!writer->queue);
        sender_remove_writer(writer);
        dirty_remove(writer);
        idempotence_retire(writer);
        writer_sum_counters(writer, &producer->released);
    }

    DL_DELETE(producer->topics, topic);
    producer->topic_count--;
}

void
topic_unpin(struct bus_topic *topic)
{
    struct bus_producer *producer = topic->producer;
    pthread_mutex_lock(&producer->lock);
    MUST(topic->pins > 0);
    bool is_unused = --topic->pins == 0 && topic->references == 0;
    struct partition_writer *busy = is_unused ? find_busy_writer(topic) : NULL;
    if (busy)
        /* Another thread may run the writer's last callback, which the sender would not notice. So
         * the sender polls: each of its passes over the writer ends in this function. */
        sender_wake_locked(busy, clock_mono_ns() + RELEASE_POLL_MS * NS_PER_MS);
    else if (is_unused)
        unlink_topic(topic);
    pthread_mutex_unlock(&producer->lock);

    if (busy)
        (void)sender_start(producer); /* if that fails, the connection's task tries again */
    else if (is_unused)
        topic_free(topic);
}

/* Pins and returns the topic after `topic`, or the first one after NULL. Unpins `topic`. */
static struct bus_topic *
pin_next_topic(struct bus_producer *producer, struct bus_topic *topic)
{
    pthread_mutex_lock(&producer->lock);
    struct bus_topic *next = topic ? topic->next : producer->topics;
    if (next)
        next->pins++;
    pthread_mutex_unlock(&producer->lock);

    if (topic)
        topic_unpin(topic);
    return next;
}

int
producer_visit_writers(struct bus_producer *producer,
    int (*visit)(struct partition_writer *writer, void *context), void *context)
{
    char text[ERR_TEXT_BYTES_MAX];
    int first = 0;
    for (struct bus_topic *topic = NULL; (topic = pin_next_topic(producer, topic));) {
        int32_t end = topic_writers_end(topic);
        for (int32_t i = 0; i < end; i++) {
            struct partition_writer *writer = topic_writer(topic, i);
            int rc = writer ? visit(writer, context) : 0;
            if (rc < 0 && first == 0) {
                first = rc;
                memcpy(text, err_text(), sizeof text);
            }
        }
    }

    return err_restore(first, text);
}
