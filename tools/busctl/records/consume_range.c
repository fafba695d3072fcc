/* SPDX-License-Identifier: Apache-2.0 */
#include "busctl/records/consume.h"

#include "base/clock.h"
#include "busctl/cli/partition_list.h"
#include "busctl/output/text.h"

#include <stdlib.h>
#include <string.h>

/** The offset in one partition that a place stands for, or BUS_OFFSET_BEGINNING or _END. What
 * counts from an end counts from that of `state`. */
static int
find_offset(struct bus *bus, const char *topic, int32_t partition, const struct start *start,
    const struct bus_partition_state *state, int64_t *offset)
{
    int64_t length = state->end_offset - state->log_start_offset;
    int rc = 0;
    switch (start->kind) {
    case START_BEGINNING:
        *offset = BUS_OFFSET_BEGINNING;
        break;
    case START_END:
        *offset = BUS_OFFSET_END;
        break;
    case START_OFFSET:
        *offset = start->value;
        break;
    case START_TAIL:
        *offset =
            start->value < length ? state->end_offset - start->value : state->log_start_offset;
        break;
    case START_TIME:
        rc = bus_offset_find(
            bus, topic, partition, start->value > 0 ? start->value : 0, offset, NULL);
        if (rc == 0 && *offset < 0)
            *offset = BUS_OFFSET_END;
        break;
    }
    return rc;
}

/** Offsets that were asked for: of a range a partition gives what it has. */
static int
fit_range(struct bus *bus, const char *topic, struct reading *reading)
{
    struct bus_partition_state state;
    int rc = bus_partition_state(bus, topic, reading->partition, &state);
    if (rc < 0)
        return rc;
    if (reading->offset < state.log_start_offset && reading->stop > state.log_start_offset)
        reading->offset = state.log_start_offset;
    reading->outside =
        reading->offset < state.log_start_offset || reading->offset > state.end_offset;
    return 0;
}

static int
find_range(struct bus *bus, const char *topic, const struct range *range, struct reading *reading)
{
    struct bus_partition_state before = {0};
    reading->stop = INT64_MAX;
    int rc = bus_partition_state(bus, topic, reading->partition, &before);
    if (rc == 0)
        rc = find_offset(bus, topic, reading->partition, &range->from, &before, &reading->offset);
    /* No record is so young yet: what has been written since the question is. */
    if (rc == 0 && range->from.kind == START_TIME && reading->offset == BUS_OFFSET_END &&
        !range->has_end)
        reading->offset = before.end_offset;
    if (rc == 0 && range->has_end)
        rc = find_offset(bus, topic, reading->partition, &range->to, &before, &reading->stop);
    if (reading->stop == BUS_OFFSET_END)
        reading->stop = INT64_MAX;
    if (range->has_end && reading->offset == BUS_OFFSET_END)
        reading->stop = 0;
    if (rc == 0 && range->has_end && range->from.kind == START_OFFSET)
        rc = fit_range(bus, topic, reading);
    return rc;
}

/** Leaves out those that have nothing of the range; when it is all of them, bus_assign() tells.
 * They stop at 0, since what arrives before they are assigned is no part of the range either. */
static void
skip_outside(struct readings *readings)
{
    size_t outside = 0;
    for (size_t i = 0; i < readings->count; i++)
        outside += readings->rows[i].outside;
    for (size_t i = 0; i < readings->count && outside < readings->count; i++) {
        struct reading *reading = &readings->rows[i];
        if (!reading->outside)
            continue;
        reading->offset = BUS_OFFSET_END;
        reading->stop = 0;
    }
}

static int
fill(struct ctl *ctl, struct bus *bus, struct readings *readings, const bool *wanted,
    int32_t partitions, const struct range *range)
{
    readings->rows = calloc((size_t)partitions, sizeof *readings->rows);
    if (!readings->rows)
        return ctl_no_memory(ctl);
    for (int32_t i = 0; i < partitions; i++) {
        if (!wanted[i])
            continue;
        struct reading *reading = &readings->rows[readings->count++];
        reading->partition = i;
        int rc = find_range(bus, readings->topic, range, reading);
        if (rc < 0)
            return ctl_fail_bus(ctl, rc, readings->topic);
    }
    skip_outside(readings);
    return CTL_OK;
}

/** A time to come is no mistake, but seldom what was meant. */
static void
note_future(const struct ctl *ctl, const struct start *from)
{
    char time[TEXT_TIME_BYTES];
    if (from->kind != START_TIME || from->value <= clock_wall_ms())
        return;
    text_time(from->value, time);
    ctl_note(ctl, "%s is in the future: where no record is that young, the end is the start", time);
}

int
readings_init(struct ctl *ctl, struct bus *bus, struct readings *readings, const char *list,
    const struct range *range)
{
    struct bus_topics *topics;
    int rc = bus_topics_fetch(bus, readings->topic, &topics);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, readings->topic);
    int32_t partitions = bus_topics_partitions(topics, 0);
    bus_topics_free(&topics);
    bool *wanted = calloc((size_t)partitions, sizeof *wanted);
    if (!wanted)
        return ctl_no_memory(ctl);
    int code = places_parse_list(ctl, "-p ", list, wanted, partitions);
    if (code == CTL_OK)
        note_future(ctl, &range->from);
    if (code == CTL_OK)
        code = fill(ctl, bus, readings, wanted, partitions, range);
    free(wanted);
    return code;
}

void
readings_fini(struct readings *readings)
{
    free(readings->rows);
    readings->rows = NULL;
    readings->count = 0;
}

int
readings_assign(struct ctl *ctl, struct bus_consumer *consumer, struct readings *readings)
{
    struct bus_assignment *assignments = calloc(readings->count, sizeof *assignments);
    if (!assignments)
        return ctl_no_memory(ctl);
    for (size_t i = 0; i < readings->count; i++)
        assignments[i] = (struct bus_assignment){.topic = readings->topic,
            .partition = readings->rows[i].partition,
            .offset = readings->rows[i].offset};
    int rc = bus_assign(consumer, assignments, readings->count);
    free(assignments);
    for (size_t i = 0; i < readings->count && rc == 0; i++) {
        struct reading *reading = &readings->rows[i];
        rc = bus_end_offset(consumer, readings->topic, reading->partition, &reading->end);
        if (reading->end > reading->stop)
            reading->end = reading->stop;
    }
    return rc < 0 ? ctl_fail_bus(ctl, rc, readings->topic) : CTL_OK;
}

struct reading *
readings_find(struct readings *readings, int32_t partition)
{
    for (size_t i = 0; i < readings->count; i++)
        if (readings->rows[i].partition == partition)
            return &readings->rows[i];
    return NULL;
}

static void
look(struct readings *readings, struct reading *reading, struct bus_consumer *consumer)
{
    int64_t position;
    if (reading->done)
        return;
    if (bus_position(consumer, readings->topic, reading->partition, &position) < 0)
        return;
    reading->done = position >= reading->end;
    readings->done += reading->done;
    if (reading->done)
        (void)bus_pause(consumer, readings->topic, reading->partition);
}

bool
readings_done(struct readings *readings, struct reading *reading, struct bus_consumer *consumer)
{
    if (reading)
        look(readings, reading, consumer);
    for (size_t i = 0; !reading && i < readings->count; i++)
        look(readings, &readings->rows[i], consumer);
    return readings->done == readings->count;
}
