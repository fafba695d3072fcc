/* SPDX-License-Identifier: Apache-2.0
 * The message codec: one table-driven decoder and encoder for all messages (see schema.h).
 *
 * The decoder validates everything, because its input is untrusted. A field that is absent from the
 * version gets its default (see kafka.messages). The encoder omits such fields, and writes null as
 * empty where the version does not allow null. A partly filled struct that started as {0} or from
 * wire_init() therefore always encodes to a valid message.
 */
#ifndef PROTOCOL_WIRE_H
#define PROTOCOL_WIRE_H

#include "base/buf.h"
#include "protocol/arena.h"
#include "protocol/schema.h"

/** The maximum string length in bytes, excluding the NUL. This is Kafka's limit in all versions. */
enum { WIRE_STRING_BYTES_MAX = 32767 };

/** Sets every member of a struct of this schema to its default. Thread: any. Blocks: no. */
void wire_init(const struct schema *schema, void *message);

/**
 * Allocates `count` structs in the arena and initializes each with wire_init(). Sets the error
 * message and returns NULL if the arena is exhausted. Thread: the arena's. Blocks: no.
 */
void *wire_array(const struct schema *schema, struct arena *arena, size_t count);

/**
 * Returns true if two structs have the same values in the fields of all versions. Null equals empty
 * in a field that is never nullable. Thread: any. Blocks: no.
 */
bool wire_equal(const struct schema *schema, const void *a, const void *b);

/**
 * Represents an embedded NUL byte in a C string, as in Java's modified UTF-8. The sequence is not
 * valid UTF-8. A client that sends it gets NUL back, whereas Kafka returns U+FFFD.
 */
#define WIRE_NUL "\xc0\x80"

/** Returns the wire length of a string that may contain WIRE_NUL. Thread: any. Blocks: no. */
size_t wire_text_bytes(const char *text);

/**
 * Decodes the `n` bytes at `p` into `out`, which need not be initialized. Strings, arrays and
 * structs are copied into the arena. Each struct bytes points into `p` and is valid as long as it.
 *
 * Returns 0, -BUS_ERR_UNSUPPORTED_VERSION, -BUS_ERR_INVALID_REQUEST if the bytes are not exactly
 * one message or a name contains a NUL byte, or the arena's error. After a failure, `out` must not
 * be used. Thread: any. Blocks: no.
 */
int wire_decode(const struct schema *schema, int16_t version, const uint8_t *p, size_t n, void *out,
    struct arena *arena);

/**
 * Like wire_decode(), but ignores any bytes after the message. Returns -BUS_ERR_LIMIT_REACHED if
 * the message has more than `items_max` array elements and tagged fields in total.
 */
int wire_decode_limited(const struct schema *schema, int16_t version, const uint8_t *p, size_t n,
    size_t items_max, void *out, struct arena *arena);

/**
 * Appends the encoded message to `out`. Returns 0, -BUS_ERR_UNSUPPORTED_VERSION,
 * -BUS_ERR_INVALID_REQUEST if a string or byte string is too long for the format, or
 * -BUS_ERR_NO_MEMORY. On failure, the length of `out` is unchanged. Thread: any. Blocks: no.
 */
int wire_encode(const struct schema *schema, int16_t version, const void *in, struct buf *out);

/** A RECORDS payload that was omitted from an encoded message. */
struct wire_gap {
    size_t at;        /* buffer offset at which the payload belongs */
    size_t bytes;     /* payload length */
    const void *data; /* the message's bytes.data, which the codec never reads */
};

/** The gaps of the messages in one buffer, in ascending order. A zeroed list is empty. */
struct wire_gaps {
    struct wire_gap *items; /* owned */
    size_t count;
    size_t capacity; /* items allocated */
    size_t bytes;    /* total size of all gaps */
};

/** Frees the list and leaves it empty. */
void wire_gaps_fini(struct wire_gaps *gaps);

/**
 * Like wire_encode(), but writes only the length of each RECORDS field and records its payload in
 * `gaps`. The server can then send the payloads directly from their source, between the parts of
 * the buffer. On failure, the list is unchanged.
 */
int wire_encode_gaps(const struct schema *schema, int16_t version, const void *in, struct buf *out,
    struct wire_gaps *gaps);

#endif
