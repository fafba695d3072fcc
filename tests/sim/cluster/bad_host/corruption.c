/* SPDX-License-Identifier: Apache-2.0
 * The faults that corrupt batches while busd runs, and that recovery does not see.
 */
#include "sim/cluster/bad_host/corruption.h"

#include "base/check.h"
#include "base/math.h"
#include "coordinator/offsets/offsets.h"
#include "partition/producer_tracker_internal.h"
#include "record/batch_header.h"
#include "replication/replica.h"
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/bad_host/promise.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/machine/disk.h"
#include "sim/cluster/operator/proposal.h"
#include "sim/cluster/operator/topics.h"
#include "storage/log/checkpoint.h"
#include "storage/log/log_internal.h"

#include <inttypes.h>

enum { REPAIR_MS_MAX = 15000, PROPOSAL_INTERVAL_MS = 500, SCRUB_INTERVAL_MS = 4000 };

static int topic;             /* that is corrupted */
static bool destroys_markers; /* so that only another replica can restore them */

static const struct topic_image *
topic_image(void)
{
    return image_find_topic(
        sim_metadata(), topic == TOPIC_OFFSETS ? OFFSETS_TOPIC : sim_topic_name(topic));
}

/* ---- flipping bits --------------------------------------------------------------------------- */

/** Returns the log of a running broker, or NULL. Call sim_broker_leave() afterwards. */
static struct cached_log *
enter_log(int32_t node)
{
    struct broker *broker = sim_broker_enter(node);
    struct cached_log *log = broker ? log_cache_find(&broker->cache, topic_image()->id.b, 0) : NULL;
    return log && log->log ? log : NULL;
}

/** Returns the offset below which a replica's records are committed, and not read by recovery. */
static int64_t
stable_offset(int32_t node)
{
    struct cached_log *log = enter_log(node);
    int64_t offset =
        log ? min_i64(replica_committed_offset(log), log_get_checkpoint(log->log).durable_offset)
            : 0;
    sim_broker_leave();
    return offset;
}

/** Avoids the fields in which only a scrub finds corruption, if at all; see CAVEATS in busd(8). */
static int64_t
choose_byte(size_t bytes, bool may_have_gaps)
{
    int64_t at = random_between(0, random_chance(50) ? BATCH_HEADER_BYTES - 1 : (int64_t)bytes - 1);
    bool is_epoch = at >= BATCH_AT_LEADER_EPOCH && at < BATCH_AT_MAGIC;
    return is_epoch || (may_have_gaps && at < BATCH_AT_LENGTH) ? BATCH_AT_CRC : at;
}

void
sim_corrupt_batch(struct log *log, int topic_index, int64_t offset)
{
    struct log_read_options options = {
        .offset = offset, .max_bytes = 1, .isolation = LOG_READ_END, .at_least_one = true};
    struct log_slice slice;
    int32_t node = sim_host_current()->node;

    if (log_read(log, &options, &slice) == 0 && slice.bytes > 0) {
        /* In a compacted log, a corrupt neighbor looks like a gap. */
        bool may_be_at_gap =
            offset <= log->rewritten_offset || sim_history_needs_repair(topic_index, node);
        int64_t at = choose_byte(slice.bytes, log_has_gaps(log) && may_be_at_gap);
        SIM_TRACE("%s: node %d flips a bit in byte %" PRId64 " of the batch at offset %" PRId64,
            log->name, node, at, offset);
        sim_disk_flip_bit(slice.fd, slice.position + at, (int)random_below(8));

        /* busd corrects a marker that has only one wrong byte. */
        if (at != BATCH_AT_CRC && random_chance(50))
            sim_disk_flip_bit(slice.fd, slice.position + BATCH_AT_CRC, 0);
        for (int i = 1; destroys_markers && i < 4; i++)
            sim_disk_flip_bit(slice.fd, slice.position + BATCH_AT_CRC + i, 0);
        sim_history_add_corruption(topic_index, node);
    }
    log_slice_release(&slice);

    for (size_t i = 0; i < log->count; i++) /* busd trusts a batch for a second after a check */
        log->segments[i]->verified = (struct range_set){0};
}

