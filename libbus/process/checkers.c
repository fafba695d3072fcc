/* SPDX-License-Identifier: Apache-2.0
 * Detects ThreadSanitizer and valgrind, and calls the former through weak symbols.
 */
#include "process/checkers.h"

#include "base/hash.h"

#include <stdlib.h>
#include <string.h>

/* If libbus itself is instrumented, annotations would only hide its races. */
#ifdef __has_feature
#define IS_INSTRUMENTED __has_feature(thread_sanitizer)
#elif defined(__SANITIZE_THREAD__)
#define IS_INSTRUMENTED 1
#else
#define IS_INSTRUMENTED 0
#endif

__attribute__((weak)) void AnnotateHappensBefore(const char *file, int line, const void *address);
__attribute__((weak)) void AnnotateHappensAfter(const char *file, int line, const void *address);
__attribute__((weak)) void AnnotateIgnoreWritesBegin(const char *file, int line);
__attribute__((weak)) void AnnotateIgnoreWritesEnd(const char *file, int line);
__attribute__((weak)) void __tsan_acquire(void *address);

bool is_under_tsan, is_under_valgrind;

/* The priority puts it before the constructors of a program that links libbus statically. */
__attribute__((constructor(101))) static void
detect_checkers(void)
{
    is_under_tsan = __tsan_acquire != NULL && !IS_INSTRUMENTED;
    const char *preload = secure_getenv("LD_PRELOAD");
    is_under_valgrind = preload && strstr(preload, "/vgpreload_core-");
}

void
tsan_release(const void *address)
{
    if (is_under_tsan)
        AnnotateHappensBefore(__FILE__, __LINE__, address);
}

void
tsan_acquire(const void *address)
{
    if (is_under_tsan)
        AnnotateHappensAfter(__FILE__, __LINE__, address);
}

void
tsan_ignore_begin(void)
{
    if (is_under_tsan)
        AnnotateIgnoreWritesBegin(__FILE__, __LINE__);
}

void
tsan_ignore_end(void)
{
    if (is_under_tsan)
        AnnotateIgnoreWritesEnd(__FILE__, __LINE__);
}

const void *
tsan_partition(const char *topic, int32_t partition)
{
    static char addresses[4096]; /* a collision can hide a race, but causes no report */
    return &addresses[(hash_bytes(topic, strlen(topic)) + (uint32_t)partition) % sizeof addresses];
}
