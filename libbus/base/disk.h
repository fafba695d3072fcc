/* SPDX-License-Identifier: Apache-2.0
 * The free space of a file system, and the part of it that a bus needs.
 */
#ifndef BASE_DISK_H
#define BASE_DISK_H

#include <stdint.h>

/** Stands for the free space of a file system that has no limit. Small sums do not overflow it. */
#define DISK_UNLIMITED_BYTES (INT64_C(1) << 60)

/**
 * Returns the bytes that an unprivileged process can still write to the file system of `path`, or
 * DISK_UNLIMITED_BYTES if that reports no size. Thread: any. Blocks: for statfs().
 */
int64_t disk_free_bytes(const char *path);

/**
 * Returns the size of the reserve of a bus with this capacity in bytes. busd keeps the reserve from
 * producers; see storage/segment/space.h. Pure.
 */
int64_t disk_reserve_bytes(int64_t capacity);

#endif
