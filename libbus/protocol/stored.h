/* SPDX-License-Identifier: Apache-2.0
 * The stored form of a message of kafka.messages: an i16 version, and the message in that version.
 * docs/design/formats.md has the rules.
 *
 * Thread: any. No function blocks.
 */
#ifndef PROTOCOL_STORED_H
#define PROTOCOL_STORED_H

#include "protocol/wire.h"

/** No format will get a higher version, so text and most other foreign bytes count as corrupt. */
enum { STORED_VERSION_MAX = 255 };

/** Appends a message to `out`, which must be discarded after an error. Fails like wire_encode(). */
int stored_encode(
    const struct schema *schema, int16_t version, const void *message, struct buf *out);

/**
 * Decodes a message, which then points into `encoded` and `arena`. Returns 0, NO_MEMORY,
 * CORRUPT_MESSAGE, or DATA_VERSION if a newer program has written it. After DATA_VERSION, the
 * caller must neither discard nor replace what is stored.
 */
int stored_decode(
    const struct schema *schema, struct bytes encoded, void *message, struct arena *arena);

/** Sets the error for `what`, whose version is above `supported`. Returns DATA_VERSION. */
int stored_fail_too_new(const char *what, int64_t version, int supported);

#endif
