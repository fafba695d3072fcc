/* SPDX-License-Identifier: Apache-2.0
 * The stored form of keys and values: an i16 version, followed by a message in that version.
 *
 * Everything in the state log is written by state_log_encode() and read by state_log_decode(). The
 * first calls the second, so no state is stored that a later start would reject or read
 * differently. A loader must therefore keep all its rules in the `check` of its format.
 */
#ifndef COORDINATOR_STATE_LOG_FORMAT_H
#define COORDINATOR_STATE_LOG_FORMAT_H

#include "protocol/schema.h"

struct arena;
struct buf;

/** The limit for an arena into which one key or value is decoded. */
enum { STATE_LOG_ARENA_BYTES_MAX = 256 << 20 };

/** A kind of key or value. */
struct state_log_format {
    const struct schema *schema;
    /** Returns 0 for a decoded message that is valid, CORRUPT_MESSAGE or NO_MEMORY. May be NULL. */
    int (*check)(const void *content);
};

/** A key or a value to be encoded. */
struct state_log_message {
    const struct state_log_format *format;
    int16_t version;
    const void *content;
};

/**
 * Appends a key or a value to `out`, which must be discarded after an error. Returns 0, NO_MEMORY,
 * or INVALID_REQUEST if the result would not decode to the same valid message.
 */
int state_log_encode(const struct state_log_message *message, struct buf *out);

/** Returns the version of an encoded key or value, or -1 if it has none. */
int16_t state_log_version_of(struct bytes encoded);

/**
 * Decodes and checks a key or a value. `content` then points into `encoded` and `arena`. Returns 0,
 * CORRUPT_MESSAGE or NO_MEMORY.
 */
int state_log_decode(const struct state_log_format *format, struct bytes encoded, void *content,
    struct arena *arena);

#endif
