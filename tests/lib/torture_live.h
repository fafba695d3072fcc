/* SPDX-License-Identifier: Apache-2.0
 * Tracks the resources that the process holds during a torture run: heap blocks, mapped bytes,
 * descriptors, file mappings and shared-memory objects.
 */
#ifndef LIB_TORTURE_LIVE_H
#define LIB_TORTURE_LIVE_H

#include <stdbool.h>
#include <stddef.h>

enum { LIVE_FILES_MAX = 1024 }; /* descriptors checked */

struct live {
    size_t blocks;              /* allocated through the wrappers and not yet freed */
    size_t mapped_bytes;        /* mapped through the wrappers and not yet unmapped */
    size_t file_mappings;       /* shared or file-backed lines of /proc/self/maps */
    size_t shm_objects;         /* created through the wrappers and still in /dev/shm */
    bool files[LIVE_FILES_MAX]; /* true if the descriptor is open */
};

/** Takes a snapshot of the resources held. Thread: main. Blocks: no. */
void live_snapshot(struct live *live);

/**
 * Compares the resources held with the snapshot `before`. If they differ, returns false and
 * describes the first difference in `why` (`size` bytes).
 */
bool live_same(const struct live *before, char *why, size_t size);

/** Records a block allocated at `site`. Thread: any. */
void live_block_add(const void *block, const void *site);

/** Records that a block is being freed. Unknown blocks are ignored. Thread: any. */
void live_block_remove(const void *block);

/** Adds `bytes`, which may be negative, to the mapped total. Thread: any. */
void live_mapped(ptrdiff_t bytes);

/** Records the creation of a shared-memory object. Thread: any. */
void live_shm_add(const char *name);

#endif
