/* SPDX-License-Identifier: Apache-2.0
 * The constants and field encodings of MCAP (https://mcap.dev/spec). A file is a sequence of
 * records between two magic strings. A record is an opcode, a 64-bit length and a body. Integers
 * are little-endian, and times are nanoseconds.
 */
#ifndef BUSCTL_MCAP_FORMAT_H
#define BUSCTL_MCAP_FORMAT_H

#include "base/buf.h"

#include <endian.h>
#include <string.h>

#define MCAP_MAGIC "\x89MCAP0\r\n"
#define MCAP_LIBRARY "shmbus"

/*
 * The attachment before each of our chunks. Its data is the chunk's CRC and message count, with 32
 * bits each, and a zstd frame of "extras": what MCAP has no fields for. No chunk follows if the
 * count is 0.
 */
#define MCAP_EXTRAS_NAME "shmbus.extras.v1"
#define MCAP_EXTRAS_TYPE "application/octet-stream"

enum mcap_opcode {
    MCAP_HEADER = 1,
    MCAP_FOOTER = 2,
    MCAP_SCHEMA = 3,
    MCAP_CHANNEL = 4,
    MCAP_MESSAGE = 5,
    MCAP_CHUNK = 6,
    MCAP_MESSAGE_INDEX = 7,
    MCAP_CHUNK_INDEX = 8,
    MCAP_ATTACHMENT = 9,
    MCAP_ATTACHMENT_INDEX = 10,
    MCAP_STATISTICS = 11,
    MCAP_SUMMARY_OFFSET = 14,
    MCAP_DATA_END = 15,
};

enum {
    MCAP_MAGIC_BYTES = 8,
    MCAP_PREFIX_BYTES = 9,   /* the opcode and length of a record */
    MCAP_MESSAGE_BYTES = 22, /* the fields of a message before its data */
    MCAP_FOOTER_BYTES = 20,
    MCAP_IDS = 65536,                  /* of channels, and of schemas */
    MCAP_RECORD_BYTES_MAX = 256 << 20, /* our limit, also for a decompressed chunk */
};

/** Borrowed bytes. */
struct slice {
    const uint8_t *data;
    size_t size;
};

/** A channel with its schema, and the profile of its file. */
struct mcap_channel {
    struct slice name;
    struct slice encoding;
    struct slice schema_name;
    struct slice schema_encoding;
    struct slice schema;
    struct slice metadata; /* pairs of strings, as encoded in the file */
    struct slice profile;
};

/** Decodes fields. After a read past the end, `failed` is set and all fields are zero or empty. */
struct mcap_cursor {
    struct slice unread;
    bool failed;
};

/** Returns the bytes of a string, without its NUL. */
static inline struct slice
slice_of_text(const char *text)
{
    return (struct slice){(const uint8_t *)text, strlen(text)};
}

/** Returns the contents of a buffer. */
static inline struct slice
slice_of_buf(const struct buf *buf)
{
    return (struct slice){buf->data, buf->length};
}

/** Returns true if two slices have the same bytes. */
static inline bool
slice_equals(struct slice a, struct slice b)
{
    return a.size == b.size && (a.size == 0 || memcmp(a.data, b.data, a.size) == 0);
}

/** Reads `size` bytes. */
static inline struct slice
mcap_get_bytes(struct mcap_cursor *cursor, uint64_t size)
{
    if (size > cursor->unread.size)
        *cursor = (struct mcap_cursor){.failed = true};
    if (size == 0 || cursor->failed)
        return slice_of_text("");
    struct slice bytes = {cursor->unread.data, (size_t)size};
    cursor->unread.data += size;
    cursor->unread.size -= bytes.size;
    return bytes;
}

/** Reads an integer of 1 to 8 bytes. */
static inline uint64_t
mcap_get(struct mcap_cursor *cursor, size_t width)
{
    uint64_t value = 0;
    struct slice bytes = mcap_get_bytes(cursor, width);
    memcpy(&value, bytes.data, bytes.size);
    return le64toh(value);
}

/** Reads a string, or any other field that has a 32-bit length. */
static inline struct slice
mcap_get_string(struct mcap_cursor *cursor)
{
    return mcap_get_bytes(cursor, mcap_get(cursor, 4));
}

/** Stores an integer of 1 to 8 bytes at `to`, and returns its end. */
static inline uint8_t *
mcap_store(uint8_t *to, uint64_t value, size_t width)
{
    value = htole64(value);
    memcpy(to, &value, width);
    return to + width;
}

/** Appends an integer of 1 to 8 bytes. */
void mcap_put(struct buf *to, uint64_t value, size_t width);

/** Appends a string, or any other field that has a 32-bit length. */
void mcap_put_string(struct buf *to, struct slice string);

/** Extends a CRC-32 (that of gzip, not Kafka's CRC-32C), which starts at 0. Thread: main. */
uint32_t mcap_crc(uint32_t crc, struct slice bytes);

/** Appends the "definition" of a channel: the fields of the struct as strings, in their order. */
void mcap_channel_encode(const struct mcap_channel *channel, struct buf *to);

/** Decodes a definition, from which `channel` then borrows. Returns false if it is malformed. */
bool mcap_channel_decode(struct slice definition, struct mcap_channel *channel);

#endif
