/* SPDX-License-Identifier: Apache-2.0
 * The positions of a subscriber in the partitions that it has lost the right to read.
 *
 * A pattern drops such a topic. If the right is granted again, the topic looks like a new one, and
 * without its position the program would get all its messages a second time.
 *
 * Thread: owner. No function blocks.
 */
#ifndef CONSUMER_REVOKED_H
#define CONSUMER_REVOKED_H

struct bus_consumer;
struct partition_reader;

/** Keeps the position of a reader that is about to be freed. Returns 0 or NO_MEMORY. */
[[nodiscard]] int revoked_remember(
    struct bus_consumer *consumer, const struct partition_reader *reader);

/**
 * Moves a new reader, which is at the beginning of its log, past the records that the consumer has
 * already handled. Returns false if no position of that partition was kept.
 */
bool revoked_resume(const struct bus_consumer *consumer, struct partition_reader *reader);

/** Frees the positions of a consumer. */
void revoked_free(struct bus_consumer *consumer);

#endif
