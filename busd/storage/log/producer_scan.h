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
struct store;

/** A stretch of a log. */
struct store_told {
    int64_t from, next_offset;        /* these offsets, the second one not included */
    const struct batch_header *batch; /* the one batch that is there; NULL: none that counts */
};

/** Those who keep it: they learn what the headers say, and nobody has read the records. Called by
 * the keeper, and by whoever deletes records; may block. */
struct store_producers {
    /** All below the result was told already; -1: it is not known now, ask again. */
    int64_t (*known)(void *context, struct log *log);
    /** Some of it may have been told before. What is not connected to it does not count. */
    void (*tell)(void *context, struct log *log, const struct store_told *told);
    /** What was told is to be on stable storage: the records go. 0 or a failure. */
    int (*keep)(void *context, struct log *log);
    void *context;
};

/** Before the first log_open(); NULL, the default, after the last log_close(). Copied. */
void store_set_producers(struct store *store, const struct store_producers *producers);

#endif
