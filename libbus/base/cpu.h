/* SPDX-License-Identifier: Apache-2.0
 * Hints for the processor about words that it shares with others, and for the kernel about the
 * processor. No meaning depends on them.
 */
#ifndef BASE_CPU_H
#define BASE_CPU_H

#include "base/clock.h"

#include <sched.h>
#include <stdint.h>

/** Between two looks at a word that another processor will write. */
static inline void
cpu_relax(void)
{
#if defined(__x86_64__) || defined(__i386__)
    __builtin_ia32_pause();
#elif defined(__aarch64__)
    __asm__ volatile("yield");
#endif
}

/** Starts to fetch the cache line at `at` for writing, without waiting for it. */
static inline void
cpu_prefetch_write(const void *address)
{
#if defined(__x86_64__)
    /* The builtin makes this instruction only for processors that are named to the compiler. */
    __asm__ volatile("prefetchw %0" : : "m"(*(const char *)address));
#else
    __builtin_prefetch(at, 1);
#endif
}

/**
 * In the midst of long work: lets a thread that waits for this processor have it, which the kernel
 * otherwise does at the end of a time slice. Not after `until_ns`, of clock_mono_ns(): where many
 * want the processor, each time costs one of their slices.
 */
static inline void
cpu_yield_until(int64_t until_ns)
{
    if (clock_mono_ns() < until_ns)
        sched_yield();
}

enum { CPU_CONTENDED_NS = 2000000, CPU_CONTENDED_STEPS = 256 };

/**
 * The same between the steps of work that may go on for minutes. When the processor did not come
 * back soon, somebody wants all of it, and it is kept for the next steps: *kept_steps, 0 at first,
 * counts them down.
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