static void
flip_bit(int32_t node, int64_t offset)
{
    sim_corrupt_batch(enter_log(node)->log, topic, offset);
    sim_broker_leave();
}

/** Flips bits in one to three batches. Returns false if the replica has none that is stable. */
static bool
flip_bits(int32_t node)
{
    int64_t end_offset = stable_offset(node);
    for (int64_t i = random_between(1, 3); end_offset > 0 && i > 0; i--)
        flip_bit(node, random_between(0, end_offset - 1));
    return end_offset > 0;
}

/**
 * Flips a bit in one batch below `end_offset` on all replicas but `intact`. Returns the offset of
 * the batch, or -1.
 */
static int64_t
flip_everywhere(int32_t intact, int64_t end_offset)
{
    const struct partition_info *p = topic_image()->partitions;
    for (int32_t i = 0; i < p->replica_count; i++)
        if (p->replicas[i] != intact)
            end_offset = min_i64(end_offset, stable_offset(p->replicas[i]));

    int64_t offset = end_offset > 0 ? random_between(0, end_offset - 1) : -1;
    for (int32_t i = 0; offset >= 0 && i < p->replica_count; i++)
        if (p->replicas[i] != intact)
            flip_bit(p->replicas[i], offset);
    return offset;
}

/* ---- the operator ---------------------------------------------------------------------------- */

/** Returns the broker through which to propose now, or 0. */
static int32_t
choose_proposer(void)
{
    static int64_t next_ms;
    int32_t via = random_node();
    if (sim_now() < next_ms || !sim_broker_is_serving(via))
        return 0;
    next_ms = sim_now() + PROPOSAL_INTERVAL_MS;
    return via;
}

/** Adds a replica, or removes one other than `kept`. Returns true once there are `count`. */
static bool
resize(int32_t count, int32_t kept)
{
    const struct partition_info *p = topic_image()->partitions;
    if (p->target.count > 0 || p->replica_count == count)
        return p->target.count == 0;

    int32_t via = choose_proposer();
    if (via != 0)
        sim_topics_resize(via, topic_image(), count, kept);
    return false;
}

/* ---- the faults ------------------------------------------------------------------------------ */

static enum { BEFORE_FLIP, AFTER_FLIP, DONE } stage;
static int64_t flipped_ms;

static void
choose_topic(int32_t node)
{
    (void)node;
    topic = bad_host_topic();
}

static void
choose_any_topic(int32_t node)
{
    const struct partition_info *p = sim_partition(OFFSETS_TOPIC);
    bool has_offsets = nodes_contain(p->replicas, p->replica_count, node);
    topic = has_offsets && random_chance(30) ? TOPIC_OFFSETS : bad_host_topic();
}

static void
end_flipping(void)
{
    stage = AFTER_FLIP;
    flipped_ms = sim_now();
}

/* Returns true if the time for the repair has passed, since both the flip and any restart. */
static bool
is_overdue(void)
{
    return stage != BEFORE_FLIP && sim_now() - flipped_ms > REPAIR_MS_MAX &&
           promise_elapsed_ms() > REPAIR_MS_MAX;
}

/** A consumer or the scrubber finds the corruption. */
static void
step_scrub(int32_t node)
{
    bool is_set = settings_is_set(&sim_metadata()->cluster_settings, BROKER_LOG_SCRUB_INTERVAL_MS);
    int32_t via = is_set ? 0 : choose_proposer();
    if (via != 0)
        sim_propose_setting(via, "log.scrub.interval.ms", SCRUB_INTERVAL_MS);

    if (stage == BEFORE_FLIP && flip_bits(node)) {
        end_flipping();
        if (topic < TOPICS)
            sim_consumer_rewind(topic);
    }

    SIM_MUST(!is_overdue() || sim_history_is_repaired(topic), "a replica is not repaired in time");
}

static void
add_replica(int32_t node)
{
    if (stage == AFTER_FLIP && resize(3, node))
        stage = DONE;
    SIM_MUST(stage == DONE || !is_overdue(), "a new replica is not built in time");
}

