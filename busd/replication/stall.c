/* SPDX-License-Identifier: Apache-2.0
 * Detects a partition that cannot commit. Only the progress of its watermarks is watched, so this
 * also finds the failures whose cause has no check of its own.
 */
#include "replication/stall.h"

#include "base/math.h"
#include "replication/component.h"
#include "replication/replica.h"
#include "replication/replica_state.h"

/** Returns true if clients wait for this broker as the leader. Sets `offset` as in struct stall. */
static bool
is_awaited(const struct replica *replica, int64_t *offset)
{
    const struct partition_info *p = replica_partition(replica);
    const struct isr_state *isr = &replica->isr;
    struct log_bounds bounds;
    *offset = -1;

    /* An ISR that is too small needs no report from here: every broker sees it in the metadata. */
    if (p->leader != replica->owner->image->local_node || p->replica_count == 1 ||
        !image_has_min_isr(replica->topic, p))
        return false;

    /* The metadata directs the clients to this broker, but it accepts no writes. */
    if (!replica->log || replica_check_append(replica->log, false) < 0 ||
        log_bounds(replica->log->log, &bounds) < 0)
        return true;

    bool awaits_flush = log_cache_flushes_on_ack(replica->log) &&
                        isr->committed_offset < max_i64(bounds.flush_wanted, replica->flush_wanted);
    *offset = awaits_flush ? isr->committed_offset : isr->high_watermark;
    /* Consumers wait for any record, and so does acks=all if the topic does not flush. */
    return awaits_flush || isr->high_watermark < bounds.end_offset;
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
    struct stall *stall = &replica->stall;
    int64_t offset;

    /* The time starts again only when the watermark rises. A leader that alternates between
     * rejecting writes (offset -1) and waiting makes no progress, so -1 never replaces an
     * offset. */
    if (!is_awaited(replica, &offset))
        *stall = (struct stall){.blocker = -1};
    else if (stall->since_ms == 0 || (stall->offset >= 0 && offset > stall->offset))
        *stall = (struct stall){.offset = offset, .since_ms = now_ms, .blocker = -1};
    else if (offset >= 0)
        stall->offset = offset;

    if (stall->since_ms == 0 || now_ms - stall->since_ms < COMMIT_STALL_MS)
        return;
    /* A follower remains the cause while the leader also rejects writes, as in a handover. The
     * leader itself is to blame if it has rejected writes throughout the stall, or has not taken up
     * its role, since it then waits for no follower. */
    bool has_waited = offset >= 0 || (stall->offset >= 0 && replica->role == REPLICA_LEADING);
    stall->blocker = has_waited ? find_blocker(replica) : replica_partition(replica)->leader;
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
