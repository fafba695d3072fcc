/* SPDX-License-Identifier: Apache-2.0
 * The coordinator's role in a replicated partition of __consumer_offsets.
 *
 * Every replica applies committed records only, so a clean election never takes anything back from
 * the cache. A leader serves its names once its whole log is committed and applied. It gives them
 * up when its epoch or its lease ends, since another broker may then serve them.
 */
#include "coordinator/state_log/failover.h"

#include "base/err.h"
#include "base/trace.h"
#include "coordinator/state_log/log_writer.h"
#include "coordinator/state_log/object_internal.h"
#include "coordinator/state_log/replay.h"
#include "coordinator/state_log/state_log_internal.h"
#include "partition/log_cache.h"
#include "replication/replica.h"
#include "runtime/clock_source.h"
#include "storage/log/log.h"

#include <inttypes.h>

enum {
    FOLLOW_INTERVAL_MS = 1000,  /* between replays on a follower, and checks of a leader's lease */
    TAKEOVER_INTERVAL_MS = 100, /* between attempts of a new leader, unless the log wakes it */
};

static int
not_coordinator(const struct state_log_partition *partition)
{
    return err_set(BUS_ERR_NOT_COORDINATOR,
        "this broker does not lead " OFFSETS_TOPIC "-%" PRId32 ": find the coordinator again",
        partition->index);
}

/** Returns true if another broker may be the leader soon or already, whatever the image says. */
static bool
may_be_replaced(const struct state_log_partition *partition)
{
    const struct state_log *log = partition->state_log;
    int64_t now_ms = clock_source_mono_ms(log->options.clock);
    /* A broker that has just started has no lease yet, which is no sign of a replacement. */
    bool is_starting =
        now_ms - log->opened_ms < state_log_setting(log, BROKER_BROKER_SESSION_TIMEOUT_MS);
    return (partition->handle && replica_is_handing_over(partition->handle)) ||
           (now_ms >= controller_lease_ms(log->options.controller) && !is_starting);
}

int
state_log_check_leader(const struct state_log_partition *partition)
{
    const struct metadata_image *image = &partition->state_log->options.controller->image;
    const struct partition_info *info = state_log_partition_info(partition);
    if (!info || info->leader != image->local_node)
        return not_coordinator(partition);
    if (info->replica_count == 1)
        return 0;

    /* The image alone is not enough for a replicated partition. The replica must be able to append,
     * and a state that was loaded in an earlier epoch may lack another leader's changes. */
    bool may_lead = partition->handle && partition->handle->replica &&
                    replica_check_append(partition->handle, false) == 0;
    if (may_lead && (!partition->ready || partition->epoch == image_leader_epoch(image, info)))
        return 0;

    /* If this broker is only taking over, a search for the coordinator would lead here again. */
    if (may_be_replaced(partition))
        return not_coordinator(partition);
    return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
        "this broker is still taking over " OFFSETS_TOPIC "-%" PRId32 ": retry", partition->index);
}

void
state_log_resign(struct state_log_partition *partition)
{
    struct state_log *log = partition->state_log;
    state_log_partition_unload(partition);
    log->cache->on_names_moved(log->cache_context);
    state_log_partition_fail_jobs(partition, not_coordinator(partition));
}

/** Returns true once the replication layer has opened the log. */
static bool
find_log(struct state_log_partition *partition)
{
    struct state_log *log = partition->state_log;
    if (!partition->handle) {
        partition->handle = log_cache_find(log->options.cache, log->topic_id.b, partition->index);
        if (!partition->handle)
            return false;
        log_cache_pin(partition->handle);
        partition->log = partition->handle->log;
    }
    return partition->handle->replica != NULL;
}

static int
replay_committed(struct state_log_partition *partition, int64_t end_offset)
{
    int rc = partition->load_error = state_log_partition_replay(partition, end_offset);
    if (rc < 0)
        trace(TRACE_ERROR, OFFSETS_TOPIC "-%" PRId32 " cannot be read: %s", partition->index,
            err_text());
    return rc;
}

/** Makes the partition ready if its log is committed to the end. Returns when to run again. */
static int64_t
take_over(struct state_log_partition *partition, int32_t epoch)
{
    struct state_log *log = partition->state_log;
    struct log_bounds bounds;
    wait_list_add(&partition->handle->commit_waiters, &partition->load_waiter, &log->task);
    if (state_log_check_leader(partition) < 0 || log_bounds(partition->log, &bounds) < 0)
        return TAKEOVER_INTERVAL_MS;

    /* The previous leader may have acknowledged any record of this log, but only committed records
     * may be applied. So wait until all are committed. */
    if (replica_committed_offset(partition->handle) < bounds.end_offset &&
        replica_check_commit(partition->handle, epoch, bounds.end_offset) != 0)
        return TAKEOVER_INTERVAL_MS;

    int rc = replay_committed(partition, bounds.end_offset);
    if (rc == 0 && (rc = partition->load_error = state_log_partition_load(partition, epoch)) < 0)
        trace(TRACE_ERROR, OFFSETS_TOPIC "-%" PRId32 " cannot be loaded: %s", partition->index,
            err_text());
    if (rc == 0) {
        log->cache->on_ready(log->cache_context);
        log->cache->on_names_moved(log->cache_context);
    }
    return rc == STATE_LOG_AWAITS_REPAIR ? TAKEOVER_INTERVAL_MS : FOLLOW_INTERVAL_MS;
}

void
state_log_follow_assignment(struct state_log_partition *partition)
{
    const struct metadata_image *image = &partition->state_log->options.controller->image;
    const struct partition_info *info = state_log_partition_info(partition);
    bool is_here = !info || image_has_local_replica(image, info);
    /* An epoch of 0 or more means that the partition was replicated when it was loaded. */
    if (partition->ready &&
        (!is_here || (info && info->replica_count == 1 && partition->epoch >= 0))) {
        state_log_resign(partition);
        partition->retry_ms = -1;
    }
    if (is_here)
        return;

    /* The replica has moved. If it ever returns, it is replayed from the start. */
    if (partition->applied >= 0)
        state_log_partition_discard(partition);
    state_log_partition_close_log(partition);
    partition->applied = partition->round_applied = partition->retry_ms = -1;
    partition->failed = false;
}

void
state_log_follow_role(struct state_log_partition *partition)
{
    const struct state_log_options *options = &partition->state_log->options;
    const struct metadata_image *image = &options->controller->image;
    const struct partition_info *info = state_log_partition_info(partition);
    int64_t now_ms = clock_source_mono_ms(options->clock);

    /* Resign when the leadership has ended. A partition that was unloaded after an error may still
     * have jobs, which must fail before the next replay. */
    if (partition->ready ? state_log_check_leader(partition) < 0
                         : partition->pending || partition->jobs)
        state_log_resign(partition);

    /* A leader tries to take over. A follower replays periodically, to keep a takeover short. */
    bool has_log = find_log(partition);
    if (info->leader == image->local_node && !partition->ready) {
        partition->retry_ms =
            now_ms + (has_log ? take_over(partition, image_leader_epoch(image, info))
                              : TAKEOVER_INTERVAL_MS);
    } else if (now_ms >= partition->retry_ms) {
        if (has_log && !partition->ready)
            replay_committed(partition, replica_committed_offset(partition->handle));
        partition->retry_ms = now_ms + FOLLOW_INTERVAL_MS;
    }
}
