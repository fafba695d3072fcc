/* SPDX-License-Identifier: Apache-2.0
 * A reader's buffer that bus_record_hold() keeps alive. The reader and the holds share it by
 * reference counting, and the last of them frees it.
 */
#ifndef READER_HELD_BUFFER_H
#define READER_HELD_BUFFER_H

#include "base/buf.h"

#include <stdbool.h>

struct held_buffer;

/**
 * Adds a reference to the reader's buffer `data`, and stores it in `*held`. The reader keeps its
 * own in `*shared`. Returns 0 or NO_MEMORY. Thread: owner.
 */
int held_buffer_acquire(struct held_buffer **shared, void *data, struct held_buffer **held);

/** Drops a reference from held_buffer_acquire(). `held` may be NULL. Thread: any. */
void held_buffer_release(struct held_buffer *held);

/**
 * Drops the reader's reference to a buffer that it shares with holds, and sets `*held` to NULL,
 * which it is until the first hold. Returns true if holds remain, which then own the memory, and
 * false if it is still the reader's. Thread: owner.
 */
bool held_buffer_give_up(struct held_buffer **held);

/** Lets the reader reuse or free `buf`, by leaving its memory to any holds. Thread: owner. */
static inline void
held_buffer_reclaim(struct held_buffer **held, struct buf *buf)
{
    if (__builtin_expect(*held != NULL, 0) && held_buffer_give_up(held))
        buf_init(buf);
}

#endif
