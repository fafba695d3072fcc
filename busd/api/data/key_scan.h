/* SPDX-License-Identifier: Apache-2.0
 * Searches the end of a log for the first record of a key, for AppendIf. The search includes
 * records that are not committed, and those of open and aborted transactions.
 *
 * Thread: event loop.
 */
#ifndef API_DATA_KEY_SCAN_H
#define API_DATA_KEY_SCAN_H

#include "protocol/wire.h"

struct append_prefix;
struct log;

enum key_scan_status {
    KEY_SCAN_MORE = 0,     /* take another step */
    KEY_SCAN_AT_END = 1,   /* the log has no record of the key */
    KEY_SCAN_OWN = 2,      /* the first record of the key has the write id */
    KEY_SCAN_CONFLICT = 3, /* it has not, or a batch is too large to be searched */
};

/** The owner sets the first three members, and zeroes the others. There is nothing to free. */
struct key_scan {
    struct bytes key; /* borrowed, and not empty */
    struct uuid write_id;
    int64_t offset; /* of the next record to check */

    int64_t found_offset; /* after OWN or CONFLICT; `offset` is then the end of that batch */
    bool has_gap;         /* records were missing, and may have had the key */

    /* Private: the place of `offset`, unless `position` is 0. */
    int64_t segment_offset;
    size_t position;
};

/**
 * Searches about a megabyte. Returns an enum key_scan_status, an error of log_read(), or
 * UNSUPPORTED_CODEC. Blocks: to read and to decompress.
 */
int key_scan_step(struct key_scan *scan, struct log *log);

/**
 * The check of a struct append_condition, whose context is a scan that has just reached the end.
 * Searches what direct writers have appended since. Returns 0 if that certainly lacks the key, and
 * otherwise WOULD_BLOCK, after which the caller takes another step.
 */
int key_scan_check_tail(void *context, const struct append_prefix *prefix);

#endif
