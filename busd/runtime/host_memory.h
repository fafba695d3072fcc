/* SPDX-License-Identifier: Apache-2.0
 * The memory that busd may use.
 */
#ifndef RUNTIME_HOST_MEMORY_H
#define RUNTIME_HOST_MEMORY_H

#include <stdint.h>

/**
 * Returns the bytes of physical memory, or the lowest limit of the process's cgroup (version 1 or
 * 2) and its ancestors if that is less. Thread: any. Blocks: to read /proc and /sys.
 */
int64_t host_memory_bytes(void);

#endif
