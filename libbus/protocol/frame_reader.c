/* SPDX-License-Identifier: Apache-2.0
 * Splitting of a byte stream into size-prefixed frames.
 */
#include "protocol/frame.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"

#include <stdlib.h>
#include <string.h>

enum {
    SPACE_BYTES_MIN = 4096, /* the smallest space worth a system call */
    RETAIN_BYTES = 64 * 1024,
};

void
frame_reader_init(struct frame_reader *reader, size_t frame_bytes_max)
{
    MUST(frame_bytes_max <= RESPONSE_FRAME_BYTES_MAX);
    *reader =
        (struct frame_reader){.frame_bytes_max = frame_bytes_max, .retain_bytes = RETAIN_BYTES};
}

void
frame_reader_fini(struct frame_reader *reader)
{
    free(reader->data);
    reader->data = NULL;
    reader->start = reader->end = reader->capacity = 0;
}

size_t
frame_reader_buffered(const struct frame_reader *reader)
{
    return reader->end - reader->start;
}

void
frame_reader_trim(struct frame_reader *reader, size_t retain_bytes)
{
    if (frame_reader_buffered(reader) == 0 && reader->capacity > retain_bytes)
        frame_reader_fini(reader);
}

/* Discards the frames already returned by moving the remaining bytes to the front. */
static void
compact(struct frame_reader *reader)
{
    frame_reader_trim(reader, reader->retain_bytes);
    size_t n = frame_reader_buffered(reader);
    if (reader->start == 0)
        return;
    memmove(reader->data, reader->data + reader->start, n);
    reader->start = 0;
    reader->end = n;
}

uint8_t *
frame_reader_space(struct frame_reader *reader, size_t *n)
{
    compact(reader);
    if (reader->capacity - reader->end < SPACE_BYTES_MIN) {
        size_t capacity = reader->capacity ? reader->capacity * 2 : SPACE_BYTES_MIN * 4;
        uint8_t *data = realloc(reader->data, capacity);
        if (!data) {
            err_no_memory();
            return NULL;
        }
        reader->data = data;
        reader->capacity = capacity;
    }

    *n = reader->capacity - reader->end;
    return reader->data + reader->end;
}

void
frame_reader_filled(struct frame_reader *reader, size_t n)
{
    MUST(n <= reader->capacity - reader->end);
    reader->end += n;
}

bool
frame_reader_ready(const struct frame_reader *reader)
{
    size_t buffered = frame_reader_buffered(reader);
    if (buffered < FRAME_PREFIX_BYTES)
        return false;

    /* An oversized frame counts as ready at once, so that frame_reader_next() rejects it before its
     * body is buffered. */
    uint32_t size = bytes_get_u32(reader->data + reader->start);
    return size > reader->frame_bytes_max || buffered - FRAME_PREFIX_BYTES >= size;
}

int
frame_reader_peek_api_key(const struct frame_reader *reader)
{
    if (!frame_reader_ready(reader) || frame_reader_buffered(reader) < FRAME_PREFIX_BYTES + 2)
        return -1;
    return (uint16_t)bytes_get_i16(reader->data + reader->start + FRAME_PREFIX_BYTES);
}

int
frame_reader_next(struct frame_reader *reader, const uint8_t **frame, size_t *n)
{
    if (!frame_reader_ready(reader))
        return FRAME_INCOMPLETE;

    const uint8_t *p = reader->data + reader->start;
    uint32_t size = bytes_get_u32(p);
    if (size > reader->frame_bytes_max)
        return err_set(BUS_ERR_INVALID_REQUEST, "frame of %u bytes exceeds the limit of %zu", size,
            reader->frame_bytes_max);

    *frame = p + FRAME_PREFIX_BYTES;
    *n = size;
    reader->start += FRAME_PREFIX_BYTES + size;
    return FRAME_READY;
}
