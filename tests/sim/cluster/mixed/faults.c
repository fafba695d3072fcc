/* SPDX-License-Identifier: Apache-2.0
 * Wraps log_append(), to corrupt a batch before any follower has it.
 */
#include "sim/cluster/mixed/faults.h"

#include "base/bytes.h"
#include "coordinator/offsets/offsets.h"
#include "record/batch_header.h"
#include "shm/append.h"
#include "sim/cluster/bad_host/corruption.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/machine/disk.h"
#include "sim/cluster/machine/network.h"
#include "sim/cluster/operator/proposal.h"
#include "sim/cluster/operator/topics.h"
#include "sim/cluster/transaction/calls.h"
#include "storage/log/log.h"

#include <inttypes.h>

__typeof__(log_append) __real_log_append, __wrap_log_append;

enum {
    STEPS_PER_OLD_FLIP = 200,
    STEPS_PER_SCRUB = 40,
    STEPS_PER_SLOWDOWN = 600,
    STEPS_PER_MOVE = 70,
    STEPS_PER_HANDOVER = 40,
    STEPS_PER_BURST = 200,
    BURST_STEPS = 40,
    POWER_LOSS_STEPS_MAX = 30,
    MOVE_BYTES_PER_SECOND = 8000,
    STOP_MS_MAX = 8000,
    SLOW_MS_MAX = 3000,
};

static int32_t corrupting_node, slow_node;                        /* 0 in the other models */
static uint32_t marker_permille, state_permille, record_permille; /* of the appends */
static int64_t burst_end_step, power_loss_step;

static const struct topic_image *
find_topic(int topic)
{
    return image_find_topic(
        sim_metadata(), topic == TOPIC_OFFSETS ? OFFSETS_TOPIC : sim_topic_name(topic));
}

static int
random_topic(void)
{
    return (int)random_between(0, TOPIC_OFFSETS);
}

/* ---- corruption ------------------------------------------------------------------------------ */

/** Returns the open log of a topic on the corrupting host, or NULL. */
static struct log *
find_log(int topic)
{
    struct broker *broker = sim_broker(corrupting_node);
    struct cached_log *log =
        broker ? log_cache_find(&broker->cache, find_topic(topic)->id.b, 0) : NULL;
    return log ? log->log : NULL;
}

static uint32_t
flip_permille(int topic, const uint8_t *batch)
{
    if (topic == TOPIC_OFFSETS)
        return state_permille;
    return bytes_get_i16(batch + BATCH_AT_ATTRIBUTES) & BATCH_ATTR_CONTROL ? marker_permille
                                                                           : record_permille;
}

/** Returns true if the leader acknowledges records of which it has the only copy. */
static bool
commits_alone(const struct topic_image *topic)
{
    return topic->partitions->isr_count == 1 && image_has_min_isr(topic, topic->partitions);
}

int
__wrap_log_append(struct log *log, const struct append_batch *batch, int64_t timeout_ms,
    struct append_result *result)
{
    int rc = __real_log_append(log, batch, timeout_ms, result);
    const struct sim_host *host = sim_host_current();
    if (rc != LOG_APPENDED || !host || host->node != corrupting_node || host->is_dying ||
        cluster.is_calm)
        return rc;

    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++) {
        if (find_log(topic) != log || random_below(1000) >= flip_permille(topic, batch->bytes))
            continue;
        /* Nothing could restore that state, and this model excuses no loss of it. */
        if (topic == TOPIC_OFFSETS && commits_alone(find_topic(topic)))
            continue;

        SIM_TRACE("fault: node %d corrupts a batch as it appends it", host->node);
        sim_corrupt_batch(log, topic, result->base_offset);
        /* The host then forgets what only its memory knows about the batch. */
        if (random_chance(15))
            power_loss_step = cluster.sim->step + random_between(1, POWER_LOSS_STEPS_MAX);

        /* A deposed leader appends at offsets where its successor has committed other records. */
        for (int64_t i = 0; i < batch->offset_count; i++)
            if (!sim_history_is_committed(topic, result->base_offset + i))
                sim_history_excuse(topic, result->base_offset + i);
    }
    return rc;
}

static bool
stop_at_marker(void *found, const struct batch_header *header)
{
    *(struct batch_header *)found = *header;
    return !(header->attributes & BATCH_ATTR_CONTROL);
}

