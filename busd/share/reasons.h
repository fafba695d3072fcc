/* SPDX-License-Identifier: Apache-2.0
 * The reasons that workers have given for rejecting the records of one share-partition, from the
 * rejection until the dead letter is written. They exist only in memory. A rejection must not fail
 * because of its reason, so a reason for which there is no memory is omitted.
 *
 * Thread: one at a time. No function blocks.
 */
#ifndef SHARE_REASONS_H
#define SHARE_REASONS_H

#include <stdint.h>

/** Empty when zeroed. */
struct reject_reasons {
    struct reject_reason *by_offset; /* owned; hash table */
    int64_t bytes;                   /* of memory */
};

/**
 * Adds the reason for an offset, unless it has one or `text` is empty. `text` is untrusted: the
 * copy is truncated, and has neither control characters nor invalid UTF-8.
 */
void reject_reasons_add(struct reject_reasons *reasons, int64_t offset, const char *text);

/** Returns the text for the dead letter of a rejected record (borrowed), with any reason. */
const char *reject_reasons_message(const struct reject_reasons *reasons, int64_t offset);

/** Copies the reasons for the offsets [first, end), which `to` must not have yet. */
void reject_reasons_copy(
    struct reject_reasons *to, const struct reject_reasons *from, int64_t first, int64_t end);

/** Removes the reasons for the offsets [first, end). */
void reject_reasons_remove(struct reject_reasons *reasons, int64_t first, int64_t end);

/** Removes all reasons. */
void reject_reasons_clear(struct reject_reasons *reasons);

#endif
