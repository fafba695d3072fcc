/* SPDX-License-Identifier: Apache-2.0
 * What a consumer has returned since its last transaction. An abort takes each reader back to its
 * `rewind_offset`. That needs no request, and also works before the group's first commit. Polls do
 * nothing for it.
 *
 * Thread: the consumer's owner. No function blocks.
 */
#ifndef CONSUMER_REWIND_H
#define CONSUMER_REWIND_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct bus_consumer;
struct partition_reader;

/** Starts zeroed. */
struct consumer_rewind {
    uint64_t records;        /* returned by polls when all of them were last committed or rewound */
    bool has_lost_partition; /* a reader with uncommitted records was freed */
    bool is_outdated;  /* a reader began before an offset that another producer has committed */
    uint64_t producer; /* the serial of one that has neither committed nor rewound them, or 0 */
};

/** Makes the reader's position the one to which an abort returns. */
void rewind_set(struct partition_reader *reader);

/** Returns true if polls may have returned records of this reader that are not committed. */
bool rewind_has_records(const struct bus_consumer *consumer, const struct partition_reader *reader);

/** Records that the consumer is about to free these readers. */
void rewind_drop_readers(
    struct bus_consumer *consumer, struct partition_reader *const *readers, size_t count);

/**
 * Fails with TRANSACTION_ABORTABLE if the positions no longer cover all uncommitted records. The
 * output for those records would be committed without their offsets, and so be produced twice.
 */
int rewind_check(struct bus_consumer *consumer);

/**
 * Returns 0 if `offset` may be committed, or CORRUPT_MESSAGE if an earlier record may have been
 * read as zeros. The next poll then returns to that record. Takes the watcher lock.
 */
int rewind_check_intact(
    struct bus_consumer *consumer, struct partition_reader *reader, int64_t offset);

/** Records that a commit has advanced the `rewind_offset` of some readers. */
void rewind_committed(struct bus_consumer *consumer);

/** Makes the next polls return the uncommitted records again. */
void rewind_readers(struct bus_consumer *consumer);

/** Moves `consumer->last_read` back to its mark, which must be set; see unhandled.h. */
void rewind_to_unhandled(struct bus_consumer *consumer);

#endif
