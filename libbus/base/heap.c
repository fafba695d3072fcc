/* SPDX-License-Identifier: Apache-2.0
 * The binary heap. The children of index i are at 2i + 1 and 2i + 2.
 */
#include "base/heap.h"

#include "base/array.h"
#include "base/check.h"

#include <stdlib.h>

bool
heap_reserve(struct heap *heap, size_t count)
{
    return ARRAY_RESERVE(heap->nodes, heap->capacity, count);
}

void
heap_fini(struct heap *heap)
{
    free(heap->nodes);
    *heap = (struct heap){0};
}

static bool
precedes(const struct heap_node *a, const struct heap_node *b)
{
    return a->key != b->key ? a->key < b->key : a->order < b->order;
}

static void
put(struct heap *heap, size_t index, struct heap_node *node)
{
    heap->nodes[index] = node;
    node->position = index + 1;
}

/* Stores `node` in the vacant slot `index`, moving the slot up or down until the order holds. */
static void
sift(struct heap *heap, size_t index, struct heap_node *node)
{
    while (index > 0 && precedes(node, heap->nodes[(index - 1) / 2])) {
        put(heap, index, heap->nodes[(index - 1) / 2]);
        index = (index - 1) / 2;
    }

    for (size_t child; (child = 2 * index + 1) < heap->count; index = child) {
        if (child + 1 < heap->count && precedes(heap->nodes[child + 1], heap->nodes[child]))
            child++;
        if (!precedes(heap->nodes[child], node))
            break;
        put(heap, index, heap->nodes[child]);
    }

    put(heap, index, node);
}

void
heap_set(struct heap *heap, struct heap_node *node, int64_t key)
{
    if (!heap_node_is_queued(node)) {
        MUST(heap->count < heap->capacity);
        put(heap, heap->count++, node);
    }
    MUST(node->position <= heap->count && heap->nodes[node->position - 1] == node);
    node->key = key;
    sift(heap, node->position - 1, node);
}

void
heap_remove(struct heap *heap, struct heap_node *node)
{
    if (!heap_node_is_queued(node))
        return;
    MUST(node->position <= heap->count && heap->nodes[node->position - 1] == node);
    struct heap_node *last = heap->nodes[--heap->count];
    if (last != node)
        sift(heap, node->position - 1, last);
    node->position = 0;
}
