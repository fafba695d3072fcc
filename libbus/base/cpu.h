/* SPDX-License-Identifier: Apache-2.0
 * Performance hints for the CPU and the scheduler. Correctness never depends on them.
 */
#ifndef BASE_CPU_H
#define BASE_CPU_H

#include "base/clock.h"

#include <sched.h>
#include <stdint.h>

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

/**
 * Yields the CPU during long work, so that a waiting thread need not wait for the end of the time
 * slice. Does nothing after `until_ns` (see clock_mono_ns()), because on a contended CPU each yield
 * costs a full time slice.
 */
static inline void
cpu_yield_until(int64_t until_ns)
{
    if (clock_mono_ns() < until_ns)
        sched_yield();
}

enum { CPU_CONTENDED_NS = 2000000, CPU_CONTENDED_STEPS = 256 };

/**
 * Yields the CPU between the steps of work that may run for minutes. If the yield was slow to
 * return, the CPU is contended, and the next CPU_CONTENDED_STEPS calls do not yield. *skip_count
 * counts them down and must initially be 0.
 */
static inline void
cpu_yield_adaptive(int *skip_count)
{
    if (*skip_count > 0) {
        --*skip_count;
        return;
    }
    int64_t before_ns = clock_mono_ns();
    sched_yield();
    if (clock_mono_ns() - before_ns > CPU_CONTENDED_NS)
        *skip_count = CPU_CONTENDED_STEPS;
}

#endif
