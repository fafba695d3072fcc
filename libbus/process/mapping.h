/* SPDX-License-Identifier: Apache-2.0
 * Large mappings in a process that may have called mlockall(MCL_FUTURE).
 */
#ifndef PROCESS_MAPPING_H
#define PROCESS_MAPPING_H

#include <stddef.h>

/**
 * Works like mmap() at file offset 0, but the mapping is neither populated nor locked, and does not
 * count against RLIMIT_MEMLOCK. If `at` is not NULL, it atomically replaces the mapping there.
 * Returns the address, or MAP_FAILED with errno set. Thread: any, also in a signal handler.
 */
void *mmap_unlocked(void *at, size_t bytes, int protection, int flags, int fd);

#endif
