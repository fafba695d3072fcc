/* SPDX-License-Identifier: Apache-2.0
 * Lets many threads that wait in bus_send() share a Produce request, and so a flush.
 *
 * Only five requests of a partition can be in flight, and each response wakes all waiting threads.
 * So a thread that finds four others sending starts a *group*, and is its *leader*. Later threads
 * join the group. When the earlier sends have returned, the leader sends the records of the group,
 * reads the response, and wakes the other members.
 *
 * The group never waits for a thread that is outside bus_send(), which may not come back. Each
 * record has its own waiter, so a batch that busd rejects is split like any other.
 *
 * The design is in docs/design/libbus.md.
 */
#ifndef PRODUCER_BROKER_SHARED_SEND_H
#define PRODUCER_BROKER_SHARED_SEND_H

#include <bus/producer.h>
#include <stdatomic.h>

struct partition_writer;

/** A partition writer's state of its shared sends. */
struct shared_sends {
    struct shared_send *group; /* that has not been sent yet, from its leader on; writer lock */
    _Atomic int sending; /* threads whose records have been sent, and that have not returned */
    _Atomic bool is_gathering; /* a leader waits for `sending` to become 0 */
    _Atomic uint32_t gathered; /* the futex for that */
    _Atomic uint32_t finished; /* the futex on which the other members wait for their results */
};

/** Status of shared_send(): the record was not sent, and the caller must send it by itself. */
constexpr int SEND_ALONE = 1;

/** Returns true if the writer could send this message together with others. Writer lock held. */
bool shared_send_is_possible(
    const struct partition_writer *writer, const struct bus_message *message);

/** Returns true if so many threads are sending that another one should share. Writer lock held. */
bool shared_send_is_useful(const struct partition_writer *writer);

/** Counts a thread that could share, but sends by itself, until it calls shared_send_leave(). */
void shared_send_enter(struct partition_writer *writer);

/** Ends what shared_send_enter() has begun. Thread: any. */
void shared_send_leave(struct partition_writer *writer);

/**
 * Sends a record in a group. Returns like bus_send(), or SEND_ALONE. Releases the writer lock.
 * Blocks: for at most two milliseconds longer than a send of its own could.
 */
[[nodiscard]] int shared_send(struct partition_writer *writer, const struct bus_message *message,
    int64_t timestamp_ms, struct bus_delivery *delivery);

#endif
