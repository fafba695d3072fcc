/* SPDX-License-Identifier: Apache-2.0
 * Counters that one thread at a time increments, and that any thread may read. All accesses are
 * relaxed, because a counter publishes no other data.
 */
#ifndef BASE_COUNTER_H
#define BASE_COUNTER_H

#include <stdatomic.h>
#include <stdint.h>

/** Adds to a counter, without a locked instruction. No other thread may do so at the same time. */
static inline void
counter_add(_Atomic uint64_t *counter, uint64_t amount)
{
    uint64_t value = atomic_load_explicit(counter, memory_order_relaxed);
    atomic_store_explicit(counter, value + amount, memory_order_relaxed);
}

/** Returns a counter's value. Thread: any. */
static inline uint64_t
counter_get(const _Atomic uint64_t *counter)
{
    return atomic_load_explicit(counter, memory_order_relaxed);
}

#endif
