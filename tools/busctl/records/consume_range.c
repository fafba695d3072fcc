/* SPDX-License-Identifier: Apache-2.0
 * Resolves a range specification to offsets in each partition, and tracks when each is finished.
 */
#include "busctl/records/consume.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/math.h"
#include "busctl/cli/partition_list.h"
#include "busctl/output/text.h"

#include <stdlib.h>
#include <string.h>

enum { POLL_RECORDS_MAX = 256, SCAN_TIMEOUT_MS = 30000 };

int
consume_open(
    struct bus *bus, const char *isolation_level, const char *reset, struct bus_consumer **consumer)
{
    struct bus_config *config = ctl_consumer_config_new();
    int rc = config ? bus_config_set(config, "isolation.level", isolation_level) : err_no_memory();
    if (rc == 0)
        rc = bus_config_set(config, "auto.offset.reset", reset);
    if (rc == 0)
        rc = bus_consumer_open(bus, config, consumer);
    bus_config_free(&config);
    return rc;
}

int
consume_scan(struct bus_consumer *consumer, struct bus_assignment *at, int64_t end,
    consume_visitor *visit, void *context)
{
    struct bus_record records[POLL_RECORDS_MAX];
    int64_t moved_ms = clock_mono_ms();
    int rc = bus_seek(consumer, at->topic, at->partition, at->offset);

    for (int wait_ms = 0; rc == 0 && at->offset < end;) {
        int count = bus_poll(consumer, records, POLL_RECORDS_MAX, wait_ms);
        for (int i = 0; i < count && records[i].offset < end; i++) {
            rc = visit(context, &records[i]);
            if (rc != 0) {
                at->offset = records[i].offset + (rc > 0);
                return rc < 0 ? rc : 0;
            }
        }

        /* Follow the consumer's position and not the records, because markers and aborted records
         * advance it without being returned. */
        int64_t position = at->offset;
        rc = count < 0 ? count : bus_position(consumer, at->topic, at->partition, &position);
        if (position > at->offset)
            moved_ms = clock_mono_ms();
        else if (clock_mono_ms() - moved_ms > SCAN_TIMEOUT_MS)
            rc = err_set(BUS_ERR_TIMED_OUT, "timed out reading %s-%d", at->topic, at->partition);
        at->offset = min_i64(position, end);
        wait_ms = count > 0 ? 0 : CONSUME_END_WAIT_MS;
    }
    return rc;
}

int
consume_scan_to_end(struct bus *bus, const char *isolation_level, struct bus_assignment *at,
    consume_visitor *visit, void *context)
{
    struct bus_consumer *consumer = NULL;
    int64_t end = 0;
    int rc = consume_open(bus, isolation_level, "earliest", &consumer);
    if (rc == 0)
        rc = bus_assign(consumer, at, 1);
    if (rc == 0)
        rc = bus_end_offset(consumer, at->topic, at->partition, &end);
    if (rc == 0)
        rc = consume_scan(consumer, at, end, visit, context);
    bus_consumer_close(&consumer, -1);
    return rc;
}

static int
count_down(void *context, const struct bus_record *record)
{
    int64_t *remaining = context;
    (void)record;
    return --*remaining == 0;
}

/** Like consume_scan(), for up to `max` records. Returns their number or an error. */
static int64_t
count_records(struct bus_consumer *consumer, struct bus_assignment *at, int64_t end, int64_t max)
{
    int64_t remaining = max;
    int rc = consume_scan(consumer, at, end, count_down, &remaining);
    return rc < 0 ? rc : max - remaining;
}

/**
 * Moves `at` back from the end of a partition by `count` records, but not before `start`. Markers,
 * aborted records and compaction leave offsets without records, so it reads ever longer ranges.
 */
static int
move_back(struct bus_consumer *consumer, struct bus_assignment *at, int64_t start, int64_t count)
{
    for (int64_t end = at->offset; count > 0 && at->offset > start;) {
        int64_t to = at->offset, from = to - min_i64(max_i64(count, end - to), to - start);
        at->offset = from;
        int64_t found = count_records(consumer, at, to, INT64_MAX);

        /* If this range has more records than are needed, read past the surplus at its start. */
        at->offset = from;
        int64_t rc = found > count ? count_records(consumer, at, to, found - count) : found;

        /* After corruption, start at this range. The command then prints the records before the
         * corrupt batch, and reports the error itself. */
        if (rc < 0)
            return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : (int)rc;
        count -= found;
    }
    return 0;
}

/** Sets `at->offset` to where the last `count` records begin. The log begins at `start`. */
static int
find_tail(struct bus *bus, const char *isolation_level, struct bus_assignment *at, int64_t start,
    int64_t count)
{
    struct bus_consumer *consumer = NULL;
    int rc = consume_open(bus, isolation_level, "earliest", &consumer);
    at->offset = BUS_OFFSET_END;
    if (rc == 0 && (rc = bus_assign(consumer, at, 1)) == 0)
        rc = bus_position(consumer, at->topic, at->partition, &at->offset);
    if (rc == 0)
        rc = move_back(consumer, at, start, count);
    bus_consumer_close(&consumer, -1);
    return rc;
}

