/* SPDX-License-Identifier: Apache-2.0
 * A size-limited arena allocator for one message. All allocations are freed together. The decoder
 * stores a request in the arena, and the handler builds the response in it.
 */
#ifndef PROTOCOL_ARENA_H
#define PROTOCOL_ARENA_H

#include <stdbool.h>
#include <stddef.h>

struct arena_chunk;

/* Thread: one at a time. Blocks: no. */
struct arena {
    struct arena_chunk *chunks; /* owned; newest first */
    size_t used;                /* bytes allocated since init or reset, including padding */
    size_t limit;               /* maximum for `used` */
    bool out_of_memory;         /* malloc() has failed since init or reset */
};

/** Initializes an empty arena of at most `limit` bytes, without allocating. */
void arena_init(struct arena *arena, size_t limit);

/** Frees all allocations and reinitializes the arena. */
void arena_fini(struct arena *arena);

/** Like arena_fini(), but keeps one small chunk, so that a small message needs no malloc(). */
void arena_reset(struct arena *arena);

/**
 * Allocates `n` zeroed bytes, aligned for any type and owned by the arena. `n` may be 0. If the
 * limit is exceeded or memory is exhausted, sets the error message and returns NULL; the caller
 * should then return -BUS_ERR_NO_MEMORY.
 */
void *arena_alloc(struct arena *arena, size_t n);

/** Like arena_alloc(), for `count` elements of `size` bytes. Fails if the product overflows. */
void *arena_array(struct arena *arena, size_t count, size_t size);

/** Returns a NUL-terminated copy of `n` bytes in the arena. Fails like arena_alloc(). */
char *arena_string(struct arena *arena, const void *bytes, size_t n);

/** Returns a formatted string in the arena. Fails like arena_alloc(). */
char *arena_format(struct arena *arena, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

#endif
