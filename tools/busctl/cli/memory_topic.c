/* SPDX-License-Identifier: Apache-2.0
 * Derives the settings of a memory topic from its bound.
 */
#include "busctl/cli/memory_topic.h"

#include "base/array.h"

#include <stdio.h>
#include <string.h>

enum {
    SEGMENT_BYTES_MAX = 1 << 30,
    SEGMENTS = 4, /* two closed segments, the active one and the spare */
};

int64_t
memory_topic_segment_bytes(int64_t bytes)
{
    int64_t segment = bytes / SEGMENTS & ~INT64_C(4095);
    return segment < SEGMENT_BYTES_MAX ? segment : SEGMENT_BYTES_MAX;
}

int
memory_topic_add_settings(
    const struct ctl *ctl, struct memory_topic *memory, struct opt_settings *list)
{
    int64_t segment = memory_topic_segment_bytes(memory->bytes);
    /* retention.bytes counts neither the active segment nor the spare. */
    long long retention = (memory->bytes / segment - 2) * segment;
    snprintf(memory->segment_bytes, sizeof memory->segment_bytes, "%lld", (long long)segment);
    snprintf(memory->retention_bytes, sizeof memory->retention_bytes, "%lld", retention);
    const struct bus_setting defaults[] = {
        {.name = "storage.type", .value = "memory"},
        {.name = "cleanup.policy", .value = "delete"},
        {.name = "retention.bytes", .value = memory->retention_bytes},
        {.name = "segment.bytes", .value = memory->segment_bytes},
        {.name = "max.message.bytes", .value = memory->segment_bytes},
    };
    for (size_t i = 0; i < sizeof defaults / sizeof defaults[0]; i++) {
        bool is_given = false;
        for (size_t j = 0; j < list->count; j++)
            is_given |= strcmp(list->items[j].name, defaults[i].name) == 0;
        if (is_given)
            continue;
        if (!ARRAY_RESERVE(list->items, list->capacity, list->count + 1))
            return ctl_no_memory(ctl);
        list->items[list->count++] = defaults[i];
    }
    return CTL_OK;
}
