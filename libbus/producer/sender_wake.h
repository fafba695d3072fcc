/* SPDX-License-Identifier: Apache-2.0
 * The sender's work list, through which the other modules hand it a writer.
 */
#ifndef PRODUCER_SENDER_WAKE_H
#define PRODUCER_SENDER_WAKE_H

#include <stdbool.h>
#include <stdint.h>

struct bus_producer;
struct partition_writer;

enum { WRITERS_PER_PASS = 64 };

/** A writer's entry in the work list. Protected by producer->lock. */
struct writer_work {
    struct partition_writer *prev, *next;
    bool is_listed;
    int64_t due_ns;                       /* when the sender should process the writer */
    const _Atomic uint32_t *watched_word; /* see sender_watch(); may be NULL */
    uint32_t watched_value;
};

/**
 * Makes the sender process the writer no later than `at_ns` (0: now). The writer lock may be held.
 */
void sender_wake(struct partition_writer *writer, int64_t at_ns);

/** Like sender_wake(), with producer->lock held. */
void sender_wake_locked(struct partition_writer *writer, int64_t at_ns);

/**
 * Makes the sender process the writer once a futex word of its control page differs from `value`.
 * That lasts until the writer is processed, or until a call with NULL, which must precede the
 * unmapping of the page. Writer lock held.
 */
void sender_watch(struct partition_writer *writer, const _Atomic uint32_t *word, uint32_t value);

/** Ends the sender's sleep. producer->lock held. */
void sender_signal(struct bus_producer *producer);

/** Removes the writer from the work list, if it is there. producer->lock held. */
void sender_remove_writer(struct partition_writer *writer);

/**
 * Moves the writers that are due from the work list to `writers`, and pins their topics. Returns
 * their number, and sets *next_ns to when the next one is due. producer->lock held.
 */
int sender_take_due(struct bus_producer *producer, int64_t now_ns,
    struct partition_writer *writers[WRITERS_PER_PASS], int64_t *next_ns);

/** Sleeps until `until_ns` or a wake-up. Thread: the sender. producer->lock held. */
void sender_sleep(struct bus_producer *producer, int64_t until_ns);

#endif
