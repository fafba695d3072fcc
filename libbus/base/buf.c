/* SPDX-License-Identifier: Apache-2.0
 * A growable byte buffer whose capacity doubles as needed.
 */
#include "base/buf.h"

#include "base/err.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { CAPACITY_MIN = 256 };

void
buf_init(struct buf *buf)
{
    *buf = (struct buf){0};
}

void
buf_fini(struct buf *buf)
{
    free(buf->data);
    buf_init(buf);
}

void
buf_clear(struct buf *buf)
{
    buf->length = 0;
    buf->failed = false;
}

int
buf_reserve(struct buf *buf, size_t extra)
{
    if (buf->limit > 0 && extra > buf->limit - buf->length) {
        buf->failed = true;
        return err_set(BUS_ERR_NO_MEMORY, "buffer limit of %zu bytes exceeded", buf->limit);
    }
    if (buf->capacity - buf->length >= extra)
        return 0;

    if (extra > SIZE_MAX / 2 - buf->length) {
        buf->failed = true;
        return err_no_memory();
    }
    size_t capacity = buf->capacity < CAPACITY_MIN ? CAPACITY_MIN : buf->capacity;
    while (capacity < buf->length + extra)
        capacity *= 2;

    uint8_t *data = realloc(buf->data, capacity);
    if (!data) {
        buf->failed = true;
        return err_no_memory();
    }
    buf->data = data;
    buf->capacity = capacity;
    return 0;
}

void
buf_put(struct buf *buf, const void *bytes, size_t n)
{
    if (n == 0 || buf->failed || buf_reserve(buf, n) < 0)
        return;
    memcpy(buf->data + buf->length, bytes, n);
    buf->length += n;
}

uint8_t *
buf_extend(struct buf *buf, size_t n)
{
    if (buf->failed || buf_reserve(buf, n) < 0)
        return NULL;
    uint8_t *start = buf->data + buf->length;
    memset(start, 0, n);
    buf->length += n;
    return start;
}

bool
buf_failed(const struct buf *buf)
{
    return buf->failed;
}

void
buf_printf(struct buf *buf, const char *format, ...)
{
    char *text;
    va_list arguments;
    va_start(arguments, format);
    int n = vasprintf(&text, format, arguments);
    va_end(arguments);
    if (n < 0) {
        buf->failed = true;
        return;
    }
    buf_put(buf, text, (size_t)n);
    free(text);
}
