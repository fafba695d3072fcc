/* SPDX-License-Identifier: Apache-2.0
 * What a consumer tells the application about itself: offset resets, paths and counters.
 */
#include "consumer/consumer.h"

#include <inttypes.h>

void
bus_on_reset(struct bus_consumer *consumer, bus_reset_callback *callback, void *context)
{
    consumer->on_reset = callback;
    consumer->on_reset_context = context;
}

void
report_reset(struct bus_consumer *consumer, struct partition_reader *reader)
{
    int64_t from = reader->reset_from, to = reader->reset_to;
    reader->reset_from = -1;
    if (from == to)
        return;
    consumer_count(&consumer->counters.offset_resets, 1);
    if (to > from) {
        consumer_count(&consumer->counters.skipped_records, (uint64_t)(to - from));
        client_log(consumer->bus, BUS_LOG_WARNING,
            "%s-%d: skipped offsets %" PRId64 " to %" PRId64 ", because the record at the position "
            "was deleted before it was read: consume faster, or raise the topic's retention",
            reader->topic, reader->partition, from, to - 1);
    } else {
        client_log(consumer->bus, BUS_LOG_WARNING,
            "%s-%d: went back from offset %" PRId64 " to %" PRId64 ", because the log ends before "
            "the position or was truncated",
            reader->topic, reader->partition, from, to);
    }
    if (consumer->on_reset)
        consumer->on_reset(consumer->on_reset_context, reader->topic, reader->partition, from, to);
}

static const char *
path_reason(const struct partition_reader *reader)
{
    if (reader->is_mirrored)
        return "the local broker's mirror of the partition is mapped";
    if (!reader->is_fetching)
        return "the log of the local broker is mapped";
    if (reader->route.is_local_in_sync)
        return "the local replica cannot serve the position at present";
    return "the local broker has no in-sync replica of the partition";
}

void
report_path(const struct bus_consumer *consumer, struct partition_reader *reader)
{
    reader->reported_fetching = reader->is_fetching;
    client_log(consumer->bus, BUS_LOG_INFO, "%s-%d: %s: %s", reader->topic, reader->partition,
        reader->is_fetching ? "fetching from the leader" : "reading in place", path_reason(reader));
}

int
bus_consumer_path(
    struct bus_consumer *consumer, const char *topic, int32_t partition, const char **reason)
{
    struct partition_reader *reader;
    int rc = consumer_find_reader(consumer, topic, partition, &reader);
    if (rc < 0)
        return rc;
    if (reason)
        *reason = path_reason(reader);
    return reader->is_fetching ? BUS_PATH_BROKER : BUS_PATH_DIRECT;
}

static uint64_t
load(const _Atomic uint64_t *counter)
{
    /* Relaxed: a counter publishes no other data. */
    return atomic_load_explicit(counter, memory_order_relaxed);
}

void
bus_consumer_get_counters(struct bus_consumer *consumer, struct bus_consumer_counters *counters)
{
    const struct consumer_counters *from = &consumer->counters;
    *counters = (struct bus_consumer_counters){.bytes = load(&from->bytes),
        .direct_records = load(&from->direct_records),
        .broker_records = load(&from->broker_records),
        .copied_values = load(&from->copied_values),
        .offset_resets = load(&from->offset_resets),
        .skipped_records = load(&from->skipped_records),
        .rebalances = load(&from->rebalances),
        .lost_partitions = load(&from->lost_partitions),
        .commits = load(&from->commits),
        .failed_commits = load(&from->failed_commits)};
    counters->records = counters->direct_records + counters->broker_records;
}
