/* SPDX-License-Identifier: Apache-2.0
 * A small file with one stored message (protocol/stored.h), followed by the CRC-32C of that.
 *
 * Thread: any, one writer at a time for each path. Blocks: for the disk.
 */
#ifndef STORAGE_SEGMENT_STORED_FILE_H
#define STORAGE_SEGMENT_STORED_FILE_H

#include "protocol/stored.h"

/** A limit for the arena of stored_file_read(). */
enum { STORED_FILE_ARENA_BYTES = 256 << 20 };

/** Replaces the file atomically, without a flush. Returns 0 or a negative error. */
int stored_file_write(
    const char *path, const struct schema *schema, int16_t version, const void *message);

/**
 * Reads the file into `message`, which then points into `arena`. Returns 0, RESOURCE_NOT_FOUND, an
 * error of stored_decode(), or a system error.
 */
int stored_file_read(
    const char *path, const struct schema *schema, void *message, struct arena *arena);

#endif
