/* SPDX-License-Identifier: Apache-2.0
 * Finds the newest record of a partition, for BUS_OFFSET_LAST and consume.mode=latest.
 *
 * That record is usually at the last offset, but a log may end with markers and aborted records. A
 * log can only be read forwards, so the search reads ever longer ranges before its end.
 */
#ifndef READER_LATEST_H
#define READER_LATEST_H

#include "reader/partition_reader.h"

/**
 * Seeks to the last offset in [start, end) that has a record at the reader's isolation level, or to
 * `end` if none has. Fails as router_call_leader() does. Watcher lock held. Blocks: until
 * `deadline_ns`.
 */
int reader_seek_last(struct partition_reader *reader, const struct reader_context *context,
    int64_t start, int64_t end, int64_t deadline_ns);

/**
 * Moves the position of an attached reader to the newest record below `end`, if it has not read
 * that one. Returns 0, CURSOR_FENCED, or an error of lookahead_decide(). Blocks: like
 * cursor_next().
 */
int reader_skip_mapped(
    struct partition_reader *reader, struct reader_context *context, int64_t end);

/**
 * Moves the position of a fetching reader to its newest buffered record. Call it before each
 * response is read, and before each record. Blocks: no.
 */
void reader_skip_fetched(struct partition_reader *reader, struct reader_context *context);

#endif
