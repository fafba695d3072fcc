/* SPDX-License-Identifier: Apache-2.0
 * CRC-32C using ISA-L and SSE 4.2 where available.
 */
#ifdef HAVE_CONFIG_H
#include "config.h"
#endif

#include "record/crc32c.h"

#if defined(HAVE_ISAL) && !defined(WITHOUT_ISAL)
#include <isa-l/crc.h>
#define USE_ISAL 1
#else
#define USE_ISAL 0
#endif

#if defined(__x86_64__) && defined(__GNUC__)
#include <nmmintrin.h>
#include <string.h>
#define HAVE_CRC32_INSTRUCTION 1
#else
#define HAVE_CRC32_INSTRUCTION 0
#endif

enum {
    CHUNK_BYTES_MAX = 1 << 30, /* ISA-L takes the length as an int */
    SHORT_BYTES_MAX = 256,
};

#if HAVE_CRC32_INSTRUCTION
/*
 * ISA-L's wide loads stall on the small stores that have just built a short batch. Eight-byte loads
 * benefit from store forwarding.
 */
__attribute__((target("sse4.2"))) static uint32_t
extend_sse42(uint32_t crc, const unsigned char *p, size_t n)
{
    uint64_t sum = crc, word;
    uint32_t half;
    for (; n >= sizeof word; n -= sizeof word, p += sizeof word) {
        memcpy(&word, p, sizeof word);
        sum = _mm_crc32_u64(sum, word);
    }

    crc = (uint32_t)sum;
    if (n >= sizeof half) {
        memcpy(&half, p, sizeof half);
        crc = _mm_crc32_u32(crc, half);
        n -= sizeof half;
        p += sizeof half;
    }
    for (; n > 0; n--)
        crc = _mm_crc32_u8(crc, *p++);
    return crc;
}
#endif

#if USE_ISAL

uint32_t
crc32c_extend(uint32_t crc, const void *p, size_t n)
{
    /* ISA-L leaves the initial and final inversion to the caller. It takes a non-const pointer but
     * does not write through it. */
    unsigned char *at = (unsigned char *)(uintptr_t)p;
    crc = ~crc;
#if HAVE_CRC32_INSTRUCTION
    if (n <= SHORT_BYTES_MAX && __builtin_cpu_supports("sse4.2"))
        return ~extend_sse42(crc, at, n);
#endif
    for (; n > CHUNK_BYTES_MAX; n -= CHUNK_BYTES_MAX, at += CHUNK_BYTES_MAX)
        crc = crc32_iscsi(at, CHUNK_BYTES_MAX, crc);
    return ~crc32_iscsi(at, (int)n, crc);
}

#else

uint32_t
crc32c_extend(uint32_t crc, const void *p, size_t n)
{
#if HAVE_CRC32_INSTRUCTION
    if (__builtin_cpu_supports("sse4.2"))
        return ~extend_sse42(~crc, p, n);
#endif
    return crc32c_extend_by_table(crc, p, n);
}

#endif

uint32_t
crc32c(const void *p, size_t n)
{
    return crc32c_extend(0, p, n);
}
