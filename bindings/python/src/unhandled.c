/* SPDX-License-Identifier: Apache-2.0
 * The records that a program may not have handled; see unhandled.h.
 */
#include "unhandled.h"

#include "consumer.h"

enum { ABANDONED = -1, TOPIC_BYTES_MAX = 256, REPEATS_BEFORE_WARNING = 10 };

struct unhandled_range {
    long long loop; /* or NO_LOOP, or ABANDONED */
    int64_t first, end;
    int32_t partition;
    char topic[TOPIC_BYTES_MAX];
};

struct repeat {
    struct unhandled_range range; /* the last of its partition to which a poll has returned */
    int count;                    /* how often in a row polls have returned to its first record */
};

void
unhandled_fini(struct unhandled *self)
{
    free(self->ranges);
    free(self->repeats);
}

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

static bool
is_in_partition(const struct unhandled_range *range, const char *topic, int32_t partition)
{
    bool has_partition = partition == BUS_PARTITION_ALL || partition == range->partition;
    return has_partition && strcmp(topic, range->topic) == 0;
}

void
unhandled_forget(struct unhandled *self, const char *topic, int32_t partition, int64_t end)
{
    /* A program that seeks may well leave its loop at the same record again. */
    for (size_t i = 0; end == INT64_MAX && i < self->repeat_count; i++)
        if (is_in_partition(&self->repeats[i].range, topic, partition))
            self->repeats[i].count = 0;

    for (size_t i = self->count; i-- > 0;) {
        struct unhandled_range *range = &self->ranges[i];
        if (!is_in_partition(range, topic, partition))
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

/* Returns the entry for the partition of `range`, which it adds if necessary, or NULL. */
static struct repeat *
find_repeat(struct unhandled *self, const struct unhandled_range *range)
{
    for (size_t i = 0; i < self->repeat_count; i++)
        if (is_in_partition(&self->repeats[i].range, range->topic, range->partition))
            return &self->repeats[i];

    struct repeat *repeats = realloc(self->repeats, (self->repeat_count + 1) * sizeof *repeats);
    if (!repeats)
        return NULL;
    self->repeats = repeats;
    repeats[self->repeat_count] = (struct repeat){.range = *range};
    return &repeats[self->repeat_count++];
}

/*
 * Each call of `next(iter(consumer))` returns the same record. libbus warns of such a program, but
 * only if it uses bus_mark_unhandled(). A seek looks deliberate, so count those here.
 */
static void
count_repeat(struct consumer *consumer, const struct unhandled_range *range)
{
    struct unhandled *self = &consumer->unhandled;
    struct repeat *repeat = self->logged_repeats ? NULL : find_repeat(self, range);
    if (!repeat)
        return;

    repeat->count = repeat->range.first == range->first ? repeat->count + 1 : 1;
    repeat->range.first = range->first;
    if (repeat->count < REPEATS_BEFORE_WARNING)
        return;

    char message[TOPIC_BYTES_MAX + 512];
    snprintf(message, sizeof message,
        "%s-%d: polls keep returning the record at offset %lld, because the program leaves its "
        "loop there, as by return, break, an exception or next(iter(consumer)): let the loop move "
        "on from the record or, to take one record at a time, use poll() instead of a loop",
        range->topic, range->partition, (long long)range->first);
    connection_warn((struct connection *)consumer->connection, message);
    self->logged_repeats = true;
}

bool
unhandled_rewind(struct consumer *consumer, enum rewind_scope scope)
{
    struct unhandled *self = &consumer->unhandled;
    size_t count = self->count;
    for (size_t i = self->count; i-- > 0;) {
        const struct unhandled_range *range = &self->ranges[i];
        if (range->loop == NO_LOOP || (scope == REWIND_ABANDONED && range->loop != ABANDONED))
            continue;

        /* The consumer may have gone further back for another loop. A seek would then skip records.
         * It cannot fail for an offset in an assigned partition. */
        int64_t position;
        if (bus_position(consumer->handle, range->topic, range->partition, &position) == 0 &&
            position > range->first) {
            (void)bus_seek(consumer->handle, range->topic, range->partition, range->first);
            if (scope == REWIND_ABANDONED)
                count_repeat(consumer, range);
        }
        remove_range(self, i);
    }
    return self->count < count;
}