/** Corrupts a committed batch: the first marker after a random offset, if the topic has any. */
static void
corrupt_old_batch(int topic)
{
    struct log *log = find_log(topic);
    struct log_bounds bounds;
    struct log_slice slice;
    struct batch_header found = {.base_offset = -1};
    if (!log || log_bounds(log, &bounds) < 0 || bounds.start_offset >= bounds.visible_offset)
        return;

    const struct log_read_options options = {
        .offset = random_between(bounds.start_offset, bounds.visible_offset - 1),
        .max_bytes = topic == TOPIC_OFFSETS ? 1 : 4096,
        .isolation = LOG_READ_VISIBLE,
        .at_least_one = true,
        .on_batch = stop_at_marker,
        .context = &found};
    (void)log_read(log, &options, &slice);
    log_slice_release(&slice);

    if (found.base_offset >= 0 && sim_history_is_committed(topic, found.base_offset))
        sim_corrupt_batch(log, topic, found.base_offset);
}

/** Only a leader can corrupt the only copy of a batch. */
static void
make_leader(const struct topic_image *topic)
{
    if (topic->partitions->leader > 0 && topic->partitions->target.count == 0)
        txn_calls_hand_over(topic->partitions->leader, topic->name, 0, corrupting_node);
}

/* ---- slowness -------------------------------------------------------------------------------- */

static void
slow_down_host(void)
{
    int64_t until_ms = sim_now() + random_between(1, SLOW_MS_MAX);
    SIM_TRACE("fault: node %d is slow until %" PRId64 " ms", slow_node, until_ms);
    sim_disk_set_fault(sim_host(slow_node), DISK_SLOW, until_ms);
    for (int32_t other = 1; other <= cluster.size; other++)
        sim_network_delay(slow_node, other, until_ms);
}

/** Takes a topic from three replicas to two, or back. Mostly chooses a compacted topic. */
static void
move_replica(int32_t via)
{
    int index = random_topic();
    while ((index == TOPIC_OFFSETS || !sim_is_compacted(index)) && random_chance(90))
        index = random_topic();

    const struct topic_image *topic = find_topic(index);
    int32_t count = topic->partitions->replica_count == 3 ? 2 : 3;
    if (topic->partitions->target.count > 0)
        return;

    SIM_TRACE("fault: %s moves to %d replicas", topic->name, count);
    sim_topics_resize(via, topic, count, random_node());
}

/** Returns the throttle. A copy often almost stops, between some records and their markers. */
static int64_t
choose_move_rate(void)
{
    static int64_t stopped_until_ms;
    for (int topic = 0; topic < TOPICS && !sim_fault_lasts(stopped_until_ms); topic++)
        if (find_topic(topic)->partitions->adding_count > 0 && random_chance(10))
            stopped_until_ms = sim_now() + random_between(STOP_MS_MAX / 2, STOP_MS_MAX);
    return sim_fault_lasts(stopped_until_ms) ? 1 : MOVE_BYTES_PER_SECOND;
}

static void
operate(int32_t via)
{
    int64_t rate = cluster.is_calm ? 0 : choose_move_rate();
    if (settings_int(&sim_metadata()->settings, BROKER_CLUSTER_REBALANCE_BYTES_PER_SECOND) != rate)
        sim_propose_setting(via, "cluster.rebalance.bytes.per.second", rate);
    else if (!cluster.is_calm && random_below(STEPS_PER_MOVE) == 0)
        move_replica(via);
}

/* ---- choosing -------------------------------------------------------------------------------- */

void
mixed_faults_init(void)
{
    corrupting_node = find_topic(random_topic())->partitions->leader;
    slow_node = random_node();
    marker_permille = random_chance(25) ? 0 : 100U << random_below(3);
    state_permille = random_chance(25) ? 0 : 10U << random_below(3);
    record_permille = random_chance(50) ? 0 : 20;
    SIM_TRACE("node %d will flip bits", corrupting_node);
}

void
mixed_faults_step(void)
{
    int32_t via = random_node();
    if (sim_broker_is_serving(via) && controller_is_registered(sim_broker(via)->controller))
        operate(via);

    /* This stands for the scrubber, and resumes the checks of a replica that is repaired. */
    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++)
        if (random_below(STEPS_PER_SCRUB) == 0)
            (void)sim_history_is_repaired(topic);

    if (cluster.is_calm)
        return;

    /* The faults of the model "cluster" strike only during bursts. */
    if (random_below(STEPS_PER_BURST) == 0)
        burst_end_step = cluster.sim->step + BURST_STEPS;
    cluster.spares_brokers = cluster.sim->step >= burst_end_step;

    if (cluster.sim->step == power_loss_step) {
        SIM_TRACE("fault: node %d loses power after a corruption", corrupting_node);
        sim_broker_crash(corrupting_node, CRASH_POWER_LOSS, random_between(1, cluster.session_ms));
    }
    if (random_below(STEPS_PER_HANDOVER) == 0)
        make_leader(find_topic(random_topic()));
    if (random_below(STEPS_PER_SLOWDOWN) == 0)
        slow_down_host();
    if (random_below(STEPS_PER_OLD_FLIP) == 0) {
        sim_broker_enter(corrupting_node);
        corrupt_old_batch(random_topic());
        sim_broker_leave();
    }
}
