/* SPDX-License-Identifier: Apache-2.0
 * Reads the source partitions of a replay and merges them by timestamp.
 */
#include "busctl/cli/interrupt.h"
#include "busctl/records/replay.h"

#include <stdlib.h>

enum {
    RECORDS_BUFFERED = 32768, /* approximate total over all partitions */
    POLL_RECORDS_MAX = 1000,
    POLL_RECORDS_MIN = 16,
};

static int
poll_records(size_t partitions)
{
    size_t per_partition = RECORDS_BUFFERED / (partitions ? partitions : 1);
    if (per_partition > POLL_RECORDS_MAX)
        return POLL_RECORDS_MAX;
    return per_partition < POLL_RECORDS_MIN ? POLL_RECORDS_MIN : (int)per_partition;
}

static int
source_open(struct ctl *ctl, struct bus *bus, struct replay_sources *sources, size_t index)
{
    struct replay_source *source = &sources->items[index];
    struct consume_ranges one = {
        .topic = sources->ranges.topic, .items = &sources->ranges.items[index], .count = 1};
    source->range = one.items;
    source->records = calloc((size_t)sources->poll_records, sizeof *source->records);
    struct bus_config *config = ctl_consumer_config_new();
    if (!source->records || !config) {
        bus_config_free(&config);
        return ctl_no_memory(ctl);
    }
    /* If retention deletes records during the replay, fail instead of skipping them silently. */
    int rc = bus_config_set(config, "auto.offset.reset", "none");
    if (rc == 0)
        rc = bus_config_set(config, "isolation.level", sources->isolation_level);
    if (rc == 0)
        rc = bus_consumer_open(bus, config, &source->consumer);
    bus_config_free(&config);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, one.topic);
    rc = consume_ranges_assign(source->consumer, &one, 1);
    if (rc == 0)
        rc = consume_ranges_find_ends(source->consumer, &one);
    int code = rc < 0 ? ctl_fail_bus(ctl, rc, one.topic) : CTL_OK;
    if (code != CTL_OK)
        return code;
    rc = bus_position(source->consumer, one.topic, source->range->partition, &source->position);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, one.topic);
    if (source->range->end > source->position)
        sources->offsets += source->range->end - source->position;
    return CTL_OK;
}

int
replay_sources_open(struct ctl *ctl, struct bus *bus, struct replay_sources *sources)
{
    size_t count = sources->ranges.count;
    sources->poll_records = poll_records(count);
    sources->items = calloc(count, sizeof *sources->items);
    if (!sources->items || !merge_init(&sources->merge, count))
        return ctl_no_memory(ctl);
    int code = CTL_OK;
    for (size_t i = 0; i < count && code == CTL_OK; i++)
        code = source_open(ctl, bus, sources, i);
    return code;
}

void
replay_sources_close(struct replay_sources *sources)
{
    for (size_t i = 0; sources->items && i < sources->ranges.count; i++) {
        bus_consumer_close(&sources->items[i].consumer, -1);
        free(sources->items[i].records);
    }
    free(sources->items);
    sources->items = NULL;
    merge_fini(&sources->merge);
    consume_ranges_fini(&sources->ranges);
}

static bool
at_end(const struct replay_sources *sources, struct replay_source *source)
{
    int64_t position;
    const struct consume_range *range = source->range;
    return bus_position(source->consumer, sources->ranges.topic, range->partition, &position) ==
               0 &&
           position >= range->end;
}

/**
 * Polls until it has records in the range. Leaves none at the end of the range or after a signal.
 */
static int
poll_source(struct ctl *ctl, struct replay_sources *sources, struct replay_source *source)
{
    source->at = source->count = 0;
    for (int wait_ms = 0; !interrupted() && !at_end(sources, source);
         wait_ms = CONSUME_END_WAIT_MS) {
        int got = bus_poll(source->consumer, source->records, sources->poll_records, wait_ms);
        if (got < 0)
            return ctl_fail_bus(ctl, got, sources->ranges.topic);
        /* Records appended after the command started are not part of the range. */
        while (got > 0 && source->records[got - 1].offset >= source->range->end)
            got--;
        source->count = got;
        if (got > 0)
            return CTL_OK;
    }
    sources->was_interrupted |= !at_end(sources, source);
    return CTL_OK;
}

int
replay_sources_begin(struct ctl *ctl, struct replay_sources *sources)
{
    int code = CTL_OK;
    for (size_t i = 0; i < sources->ranges.count && code == CTL_OK; i++) {
        struct replay_source *source = &sources->items[i];
        code = poll_source(ctl, sources, source);
        if (source->count > 0)
            merge_add(&sources->merge, i, source->records[0].timestamp_ms);
    }
    return code;
}

static struct replay_source *
first_source(const struct replay_sources *sources)
{
    const struct merge_head *head = merge_first(&sources->merge);
    return head ? &sources->items[head->sequence] : NULL;
}

const struct bus_record *
replay_sources_first(const struct replay_sources *sources)
{
    const struct replay_source *source = first_source(sources);
    return source ? &source->records[source->at] : NULL;
}

bool
replay_sources_take(struct replay_sources *sources)
{
    struct replay_source *source = first_source(sources);
    int64_t next_offset = source->records[source->at].offset + 1;
    sources->offsets_passed += next_offset - source->position;
    source->position = next_offset;
    if (++source->at == source->count)
        return false;
    merge_next(&sources->merge, source->records[source->at].timestamp_ms);
    return true;
}

int
replay_sources_refill(struct ctl *ctl, struct replay_sources *sources)
{
    struct replay_source *source = first_source(sources);
    int code = poll_source(ctl, sources, source);
    if (source->count > 0)
        merge_next(&sources->merge, source->records[0].timestamp_ms);
    else
        merge_end(&sources->merge);
    return code;
}