/** Only a new replica reads the corrupt batches. */
static void
step_move(int32_t node)
{
    if (stage == BEFORE_FLIP && resize(2, node) && flip_bits(node))
        end_flipping();
    add_replica(node);
}

/** The new replica gets a placeholder, and the two others must then be copied again. */
static void
step_lost_batch(int32_t node)
{
    int64_t offset = stage == BEFORE_FLIP && resize(2, node) ? flip_everywhere(-1, INT64_MAX) : -1;
    if (offset >= 0) {
        sim_history_excuse(topic, offset);
        end_flipping();
        sim_consumer_rewind(topic);
    }
    add_replica(node);
}

static int64_t last_copy_offset, last_copy_end;

/** The host may lack the records that the others commit from now on. */
static void
begin_last_copy(int32_t node)
{
    (void)node;
    last_copy_end = sim_history_committed_end(topic);
}

/** Returns true if the leader's producer state ends at a batch that awaits its repair. */
static bool
producer_state_awaits_repair(void)
{
    int32_t leader = topic_image()->partitions->leader;
    if (leader < 0)
        return false;

    const struct cached_log *log = enter_log(leader);
    const struct producer_tracker *tracker = NULL;
    uint8_t key[TRACKER_KEY_BYTES];
    if (log) {
        tracker_key(log->log, key);
        pthread_mutex_lock(&sim_broker(leader)->trackers->lock);
        tracker = trackers_find(sim_broker(leader)->trackers, key);
        pthread_mutex_unlock(&sim_broker(leader)->trackers->lock);
    }

    bool awaits = tracker && tracker->next_offset == last_copy_offset;
    sim_broker_leave();
    return awaits;
}

/**
 * The bad host is down, and has the only intact copy of a batch. Its readers must wait. One of them
 * is a leader whose last producer snapshot precedes the batch, so its idempotent producers wait
 * too.
 */
static void
step_last_copy(int32_t node)
{
    sim_broker_crash(node, CRASH_KILL, WHOLE_FAULT_MS);

    destroys_markers = true;
    if (stage == BEFORE_FLIP && (last_copy_offset = flip_everywhere(node, last_copy_end)) >= 0) {
        end_flipping();
        sim_consumer_rewind(topic);
    }

    if (stage == AFTER_FLIP && producer_state_awaits_repair())
        promise_excuse_producer(topic);
    if (stage == AFTER_FLIP && cluster.size > 3)
        (void)resize(4, node);
}

static int64_t first_offset;
static int32_t first_starts;

static int32_t
count_starts(void)
{
    int32_t starts = 0;
    for (int32_t node = 1; node <= cluster.size; node++)
        starts += sim_broker(node) ? sim_broker_starts(node) : 0;
    return starts;
}

static void
begin_invalid_batch(int32_t node)
{
    (void)node;
    first_offset = sim_history_end_offset(topic);
    first_starts = count_starts();
    sim_direct_writer_corrupt_next(topic);
}

/** Without a restart, not even a record with acks=1 may be lost. */
static void
end_invalid_batch(int32_t node)
{
    (void)node;
    SIM_MUST(first_offset < 0 || count_starts() != first_starts ||
                 !sim_history_has_replaced(topic, first_offset),
        "a corrupt batch has cost other records");
}

HOST_FAULT(bit_flip, .name = "bit-flip", .prepare = choose_any_topic, .step = step_scrub)
HOST_FAULT(bit_flip_move, .name = "bit-flip-move", .prepare = choose_topic, .step = step_move,
    .strikes_leader = true)
HOST_FAULT(lost_batch, .name = "lost-batch", .prepare = choose_topic, .step = step_lost_batch)
HOST_FAULT(last_copy, .name = "last-copy", .prepare = choose_topic, .begin = begin_last_copy,
    .step = step_last_copy, .health_words = "waiting for")
HOST_FAULT(invalid_batch, .name = "invalid-batch", .prepare = choose_topic,
    .begin = begin_invalid_batch, .end = end_invalid_batch, .strikes_leader = true)
