/* SPDX-License-Identifier: Apache-2.0
 * The checks that Produce would have made on a batch that a sole writer has appended itself. busd
 * and libbus share them, so that busd drops each batch that a reader rejects. Thread: any.
 */
#ifndef SHM_SOLO_BATCH_H
#define SHM_SOLO_BATCH_H

#include <stddef.h>
#include <stdint.h>

struct record;

/** Returns true if a record has USER_HEADER with another value than `user`, or any if that is "".
 */
bool record_names_other_user(const struct record *record, const char *user);

/**
 * Returns true if `size` bytes are exactly one batch that a solo segment may have. Unless `caller`
 * is "", its records may name only that user. `flags` is 0 or BATCH_VERIFY_SKIP_CRC. The bytes must
 * be a private copy, because the writer can change its file after any check.
 */
bool solo_batch_is_valid(const uint8_t *copy, size_t size, const char *caller, unsigned flags);

#endif
