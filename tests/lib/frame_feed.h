/* SPDX-License-Identifier: Apache-2.0
 * Test helper: copies bytes from memory into a frame reader.
 */
#ifndef LIB_FRAME_FEED_H
#define LIB_FRAME_FEED_H

#include "base/err.h"
#include "protocol/frame.h"

#include <string.h>

/** space, copy and filled for bytes that lie elsewhere. Returns 0 or -BUS_ERR_NO_MEMORY. */
static inline int
frame_reader_feed(struct frame_reader *reader, const void *bytes, size_t n)
{
    const uint8_t *from = bytes;
    while (n > 0) {
        size_t available;
        uint8_t *space = frame_reader_space(reader, &available);
        if (!space)
            return -BUS_ERR_NO_MEMORY;
        if (available > n)
            available = n;
        memcpy(space, from, available);
        frame_reader_filled(reader, available);
        from += available;
        n -= available;
    }
    return 0;
}

#endif