/**
 * Resolves `start` in one partition to an offset, BUS_OFFSET_BEGINNING or BUS_OFFSET_END.
 */
static int
find_offset(struct bus *bus, struct bus_assignment at, const char *isolation_level,
    const struct start_spec *start, const struct bus_partition_state *state, int64_t *offset)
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
        at.offset = state->log_start_offset;
        if (start->value < length)
            rc = find_tail(bus, isolation_level, &at, state->log_start_offset, start->value);
        *offset = at.offset;
        break;
    case START_TIME:
        rc = bus_offset_find(
            bus, at.topic, at.partition, start->value > 0 ? start->value : 0, offset, NULL);
        if (rc == 0 && *offset < 0)
            *offset = BUS_OFFSET_END;
        break;
    }
    return rc;
}

/** Clips a range of explicit offsets to the records that the partition has. */
static int
fit_range(struct bus *bus, const char *topic, struct consume_range *range)
{
    struct bus_partition_state state;
    int rc = bus_partition_state_fetch(bus, topic, range->partition, &state);
    if (rc < 0)
        return rc;
    if (range->offset < state.log_start_offset && range->stop > state.log_start_offset)
        range->offset = state.log_start_offset;
    range->outside = range->offset < state.log_start_offset || range->offset > state.end_offset;
    return 0;
}

struct stop_search {
    const struct range_spec *spec;
    int64_t stop;
};

static int
extend_stop(void *context, const struct bus_record *record)
{
    struct stop_search *search = context;
    if (range_has_time(search->spec, record->timestamp_ms))
        search->stop = record->offset + 1;
    return 0;
}

/**
 * Returns the offset after the last record in a range of time. The time index has found `at`, the
 * first record that is later than the range. That record's timestamp may be wrong, and records of
 * the range may follow it, so the remainder of the log must be read.
 */
static int64_t
find_time_stop(struct bus *bus, const struct range_spec *spec, struct bus_assignment at)
{
    struct stop_search search = {spec, at.offset};
    /* After an error, the command reads as far as it can, and then reports the error itself. */
    int rc = consume_scan_to_end(bus, spec->isolation_level, &at, extend_stop, &search);
    return rc < 0 ? INT64_MAX : search.stop;
}

/* Sets the end of a range whose start is set. Returns 0 or an error. */
static int
find_stop(struct bus *bus, struct bus_assignment at, const struct range_spec *spec,
    struct bus_partition_state *before, struct consume_range *range)
{
    int rc = find_offset(bus, at, spec->isolation_level, &spec->to, before, &range->stop);
    if (rc != 0)
        return rc;

    if (range_last_ms(spec) < INT64_MAX && range->stop >= 0) {
        at.offset = range->stop;
        range->stop = find_time_stop(bus, spec, at);
    }

    /* A range that stops at the end of the log is limited later, by consume_ranges_find_ends(). A
     * bounded range that starts at the end is empty. */
    if (range->stop == BUS_OFFSET_END)
        range->stop = INT64_MAX;
    if (range->offset == BUS_OFFSET_END)
        range->stop = 0;

    return spec->from.kind == START_OFFSET ? fit_range(bus, at.topic, range) : 0;
}

/* Sets the start and the requested end of one partition's range. Returns 0 or an error. */
static int
find_range(
    struct bus *bus, const char *topic, const struct range_spec *spec, struct consume_range *range)
{
    struct bus_partition_state before = {0};
    struct bus_assignment at = {.topic = topic, .partition = range->partition};
    range->stop = INT64_MAX;

    /* libbus can find the last record itself. */
    if (spec->from.kind == START_TAIL && spec->from.value == 1 && !spec->has_end) {
        range->offset = BUS_OFFSET_LAST;
        return 0;
    }

    int rc = bus_partition_state_fetch(bus, topic, range->partition, &before);
    if (rc == 0)
        rc = find_offset(bus, at, spec->isolation_level, &spec->from, &before, &range->offset);
    if (rc != 0)
        return rc;

    if (spec->has_end)
        return find_stop(bus, at, spec, &before, range);

    /* No record is as recent as the start time. BUS_OFFSET_END would skip the records that arrive
     * between the search and the assignment, so start at the end from before the search. */
    if (spec->from.kind == START_TIME && range->offset == BUS_OFFSET_END)
        range->offset = before.end_offset;
    return 0;
}

/**
 * Skips the partitions that have no part of the range; if that is all of them, bus_assign() reports
 * the error instead. They stop at 0, so that records appended before the assignment are not read
 * either.
 */
static void
skip_outside(struct consume_ranges *ranges)
{
    size_t outside = 0;
    for (size_t i = 0; i < ranges->count; i++)
        outside += ranges->items[i].outside;
    for (size_t i = 0; i < ranges->count && outside < ranges->count; i++) {
        struct consume_range *range = &ranges->items[i];
        if (!range->outside)
            continue;
        range->offset = BUS_OFFSET_END;
        range->stop = 0;
    }
}

