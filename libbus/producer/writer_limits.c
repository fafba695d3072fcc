/* SPDX-License-Identifier: Apache-2.0
 * What a topic asks of its batches: how large they may be, and whether records need a key. busd may
 * change both while the producer runs.
 */
#include "base/clock.h"
#include "producer/producer.h"
#include "record/batch_header.h"
#include "record/codec.h"

enum {
    MAX_MESSAGE_DEFAULT = 1048588, /* Kafka's, while busd does not tell */
    ASK_WAIT_MS = 500,             /* for busd's answer, while others wait for the lane */
};

/* A builder for batches that the topic takes. A compressed one may start out larger. */
static int
build(struct lane *lane, uint32_t max_batch)
{
    const struct settings *wanted = &lane->topic->producer->settings;
    if (lane->built)
        builder_fini(&lane->builder);
    lane->built = false;
    size_t capacity = (size_t)wanted->batch_size;
    size_t largest = max_batch > BATCH_HEADER_BYTES * 2 ? max_batch : BATCH_HEADER_BYTES * 2;
    if (wanted->compression_type != CODEC_NONE && largest < (size_t)wanted->buffer_memory)
        largest = (size_t)wanted->buffer_memory;
    if (capacity > max_batch && max_batch > BATCH_HEADER_BYTES * 2)
        capacity = max_batch;
    if (lane->max_request > 0 && capacity > lane->max_request - MEDIATE_ROOM_BYTES)
        capacity = lane->max_request - MEDIATE_ROOM_BYTES;
    if (largest > INT32_MAX)
        largest = INT32_MAX;
    if (largest < capacity)
        largest = capacity;
    int rc = builder_init(&lane->builder, capacity, largest);
    if (rc < 0)
        return rc;
    builder_reset(&lane->builder, &lane->topic->producer->builder_options);
    lane->built = true;
    lane->max_batch = max_batch;
    return 0;
}

/* Asks for the limits and keeps what is known where busd does not tell. Fails only when busd is
 * away, which is to be asked again then: an answer that takes too long is not waited for before
 * every batch. */
static int
ask(struct lane *lane, unsigned flags, int64_t deadline_ns, struct mediate_limits *limits)
{
    struct bus_topic *topic = lane->topic;
    int rc = mediate_ask_limits(topic->producer->bus, topic->name, flags, deadline_ns, limits);
    bool away = rc == -BUS_ERR_DAEMON_UNAVAILABLE || rc == -BUS_ERR_NETWORK_EXCEPTION;
    if (limits->max_request > 0)
        lane->max_request = limits->max_request;
    lane->ask_request = away;
    return away ? rc : 0;
}

int
lane_ask_rules(struct lane *lane, unsigned flags, int64_t deadline_ns)
{
    struct mediate_limits limits;
    lane->ask_rules = ask(lane, flags, deadline_ns, &limits) < 0;
    if (lane->ask_rules && lane->built)
        return 0;
    uint32_t max = limits.max_batch;
    if (max == 0)
        max = lane->built ? lane->max_batch : MAX_MESSAGE_DEFAULT;
    return build(lane, max);
}

int
lane_ask_request(struct lane *lane)
{
    struct mediate_limits limits;
    uint32_t before = lane->max_request;
    int rc = ask(lane, 0, clock_mono_ns() + ASK_WAIT_MS * INT64_C(1000000), &limits);
    if (lane->max_request != before)
        lane->ask_rules = true;
    return rc;
}

bool
lane_is_compacted(const struct lane *lane)
{
    const struct shm_control *control = lane->attachment.view.control;
    return atomic_load_explicit(&control->flags, memory_order_relaxed) & SHM_FLAG_COMPACTED;
}

int
lane_refuse_keyless(const struct lane *lane)
{
    return err_set(BUS_ERR_INVALID_RECORD, "topic %s is compacted: every record of it needs a key",
        lane->topic->name);
}

static int
read_rules(struct lane *lane)
{
    const struct shm_control *control = lane->attachment.view.control;
    uint32_t max = atomic_load_explicit(&control->max_message_bytes, memory_order_relaxed);
    lane->needs_key = lane_is_compacted(lane);
    return lane->built && max == lane->max_batch ? 0 : build(lane, max);
}

/* The rules that keep a lane from appending in place may have gone. */
static void
try_direct(struct lane *lane)
{
    const struct settings *settings = &lane->topic->producer->settings;
    int64_t now_ns = producer_coarse_ns();
    if (settings->direct == SETTING_DIRECT_NEVER || lane->unsent > 0 ||
        now_ns < lane->try_direct_ns)
        return;
    lane->try_direct_ns = now_ns + settings->metadata_max_age_ms * 1000000;
    if (lane_open(lane, 0, clock_mono_ns() + ASK_WAIT_MS * INT64_C(1000000)) < 0)
        lane->mode = LANE_MEDIATED;
}

int
lane_look_at_rules(struct lane *lane)
{
    if (lane->mode == LANE_MEDIATED)
        try_direct(lane);
    if (lane->mode == LANE_DIRECT)
        return read_rules(lane);
    if (lane->mode != LANE_MEDIATED || !lane->ask_rules)
        return 0;
    return lane_ask_rules(lane, 0, clock_mono_ns() + ASK_WAIT_MS * INT64_C(1000000));
}

void
lane_renew_rules(struct lane *lane)
{
    lane->ask_rules = true;
    if (lane->mode != LANE_DIRECT)
        return;
    /* The page of a generation that is over tells nothing new. */
    if (atomic_load_explicit(&lane->attachment.view.control->state, memory_order_relaxed) ==
        SHM_STATE_OPEN)
        lane_refresh(lane, producer_coarse_ns());
    else
        (void)lane_renew(lane, clock_mono_ns() + ASK_WAIT_MS * INT64_C(1000000));
}
