/* SPDX-License-Identifier: Apache-2.0
 * The records that a program may not have handled; see unhandled.h.
 */
#include "unhandled.h"

enum { ABANDONED = -1, TOPIC_BYTES_MAX = 256 };

struct unhandled_range {
    long long loop; /* or NO_LOOP, or ABANDONED */
    int64_t first, end;
    int32_t partition;
    char topic[TOPIC_BYTES_MAX];
};

bool
unhandled_reserve(struct unhandled *self)
{
    if (self->count < self->capacity)
        return true;

    struct unhandled_range *ranges = realloc(self->ranges, (self->capacity + 1) * sizeof *ranges);
    if (!ranges)
        return PyErr_NoMemory();
    self->ranges = ranges;
    self->capacity++;
    return true;
}

void
unhandled_add(struct unhandled *self, long long loop, const struct bus_record *records, int count)
{
    struct unhandled_range *range = &self->ranges[self->count++];
    range->loop = loop;
    range->first = records[0].offset;
    range->end = records[count - 1].offset + 1;
    range->partition = records[0].partition;

    size_t length = strnlen(records[0].topic, sizeof range->topic - 1);
    memcpy(range->topic, records[0].topic, length);
    range->topic[length] = '\0';
}

/* Fills the gap with the last range, so the callers iterate backwards. */
static void
remove_range(struct unhandled *self, size_t index)
{
    if (index < --self->count)
        self->ranges[index] = self->ranges[self->count];
}

void
unhandled_finish(struct unhandled *self, long long loop)
{
    for (size_t i = self->count; i-- > 0;)
        if (self->ranges[i].loop == loop)
            remove_range(self, i);
}

void
unhandled_abandon(struct unhandled *self, long long loop)
{
    for (size_t i = 0; i < self->count; i++)
        if (self->ranges[i].loop == loop)
            self->ranges[i].loop = ABANDONED;
}

void
unhandled_forget(struct unhandled *self, const char *topic, int32_t partition, int64_t end)
{
    for (size_t i = self->count; i-- > 0;) {
        struct unhandled_range *range = &self->ranges[i];
        bool has_partition = partition == BUS_PARTITION_ALL || partition == range->partition;
        if (!has_partition || strcmp(topic, range->topic) != 0)
            continue;

        if (end >= range->end)
            remove_range(self, i);
        else if (end > range->first)
            range->first = end;
    }
}

void
unhandled_commit(struct unhandled *self, const struct bus_assignment *offsets, size_t count)
{
    if (!offsets) {
        self->count = 0;
        return;
    }

    for (size_t i = 0; i < count; i++)
        unhandled_forget(self, offsets[i].topic, offsets[i].partition, offsets[i].offset);
}

bool
unhandled_rewind(struct unhandled *self, struct bus_consumer *consumer, enum rewind_scope scope)
{
    size_t count = self->count;
    for (size_t i = self->count; i-- > 0;) {
        const struct unhandled_range *range = &self->ranges[i];
        if (range->loop == NO_LOOP || (scope == REWIND_ABANDONED && range->loop != ABANDONED))
            continue;

        /* The consumer may have gone further back for another loop. A seek would then skip records.
         * It cannot fail for an offset in an assigned partition. */
        int64_t position;
        if (bus_position(consumer, range->topic, range->partition, &position) == 0 &&
            position > range->first)
            (void)bus_seek(consumer, range->topic, range->partition, range->first);
        remove_range(self, i);
    }
    return self->count < count;
}
