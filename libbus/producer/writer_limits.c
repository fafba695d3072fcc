/* SPDX-License-Identifier: Apache-2.0
 * A topic's requirements for batches: the maximum size, and whether records need a key. Both can
 * change while the producer runs.
 */
#include "base/clock.h"
#include "producer/producer.h"
#include "record/batch_header.h"
#include "record/codec.h"

enum {
    MAX_MESSAGE_DEFAULT = 1048588, /* Kafka's default; used until busd reports a value */
    REQUEST_WAIT_MS = 500,         /* for a response, with the writer lock held */
};

/* Creates a builder for batches of up to `max_batch` bytes, or more before compression. */
static int
init_builder(struct partition_writer *writer, uint32_t max_batch)
{
    const struct settings *settings = &writer->topic->producer->settings;
    if (writer->has_builder)
        builder_fini(&writer->builder);
    writer->has_builder = false;
    size_t capacity = (size_t)settings->batch_size;
    size_t largest = max_batch > BATCH_HEADER_BYTES * 2 ? max_batch : BATCH_HEADER_BYTES * 2;
    if (settings->compression_type != CODEC_NONE && largest < (size_t)settings->buffer_memory)
        largest = (size_t)settings->buffer_memory;
    if (capacity > max_batch && max_batch > BATCH_HEADER_BYTES * 2)
        capacity = max_batch;
    if (writer->max_request > 0 && capacity > writer->max_request - REQUEST_OVERHEAD_BYTES)
        capacity = writer->max_request - REQUEST_OVERHEAD_BYTES;
    if (largest > INT32_MAX)
        largest = INT32_MAX;
    if (largest < capacity)
        largest = capacity;
    int rc = builder_init(&writer->builder, capacity, largest);
    if (rc < 0)
        return rc;
    builder_reset(&writer->builder, &writer->topic->producer->builder_options);
    writer->has_builder = true;
    writer->max_batch = max_batch;
    return 0;
}

/*
 * Fetches the limits, keeping known values that busd does not report. Fails only if busd is
 * unavailable, in which case the fetch is retried. A timeout is not retried, so that a slow busd
 * does not delay every batch.
 */
static int
fetch_limits(struct partition_writer *writer, unsigned flags, int64_t deadline_ns,
    struct broker_limits *limits)
{
    struct bus_topic *topic = writer->topic;
    int rc = broker_limits_fetch(topic->producer->bus, topic->name, flags, deadline_ns, limits);
    bool unavailable = rc == -BUS_ERR_DAEMON_UNAVAILABLE || rc == -BUS_ERR_NETWORK_EXCEPTION;
    if (limits->max_request > 0)
        writer->max_request = limits->max_request;
    writer->max_request_stale = unavailable;
    return unavailable ? rc : 0;
}

int
writer_fetch_limits(struct partition_writer *writer, unsigned flags, int64_t deadline_ns)
{
    struct broker_limits limits;
    writer->limits_stale = fetch_limits(writer, flags, deadline_ns, &limits) < 0;
    if (writer->limits_stale && writer->has_builder)
        return 0;
    uint32_t max = limits.max_batch;
    if (max == 0)
        max = writer->has_builder ? writer->max_batch : MAX_MESSAGE_DEFAULT;
    return init_builder(writer, max);
}

int
writer_fetch_max_request(struct partition_writer *writer)
{
    struct broker_limits limits;
    uint32_t before = writer->max_request;
    int rc = fetch_limits(writer, 0, clock_mono_ns() + REQUEST_WAIT_MS * NS_PER_MS, &limits);
    if (writer->max_request != before)
        writer->limits_stale = true;
    return rc;
}

bool
writer_is_compacted(const struct partition_writer *writer)
{
    return writer_control_flags(writer) & SHM_FLAG_COMPACTED;
}

int
writer_reject_null_key(const struct partition_writer *writer)
{
    return err_set(BUS_ERR_INVALID_RECORD, "topic %s is compacted: every record needs a key",
        writer->topic->name);
}

static int
read_mapped_limits(struct partition_writer *writer)
{
    const struct shm_control *control = writer->attachment.view.control;
    uint32_t max = atomic_load_explicit(&control->max_message_bytes, memory_order_relaxed);
    writer->needs_key = writer_is_compacted(writer);
    return writer->has_builder && max == writer->max_batch ? 0 : init_builder(writer, max);
}

/* The reason for denying direct access may no longer apply. */
void
writer_try_direct(struct partition_writer *writer)
{
    const struct settings *settings = &writer->topic->producer->settings;
    int64_t now_ns = producer_coarse_ns();
    if (settings->direct == SETTING_DIRECT_NEVER || now_ns < writer->try_direct_ns)
        return;
    writer->try_direct_ns = now_ns + settings->metadata_max_age_ms * NS_PER_MS;
    if (writer_open(writer, 0, clock_mono_ns() + REQUEST_WAIT_MS * NS_PER_MS) < 0)
        writer->mode = WRITE_VIA_BROKER;
}

int
writer_update_limits(struct partition_writer *writer)
{
    if (writer->mode == WRITE_VIA_BROKER && writer->unsent == 0)
        writer_try_direct(writer);
    if (writer->mode == WRITE_DIRECT)
        return read_mapped_limits(writer);
    if (writer->mode != WRITE_VIA_BROKER || !writer->limits_stale)
        return 0;
    return writer_fetch_limits(writer, 0, clock_mono_ns() + REQUEST_WAIT_MS * NS_PER_MS);
}

void
writer_invalidate_limits(struct partition_writer *writer)
{
    writer->limits_stale = true;
    if (writer->mode != WRITE_DIRECT)
        return;
    /* The control page of an ended shm generation is no longer updated. */
    if (atomic_load_explicit(&writer->attachment.view.control->state, memory_order_relaxed) ==
        SHM_STATE_OPEN)
        writer_refresh(writer, producer_coarse_ns());
    else
        (void)writer_reattach(writer, clock_mono_ns() + REQUEST_WAIT_MS * NS_PER_MS);
}
