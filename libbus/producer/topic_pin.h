/* SPDX-License-Identifier: Apache-2.0
 * The lifetime of a producer's topics. A topic and its writers live while the application has a
 * reference, while a thread has pinned the topic, or while a writer has records to deliver.
 */
#ifndef PRODUCER_TOPIC_PIN_H
#define PRODUCER_TOPIC_PIN_H

#include "producer/producer.h"

/** Frees a topic and its writers, whose queues must be empty. */
void topic_free(struct bus_topic *topic);

/**
 * Undoes a `topic->pins++`. If the topic is closed and this was the last pin, frees it or, while it
 * has records to deliver, makes the sender try again. No lock held, except the connection's
 * tasks_lock. Blocks: no.
 */
void topic_unpin(struct bus_topic *topic);

/**
 * Calls `visit` for every writer, with its topic pinned, even if some calls fail. Returns the first
 * error. No lock held.
 */
int producer_visit_writers(struct bus_producer *producer,
    int (*visit)(struct partition_writer *writer, void *context), void *context);

#endif
