/* SPDX-License-Identifier: Apache-2.0
 * Appends a finished batch to the mapped log, and keeps the writer's segments mapped.
 */
#ifndef PRODUCER_DIRECT_WRITER_APPEND_H
#define PRODUCER_DIRECT_WRITER_APPEND_H

#include "producer/partition_writer.h"

enum { LOCK_WAIT_MS = 20 }; /* for the append lock, before the stall is reported */

/** A further status of writer_append(): a subscriber has yet to make room. Sets the error text. */
enum { APPEND_UNREAD = APPEND_IN_DOUBT + 1 };

/**
 * Tries once to append to the mapped log. Returns an enum append_status or a negative error.
 * WOULD_BLOCK means that busd has yet to provide a segment, and THROTTLING_QUOTA_EXCEEDED that the
 * batch needs a roll which only a Produce request can give it.
 * `has_null_key` is true if a record has no key. Writer lock held, direct mode.
 */
int writer_append(struct partition_writer *writer, const struct append_batch *batch,
    bool has_null_key, struct append_result *result);

/**
 * Refreshes the topic's metadata if that is due, maps the spare segment, and releases closed ones.
 * Writer lock held, direct mode. Blocks: no.
 */
void writer_prefetch(struct partition_writer *writer, int64_t now_ns);

/** Updates the writer after a direct append that ended at offset `end`. Writer lock held. */
void writer_appended(struct partition_writer *writer, int64_t end, int64_t now_ns);

/**
 * Unmaps the closed segments that need no flush. A writer that finds no space calls it too, because
 * its own mapping of a deleted segment may be what keeps the disk full. Requires the writer lock.
 */
void writer_release_segments(struct partition_writer *writer);

/** Returns true if the append or attach error `rc` fails the batch permanently. */
bool writer_error_is_final(int rc);

/**
 * Reports a stalled append lock to busd. Does not wait for the response: an eviction appears as a
 * fenced shm generation on the next attempt. Writer lock held, direct mode.
 */
void writer_report_stall(struct partition_writer *writer);

#endif
