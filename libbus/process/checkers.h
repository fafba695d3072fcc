/* SPDX-License-Identifier: Apache-2.0
 * Support for programs that run under ThreadSanitizer or valgrind.
 *
 * In a library that was not compiled for it, ThreadSanitizer sees the calls of malloc(), memcpy()
 * and pthread functions, but no atomic operations. Wherever only an atomic operation passes memory
 * to another thread, tsan_release() must precede it, and tsan_acquire() follow its counterpart. The
 * short paths of a send and a poll have no annotations, and are disabled instead.
 *
 * Thread: any.
 */
#ifndef PROCESS_CHECKERS_H
#define PROCESS_CHECKERS_H

#include <stdbool.h>
#include <stdint.h>

/** The program has ThreadSanitizer, but libbus was compiled without it. Set when libbus is loaded.
 */
extern bool is_under_tsan;

/** The program runs in valgrind. Set when libbus is loaded. */
extern bool is_under_valgrind;

/** Returns true if segments must be mapped only as far as their files reach. */
static inline bool
checker_limits_mappings(void)
{
    return is_under_tsan || is_under_valgrind;
}

/** Orders what this thread has done before any later tsan_acquire() of the same address. */
void tsan_release(const void *address);

/** The counterpart of tsan_release(). */
void tsan_acquire(const void *address);

/** Hides this thread's accesses until tsan_ignore_end(). */
void tsan_ignore_begin(void);

/** Ends tsan_ignore_begin(). */
void tsan_ignore_end(void);

/** Returns the address that orders the sends to a partition before the polls of its records. */
const void *tsan_partition(const char *topic, int32_t partition);

/** Must be called before a batch becomes visible to consumers. */
static inline void
tsan_release_partition(const char *topic, int32_t partition)
{
    if (__builtin_expect(is_under_tsan, 0))
        tsan_release(tsan_partition(topic, partition));
}

#endif
