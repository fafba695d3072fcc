/* SPDX-License-Identifier: Apache-2.0
 * Message framing: the size prefix, the request and response headers, and a reader that splits a
 * byte stream into frames.
 */
#ifndef PROTOCOL_FRAME_H
#define PROTOCOL_FRAME_H

#include "base/buf.h"
#include "protocol/apis.h"
#include "protocol/arena.h"

/* All functions here borrow their arguments, may run on any thread, and do not block. */

enum {
    FRAME_BYTES_MAX = 104857600, /* largest accepted request, excluding the prefix; as in Kafka */
    /* A Fetch response may also have a batch of up to 1 GiB, which a producer appended directly. */
    RESPONSE_FRAME_BYTES_MAX = FRAME_BYTES_MAX + (1 << 30),
    FRAME_PREFIX_BYTES = 4,
};

/**
 * The stop notice is a frame that consists of this correlation id, and answers no request. It is
 * the last frame of a busd that stops, and states that all records which it has acknowledged on the
 * connection are on the disk. Only a client that has sent WantsStopNotice gets it.
 */
enum { STOP_NOTICE_CORRELATION_ID = -1 };

/** Starts a frame by reserving its size prefix. Returns the start position for frame_end(). */
size_t frame_begin(struct buf *out);

/**
 * Writes the size prefix of the frame that begins at `start`. The size is everything appended since
 * frame_begin(), plus `gap_bytes` that are sent separately (wire_gaps.bytes, or 0). Returns 0. If
 * an append failed or the frame is too large, truncates `out` to `start` and returns an error.
 */
int frame_end(struct buf *out, size_t start, size_t gap_bytes);

struct request_header {
    int16_t api_key;
    int16_t api_version;
    int32_t correlation_id;
    const char *client_id; /* NULL if the client sent none */
};

/**
 * Decodes the header of a request frame, copying `client_id` into the arena. Returns the offset of
 * the body, or -BUS_ERR_INVALID_REQUEST. An unsupported key or version is not an error here: the
 * caller must check api_find() and api_supports_version() before decoding the body.
 */
int request_header_decode(
    const uint8_t *frame, size_t n, struct request_header *header, struct arena *arena);

/** Appends a request header in the format that this API version uses. */
void request_header_encode(
    struct buf *out, const struct api_info *api, const struct request_header *header);

/** Appends a response header in the format that this API version uses. */
void response_header_encode(
    struct buf *out, const struct api_info *api, int16_t version, int32_t correlation_id);

/**
 * Decodes the header of a response to a request of this version. Returns the offset of the body, or
 * -BUS_ERR_INVALID_REQUEST.
 */
int response_header_decode(const struct api_info *api, int16_t version, const uint8_t *frame,
    size_t n, int32_t *correlation_id);

/**
 * Returns true if the response header has tagged fields. It does in the flexible versions of every
 * API except ApiVersions.
 */
bool response_header_flexible(const struct api_info *api, int16_t version);

/**
 * Splits a byte stream into frames. Add input in place with frame_reader_space() and
 * frame_reader_filled(), or copy it with frame_reader_feed(). Take frames with frame_reader_next().
 * If the caller takes all complete frames before adding input, the reader holds at most one frame
 * plus one read.
 *
 * Thread: one at a time. Blocks: no.
 */
struct frame_reader {
    uint8_t *data;          /* owned */
    size_t start, end;      /* the bytes not yet returned as frames */
    size_t capacity;        /* bytes allocated */
    size_t frame_bytes_max; /* larger frames are rejected before allocating */
    size_t retain_bytes;    /* an empty buffer above this size is freed; default 64 KiB */
};

/** Initializes a reader without allocating. The limit is at most RESPONSE_FRAME_BYTES_MAX. */
void frame_reader_init(struct frame_reader *reader, size_t frame_bytes_max);

/** Frees the buffer, which invalidates all returned frames. */
void frame_reader_fini(struct frame_reader *reader);

/**
 * Returns space for `*n` incoming bytes (at least one), or sets the error message and returns NULL.
 * Invalidates previously returned frames. The buffer grows with the bytes actually received, not
 * with the size that a prefix claims.
 */
uint8_t *frame_reader_space(struct frame_reader *reader, size_t *n);

/**
 * Frees the buffer if it is empty and larger than `retain_bytes`, which invalidates previously
 * returned frames.
 */
void frame_reader_trim(struct frame_reader *reader, size_t retain_bytes);

/** Returns the number of bytes received but not yet returned as frames. */
size_t frame_reader_buffered(const struct frame_reader *reader);

/** Records that `n` bytes were written to the space from frame_reader_space(). */
void frame_reader_filled(struct frame_reader *reader, size_t n);

/** Returns true if frame_reader_next() would return a frame or reject one. */
bool frame_reader_ready(const struct frame_reader *reader);

/** Returns the API key of the request that frame_reader_next() would return, or -1 if none. */
int frame_reader_peek_api_key(const struct frame_reader *reader);

/** Statuses of frame_reader_next(). */
enum frame_status {
    FRAME_INCOMPLETE = 0, /* more bytes are needed */
    FRAME_READY = 1,
};

/**
 * Gets the next complete frame, without its prefix. `*frame` points into the reader and is valid
 * until more input is added. Returns an enum frame_status, or -BUS_ERR_INVALID_REQUEST if the size
 * is negative or above the limit, after which the stream is unusable.
 */
int frame_reader_next(struct frame_reader *reader, const uint8_t **frame, size_t *n);

#endif
