/* SPDX-License-Identifier: Apache-2.0
 * Who wrote a log. The upper floors keep that, for the rules of idempotent producers; direct
 * producers ask nobody, so the keeper tells of what it meets when it writes indexes, and nothing is
 * removed before it was told.
 */
#ifndef STORAGE_LOG_PRODUCER_SCAN_H
#define STORAGE_LOG_PRODUCER_SCAN_H

#include <stdint.h>

struct batch_header;
struct log;
struct log_manager;

/** A stretch of a log. */
struct scanned_range {
    int64_t from, next_offset;        /* these offsets, the second one not included */
    const struct batch_header *batch; /* the one batch that is there; NULL: none that counts */
};

/** Those who keep it: they learn what the headers say, and nobody has read the records. Called by
 * the keeper, and by whoever deletes records; may block. */
struct producer_state_ops {
    /** All below the result was told already; -1: it is not known now, ask again. */
    int64_t (*scanned_offset)(void *context, struct log *log);
    /** Some of it may have been told before. What is not connected to it does not count. */
    void (*apply)(void *context, struct log *log, const struct scanned_range *range);
    /** What was told is to be on stable storage: the records go. 0 or a failure. */
    int (*persist)(void *context, struct log *log);
    void *context;
};

/** Before the first log_open(); NULL, the default, after the last log_close(). Copied. */
void log_manager_set_producer_ops(
    struct log_manager *manager, const struct producer_state_ops *ops);

#endif
