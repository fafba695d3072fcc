/* SPDX-License-Identifier: Apache-2.0
 * Detects a partition that cannot commit. Only the progress of its watermarks is watched, so this
 * also finds the failures whose cause has no check of its own.
 */
#include "replication/stall.h"

#include "base/math.h"
#include "replication/component.h"
#include "replication/replica.h"
#include "replication/replica_state.h"

static void
track_watermark(struct watermark_wait *wait, bool is_awaited, int64_t offset, int64_t now_ms)
{
    /* The time starts again only when the watermark rises. A leader that alternates between
     * rejecting writes (offset -1) and waiting makes no progress, so -1 never replaces an
     * offset. */
    if (!is_awaited)
        *wait = (struct watermark_wait){0};
    else if (wait->since_ms == 0 || (wait->offset >= 0 && offset > wait->offset))
        *wait = (struct watermark_wait){.offset = offset, .since_ms = now_ms};
    else if (offset >= 0)
        wait->offset = offset;
}

static bool
has_stalled(const struct watermark_wait *wait, int64_t now_ms)
{
    return wait->since_ms != 0 && now_ms - wait->since_ms >= COMMIT_STALL_MS;
}

const struct watermark_wait *
stall_track(struct stall *stall, const struct leader_progress *progress, int64_t now_ms)
{
    /* Each watermark has its own time. A follower that gets no more records can still flush those
     * that it has, which raises the committed offset, but does not help the later records. */
    if (progress->accepts_writes) {
        track_watermark(&stall->replication, progress->high_watermark < progress->end_offset,
            progress->high_watermark, now_ms);
        track_watermark(&stall->flush, progress->committed_offset < progress->flush_wanted,
            progress->committed_offset, now_ms);
    } else {
        track_watermark(&stall->replication, true, -1, now_ms);
        track_watermark(&stall->flush, true, -1, now_ms);
    }

    if (has_stalled(&stall->replication, now_ms))
        return &stall->replication;
    return has_stalled(&stall->flush, now_ms) ? &stall->flush : NULL;
}

/** Reads the progress of a replica to which the metadata directs the clients. */
static struct leader_progress
read_progress(const struct replica *replica)
{
    struct log_bounds bounds;
    if (!replica->log || replica_check_append(replica->log, false) < 0 ||
        log_bounds(replica->log->log, &bounds) < 0)
        return (struct leader_progress){.accepts_writes = false};

    int64_t flush_wanted = max_i64(bounds.flush_wanted, replica->flush_wanted);
    return (struct leader_progress){.accepts_writes = true,
        .high_watermark = replica->isr.high_watermark,
        .end_offset = bounds.end_offset,
        .committed_offset = replica->isr.committed_offset,
        .flush_wanted = log_cache_flushes_on_ack(replica->log) ? flush_wanted : 0};
}

/**
 * Returns the one follower that has lagged for much of the stall. If there are several, the cause
 * is more likely with the leader, and if there is none, it must be, so the leader is returned.
 */
static int32_t
find_blocker(const struct replica *replica)
{
    const struct partition_info *p = replica_partition(replica);
    int32_t node = -1;
    int count = 0;
    for (int i = 0; i < replica->isr.follower_count; i++) {
        const struct follower_state *follower = &replica->isr.followers[i];
        if (isr_is_electable(&replica->isr, p, follower->node) &&
            replica->owner->clock.running_ms - follower->caught_up_ms > COMMIT_STALL_MS / 2) {
            node = follower->node;
            count++;
        }
    }
    return count == 1 ? node : p->leader;
}

void
stall_update(struct replica *replica, int64_t now_ms)
{
    const struct partition_info *p = replica_partition(replica);
    struct stall *stall = &replica->stall;

    /* An ISR that is too small needs no report from here: every broker sees it in the metadata. */
    if (p->leader != replica->owner->image->local_node || p->replica_count == 1 ||
        !image_has_min_isr(replica->topic, p)) {
        *stall = (struct stall){.blocker = -1};
        return;
    }

    struct leader_progress progress = read_progress(replica);
    const struct watermark_wait *wait = stall_track(stall, &progress, now_ms);
    if (!wait) {
        stall->blocker = -1;
        return;
    }

    /* A follower remains the cause while the leader also rejects writes, as in a handover. The
     * leader itself is to blame if it has rejected writes throughout the stall, or has not taken up
     * its role, since it then waits for no follower. */
    bool has_waited =
        progress.accepts_writes || (wait->offset >= 0 && replica->role == REPLICA_LEADING);
    stall->blocker = has_waited ? find_blocker(replica) : p->leader;
}

int32_t
stall_find_blocker(const struct replication *r, const struct uuid *topic_id, int32_t partition)
{
    const struct replica *replica = replication_find(r, topic_id, partition);
    if (!replica)
        return -1;
    return replica->fetcher.state == FETCH_ACCEPTED ? replica->fetcher.blocker
                                                    : replica->stall.blocker;
}
