/* SPDX-License-Identifier: Apache-2.0
 * The binary heap that merges the partitions of a replay.
 */
#include "busctl/records/replay_merge.h"

#include "base/check.h"

#include <stdlib.h>

bool
merge_init(struct merge *merge, size_t sequences)
{
    *merge = (struct merge){.capacity = sequences};
    merge->heads = calloc(sequences ? sequences : 1, sizeof *merge->heads);
    return merge->heads && heap_reserve(&merge->heap, sequences);
}

void
merge_fini(struct merge *merge)
{
    heap_fini(&merge->heap);
    free(merge->heads);
    *merge = (struct merge){0};
}

void
merge_add(struct merge *merge, size_t sequence, int64_t timestamp_ms)
{
    MUST(sequence < merge->capacity);
    struct merge_head *head = &merge->heads[sequence];
    head->timestamp_ms = timestamp_ms;
    head->node.order = head->sequence = sequence;
    heap_set(&merge->heap, &head->node, timestamp_ms);
}

const struct merge_head *
merge_first(const struct merge *merge)
{
    struct heap_node *node = heap_first(&merge->heap);
    return node ? HEAP_OWNER(node, struct merge_head, node) : NULL;
}

void
merge_next(struct merge *merge, int64_t timestamp_ms)
{
    const struct merge_head *head = merge_first(merge);
    MUST(head);
    merge_add(merge, head->sequence, timestamp_ms);
}

void
merge_end(struct merge *merge)
{
    MUST(merge->heap.count > 0);
    heap_remove(&merge->heap, heap_first(&merge->heap));
}
