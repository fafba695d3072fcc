/* SPDX-License-Identifier: Apache-2.0
 * The consumer's offsets that a transaction commits.
 *
 * A consumer sees records before they are on stable storage. If a power loss took them back and
 * their producer sent them again, they would be processed twice. So the transaction also waits
 * until the records before these offsets are committed.
 *
 * Thread: the consumer's owner.
 */
#ifndef TRANSACTION_INPUT_H
#define TRANSACTION_INPUT_H

#include "transaction/link.h"

#include <bus/consumer.h>

/** Holds no pointer into the consumer, which may be polled or closed during an unfinished commit.
 */
struct txn_input {
    struct coordinator_link link;             /* to the group's coordinator */
    struct txn_offset_commit_request request; /* the caller sets the producer's three fields */
    struct arena arena;                       /* holds what `request` points to */
    bool is_stored;                           /* the coordinator has accepted `request` */
};

/** Initializes an empty set of offsets. */
void txn_input_init(struct txn_input *input, struct bus *bus);

/** Frees the offsets, and closes the connection. */
void txn_input_fini(struct txn_input *input);

/** Removes the offsets, and cancels their request. Blocks: no. */
void txn_input_clear(struct txn_input *input);

/**
 * Copies `count` offsets into the empty set or, if `offsets` is NULL, the positions that have
 * changed. Then starts to store them and to flush the records before them. After a failure, the
 * transaction must be aborted. Blocks: like link_start().
 */
int txn_input_start(struct txn_input *input, struct bus_consumer *consumer,
    const struct bus_assignment *offsets, size_t count);

/**
 * Waits for what txn_input_start() has started. After TIMED_OUT, it may be called again. After any
 * other failure, the transaction must be aborted. Blocks: like link_call().
 */
int txn_input_await(struct txn_input *input, struct bus_consumer *consumer, int64_t deadline_ns);

/** Records in the consumer that the offsets are committed. Blocks: no. */
void txn_input_committed(const struct txn_input *input, struct bus_consumer *consumer);

#endif
