/* SPDX-License-Identifier: Apache-2.0
 * The shadow: a copy of the data that is guaranteed to survive a power loss. Part of faultshim.so;
 * see faultshim.c.
 *
 *     SHADOW/files/<inode>-<birth>   a file's contents as of its last flush
 *     SHADOW/dirs/<inode>-<birth>    a directory as of its last fsync: lines of "<key> <kind>
 * <name>"
 *
 * Entries are keyed by inode, not by path: a renamed file keeps its flushed data, and only an fsync
 * of the directory makes a name durable. The birth time distinguishes files that reuse an inode
 * number.
 *
 * Data is copied before the flush call, because a flush does not cover writes made while it runs.
 */
#ifndef LIB_SHADOW_H
#define LIB_SHADOW_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

/** Keeps the shadow in `dir`, creating it if needed. Exits the process on failure. */
void shadow_open(const char *dir);

/**
 * Records that `fd`, a file or directory, is about to be flushed. Thread: any. Blocks: on disk I/O.
 */
void shadow_flush(int fd);

/** Records a flush of `n` bytes at offset `at`. Thread: any. Blocks: on disk I/O. */
void shadow_flush_range(int fd, off_t at, off_t n);

/** Records that mapped pages are about to be flushed. Thread: any. Blocks: on disk I/O. */
void shadow_flush_memory(const void *at, size_t n);

#endif
