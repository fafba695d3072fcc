/* SPDX-License-Identifier: Apache-2.0
 * The records that a member has in hand: those of its last poll, until the next one begins. With
 * them, each heartbeat tells the coordinator the first record that the program has not finished in
 * each partition. That is only shown to operators, so a report that races with a poll may be
 * inexact.
 */
#ifndef CONSUMER_IN_HAND_H
#define CONSUMER_IN_HAND_H

#include "client/positions.h"
#include "protocol/messages.h"

#include <bus/consumer.h>

struct arena;

/** Starts zeroed. The atomics are relaxed: they publish no other data, and pair with in_hand.c. */
struct in_hand {
    _Atomic(const struct position_entry *) reader; /* only compared; NULL if there are no records */
    _Atomic int64_t first_offset, last_offset;

    /* Only for the owner, whose final leave follows the end of the readers. */
    struct consumer_group_heartbeat_request_position kept; /* see in_hand_keep() */
};

/** Records that a poll begins. Thread: owner. */
static inline void
in_hand_clear(struct in_hand *in_hand)
{
    atomic_store_explicit(&in_hand->reader, nullptr, memory_order_relaxed);
}

/** Records that a poll has returned `count` records, at least one, of `reader`. Thread: owner. */
static inline void
in_hand_set(struct in_hand *in_hand, const struct position_entry *reader,
    const struct bus_record *records, int count)
{
    atomic_store_explicit(&in_hand->first_offset, records[0].offset, memory_order_relaxed);
    atomic_store_explicit(&in_hand->last_offset, records[count - 1].offset, memory_order_relaxed);
    atomic_store_explicit(&in_hand->reader, reader, memory_order_relaxed);
}

/** Returns true if the last poll has returned records. Thread: any. */
static inline bool
in_hand_has_records(const struct in_hand *in_hand)
{
    return atomic_load_explicit(&in_hand->reader, memory_order_relaxed) != nullptr;
}

/** Makes the heartbeats include a reader's position. Thread: owner. */
static inline void
in_hand_adopt(const struct in_hand *in_hand, struct position_entry *reader)
{
    atomic_store_explicit(&reader->member, in_hand, memory_order_relaxed);
}

/**
 * Reports that the member's readers need no more records, as it has lost their partitions. Only a
 * poll closes them, so a program that hangs would block a waiting publisher for ever.
 * Thread: any, with no lock held.
 */
void in_hand_disown(const struct in_hand *in_hand, struct positions *positions);

/** Adds the positions to a heartbeat, unless memory is lacking. Thread: any, with no lock held. */
void in_hand_put_positions(const struct in_hand *in_hand, struct positions *positions,
    struct arena *arena, struct consumer_group_heartbeat_request *request);

/** Remembers the records in hand if they are of `reader`, which is about to end. Thread: owner. */
void in_hand_keep(struct in_hand *in_hand, const struct position_entry *reader);

/** Adds those records to the final leave, which borrows them. Thread: owner. */
void in_hand_put_last_poll(
    struct in_hand *in_hand, struct consumer_group_heartbeat_request *request);

#endif