static int
fill_ranges(struct ctl *ctl, struct bus *bus, struct consume_ranges *ranges, const bool *selected,
    int32_t partitions, const struct range_spec *spec)
{
    ranges->items = calloc((size_t)partitions, sizeof *ranges->items);
    if (!ranges->items)
        return ctl_no_memory(ctl);

    for (int32_t i = 0; i < partitions; i++) {
        if (!selected[i])
            continue;
        struct consume_range *range = &ranges->items[ranges->count++];
        range->partition = i;
        int rc = find_range(bus, ranges->topic, spec, range);
        if (rc < 0)
            return ctl_fail_bus(ctl, rc, ranges->topic);
    }
    skip_outside(ranges);
    return CTL_OK;
}

/** Warns once about a start time in the future, which is valid but rarely intended. */
static void
warn_if_future(const struct ctl *ctl, const struct start_spec *from)
{
    char time[TEXT_TIME_BYTES];
    static bool has_warned;
    if (has_warned || from->kind != START_TIME || from->value <= clock_wall_ms())
        return;
    has_warned = true;
    text_time(from->value, time);
    ctl_note(
        ctl, "%s is in the future: partitions without a record that recent start at the end", time);
}

int
consume_ranges_init(struct ctl *ctl, struct bus *bus, struct consume_ranges *ranges,
    const char *list, const struct range_spec *spec)
{
    struct bus_topics *topics;
    int rc = bus_topics_fetch(bus, ranges->topic, &topics);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, ranges->topic);
    int32_t partitions = ranges->partitions = bus_topics_partitions(topics, 0);
    memcpy(ranges->id, bus_topics_id(topics, 0), sizeof ranges->id);
    bus_topics_free(&topics);

    bool *selected = calloc((size_t)partitions, sizeof *selected);
    if (!selected)
        return ctl_no_memory(ctl);
    int code = partition_list_parse(ctl, "-p ", list, selected, partitions);
    if (code == CTL_OK)
        warn_if_future(ctl, &spec->from);
    if (code == CTL_OK)
        code = fill_ranges(ctl, bus, ranges, selected, partitions, spec);
    free(selected);
    return code;
}

void
consume_ranges_fini(struct consume_ranges *ranges)
{
    free(ranges->items);
    ranges->items = NULL;
    ranges->count = 0;
}

int
consume_ranges_assign(struct bus_consumer *consumer, const struct consume_ranges *ranges,
    size_t count, bool reads_new_partitions)
{
    size_t total = reads_new_partitions ? count : 0;
    for (size_t i = 0; i < count; i++)
        total += ranges[i].count;
    struct bus_assignment *assignments = calloc(total + 1, sizeof *assignments),
                          *next = assignments;
    if (!assignments)
        return err_no_memory();

    for (size_t i = 0; i < count; i++)
        for (size_t j = 0; j < ranges[i].count; j++)
            *next++ = (struct bus_assignment){.topic = ranges[i].topic,
                .partition = ranges[i].items[j].partition,
                .offset = ranges[i].items[j].offset};

    /* Such an entry stands for the partitions that have none of their own. */
    for (size_t i = 0; reads_new_partitions && i < count; i++)
        *next++ = (struct bus_assignment){.topic = ranges[i].topic,
            .partition = BUS_PARTITION_ALL,
            .offset = BUS_OFFSET_BEGINNING};

    int rc = bus_assign(consumer, assignments, total);
    free(assignments);
    return rc;
}

int
consume_ranges_find_ends(struct bus_consumer *consumer, struct consume_ranges *ranges)
{
    int rc = 0;
    for (size_t i = 0; i < ranges->count && rc == 0; i++) {
        struct consume_range *range = &ranges->items[i];
        rc = bus_end_offset(consumer, ranges->topic, range->partition, &range->end);
        if (range->end > range->stop)
            range->end = range->stop;
    }
    return rc;
}

static int
compare_partitions(const void *a, const void *b)
{
    const struct consume_range *left = a, *right = b;
    return (left->partition > right->partition) - (left->partition < right->partition);
}

struct consume_range *
consume_ranges_find(struct consume_ranges *ranges, int32_t partition)
{
    const struct consume_range key = {.partition = partition};
    return bsearch(&key, ranges->items, ranges->count, sizeof key, compare_partitions);
}

static void
update_done(
    struct consume_ranges *ranges, struct consume_range *range, struct bus_consumer *consumer)
{
    int64_t position;
    if (range->done)
        return;
    if (bus_position(consumer, ranges->topic, range->partition, &position) < 0)
        return;
    range->done = position >= range->end;
    ranges->done += range->done;
    if (range->done)
        (void)bus_pause(consumer, ranges->topic, range->partition);
}

bool
consume_ranges_done(
    struct consume_ranges *ranges, struct consume_range *range, struct bus_consumer *consumer)
{
    if (range)
        update_done(ranges, range, consumer);
    for (size_t i = 0; !range && i < ranges->count; i++)
        update_done(ranges, &ranges->items[i], consumer);
    return ranges->done == ranges->count;
}
