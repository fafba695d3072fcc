/* SPDX-License-Identifier: Apache-2.0
 * The public calls for a consumer's offset resets, paths and counters.
 */
#include "consumer/consumer.h"
#include "consumer/reader_array.h"
#include "reader/reader_report.h"

void
bus_on_reset(struct bus_consumer *consumer, bus_reset_callback *callback, void *context)
{
    consumer->context.on_reset = callback;
    consumer->context.on_reset_context = context;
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
        *reason = reader_path_reason(reader);
    return reader->source == SOURCE_LEADER ? BUS_PATH_BROKER : BUS_PATH_DIRECT;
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
    const struct reader_counters *readers = &consumer->context.counters;
    const struct consumer_counters *group = &consumer->counters;
    *counters = (struct bus_consumer_counters){.bytes = load(&readers->bytes),
        .direct_records = load(&readers->direct_records),
        .broker_records = load(&readers->broker_records),
        .copied_values = load(&readers->copied_values),
        .offset_resets = load(&readers->offset_resets),
        .skipped_records = load(&readers->skipped_records),
        .rebalances = load(&group->rebalances),
        .lost_partitions = load(&group->lost_partitions),
        .commits = load(&group->commits),
        .failed_commits = load(&group->failed_commits)};
    counters->records = counters->direct_records + counters->broker_records;
}
