/* SPDX-License-Identifier: Apache-2.0
 * The retired files of a memory topic: segments that have left the log, and will be recycled as a
 * spare or freed as soon as no reader pins them (shm/pin.h).
 *
 * Clients keep a recyclable file mapped without a pin, so unlinking it would free nothing. The pool
 * therefore keeps it under the name retired-<id> until it can be truncated.
 *
 * `dir` is the partition directory. Thread: one at a time per pool. Blocks: to free memory.
 */
#ifndef STORAGE_SEGMENT_FILE_POOL_H
#define STORAGE_SEGMENT_FILE_POOL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct retired_file {
    int64_t id;        /* see segment.file_id */
    int64_t allocated; /* bytes, all of them in memory; 0 if the file is only to be freed */
    int64_t capacity;  /* bytes that clients have mapped */
};

/** A queue of retired files. All zeros is an empty pool. */
struct file_pool {
    struct retired_file *files; /* owned; the next one to be examined comes first */
    size_t count, capacity;
};

/**
 * Adds the segment with `base_offset`; call it before unlinking the segment. After an error the
 * file is not in the pool, and is freed when the last client unmaps it.
 */
void file_pool_add(
    struct file_pool *pool, const char *dir, int64_t base_offset, const struct retired_file *file);

/**
 * Moves an unpinned file to `path`, and zeroes its first batch header. The file has the capacity of
 * *file and at most its allocated bytes; unpinned files that do not are freed. Returns true and
 * overwrites *file, or returns false if it found none.
 */
bool file_pool_take(
    struct file_pool *pool, const char *dir, const char *path, struct retired_file *file);

/** Frees the unpinned files. In a large pool, that takes several calls. */
void file_pool_shrink(struct file_pool *pool, const char *dir);

/**
 * Empties the pool, and unlinks all retired files in `dir`, including those of an earlier run. They
 * are freed when the last client unmaps them. If `dir` is NULL, it only frees the pool's memory.
 */
void file_pool_clear(struct file_pool *pool, const char *dir);

#endif
