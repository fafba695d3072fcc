/* SPDX-License-Identifier: Apache-2.0 */
#include "unit/summed.h"

#include <stdatomic.h>
#include <stdint.h>

uint32_t __real_crc32c(const void *p, size_t n);
uint32_t __wrap_crc32c(const void *p, size_t n);
uint32_t __real_crc32c_extend(uint32_t crc, const void *p, size_t n);
uint32_t __wrap_crc32c_extend(uint32_t crc, const void *p, size_t n);

/* Relaxed: who asks has waited for the work, and an order would hide races from the sanitizer. */
static _Atomic size_t summed;

uint32_t
__wrap_crc32c(const void *p, size_t n)
{
    atomic_fetch_add_explicit(&summed, n, memory_order_relaxed);
    return __real_crc32c(p, n);
}

uint32_t
__wrap_crc32c_extend(uint32_t crc, const void *p, size_t n)
{
    atomic_fetch_add_explicit(&summed, n, memory_order_relaxed);
    return __real_crc32c_extend(crc, p, n);
}

size_t
summed_bytes(void)
{
    return atomic_exchange_explicit(&summed, 0, memory_order_relaxed);
}
