/* SPDX-License-Identifier: Apache-2.0
 * Performance hints for the CPU. Correctness never depends on them.
 */
#ifndef BASE_CPU_H
#define BASE_CPU_H

/** Pauses briefly inside a spin loop. */
static inline void
cpu_relax(void)
{
#if defined(__x86_64__) || defined(__i386__)
    __builtin_ia32_pause();
#elif defined(__aarch64__)
    __asm__ volatile("yield");
#endif
}

/** Prefetches the cache line at `address` for writing. */
static inline void
cpu_prefetch_write(const void *address)
{
#if defined(__x86_64__)
    /* The builtin emits this instruction only if the compiler's target is known to have it. */
    __asm__ volatile("prefetchw %0" : : "m"(*(const char *)address));
#else
    __builtin_prefetch(address, 1);
#endif
}

#endif
