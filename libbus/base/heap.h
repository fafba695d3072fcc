/* SPDX-License-Identifier: Apache-2.0
 * A priority queue: a binary min-heap of nodes that are embedded in their owners.
 *
 * Only heap_reserve() allocates, so a caller that reserves a slot for each owner can set timers
 * without a failure path. Thread: a heap is not synchronized.
 */
#ifndef BASE_HEAP_H
#define BASE_HEAP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** A zeroed node is in no heap. A node must not move while it is in a heap. */
struct heap_node {
    int64_t key;     /* set by heap_set() */
    uint64_t order;  /* set by the owner: among equal keys, the lowest order is first */
    size_t position; /* private: the index in the heap plus 1, or 0 */
};

/** A zeroed heap is empty. */
struct heap {
    struct heap_node **nodes; /* owns the array, but not the nodes */
    size_t count;
    size_t capacity;
};

/** The `type` in which `node`, which is not NULL, is embedded as `member`. */
#define HEAP_OWNER(node, type, member) ((type *)(void *)((char *)(node)-offsetof(type, member)))

/** Ensures capacity for `count` nodes in total. Returns false if memory runs out. */
bool heap_reserve(struct heap *heap, size_t count);

/** Frees the array and leaves the heap empty. Does not access the nodes. */
void heap_fini(struct heap *heap);

/** Inserts the node, for which there must be capacity, or changes its key. O(log n). */
void heap_set(struct heap *heap, struct heap_node *node, int64_t key);

/** Removes the node. Does nothing if the node is in no heap. O(log n). */
void heap_remove(struct heap *heap, struct heap_node *node);

/** Returns the node with the lowest key, or NULL if the heap is empty. */
static inline struct heap_node *
heap_first(const struct heap *heap)
{
    return heap->count > 0 ? heap->nodes[0] : NULL;
}

/** Returns true if the node is in a heap. */
static inline bool
heap_node_is_queued(const struct heap_node *node)
{
    return node->position != 0;
}

#endif
