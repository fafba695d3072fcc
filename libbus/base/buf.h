/* SPDX-License-Identifier: Apache-2.0
 * A growable byte buffer. Failure is sticky: after a failed allocation, further appends are
 * ignored, so an encoder needs only one buf_failed() check at the end.
 */
#ifndef BASE_BUF_H
#define BASE_BUF_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct buf {
    uint8_t *data;   /* owned; NULL while capacity is 0 */
    size_t length;   /* bytes in use */
    size_t capacity; /* bytes allocated */
    size_t limit;    /* maximum `length`, set by the caller; 0 for no limit */
    bool failed;     /* an allocation failed or the limit was hit since init or clear */
};

/** Initializes an empty buffer without allocating. */
void buf_init(struct buf *buf);

/** Frees the data and reinitializes the buffer. */
void buf_fini(struct buf *buf);

/** Empties the buffer and keeps its memory. */
void buf_clear(struct buf *buf);

/** Ensures capacity for `extra` more bytes. Returns 0 or -BUS_ERR_NO_MEMORY. */
int buf_reserve(struct buf *buf, size_t extra);

/** Appends a copy of `n` bytes. */
void buf_put(struct buf *buf, const void *bytes, size_t n);

/**
 * Appends `n` zero bytes. Returns a pointer to them, valid until the next append, or NULL on
 * failure.
 */
uint8_t *buf_extend(struct buf *buf, size_t n);

/** Appends formatted text, without a terminating NUL. */
void buf_printf(struct buf *buf, const char *format, ...) __attribute__((format(printf, 2, 3)));

/** Returns true if an append has failed. */
bool buf_failed(const struct buf *buf);

#endif
