/* SPDX-License-Identifier: Apache-2.0
 * Detects that the records of a poll have become zeros while a command was waiting. libbus reports
 * that only at the next poll or commit, when the command has already passed them on.
 *
 * A truncation or a failed page zeroes a mapping from some position to its end. The records are
 * therefore intact as long as the sentinel, their last byte that is not 0, keeps its value.
 */
#ifndef BUSCTL_RECORDS_SENTINEL_H
#define BUSCTL_RECORDS_SENTINEL_H

#include "record/once.h"

#include <bus/consumer.h>
#include <stdatomic.h>
#include <stdbool.h>

/** Returns the sentinel of a poll whose last record is `last`. It is valid as long as that. */
static inline const uint8_t *
sentinel_find(const struct bus_record *last)
{
    /* The search ends at a length field; only in a lost record does it reach this limit. */
    enum { FIELD_BYTES = 7 };
    size_t left = (size_t)last->key_size + last->value_size + last->headers_size + FIELD_BYTES;
    const uint8_t *at = (const uint8_t *)last->headers + last->headers_size - 1;
    for (; left > 0 && once_u8(at) == 0; left--)
        at--;
    return at;
}

/** Returns true if all that was read from the records so far is valid. */
static inline bool
sentinel_is_intact(const uint8_t *sentinel)
{
    /* Acquire: the reads of the records must precede this one. */
    atomic_thread_fence(memory_order_acquire);
    return once_u8(sentinel) != 0;
}

#endif
