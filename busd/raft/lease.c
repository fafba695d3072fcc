/* SPDX-License-Identifier: Apache-2.0
 * The lease, during which no controller replaces this broker for silence. It lasts for one session
 * timeout, and starts no later than both of these:
 *
 * - when the controller last heard the broker, so that it ends before that controller fences it;
 * - when a majority of the voters last heard the controller. A successor waits until a majority has
 *   heard no other leader for a session timeout, so it ends before that one fences it either.
 *
 * The broker must have applied its last fence. Other changes may be two session timeouts old:
 * applying them takes several flushes, and on slow disks no lease would be left.
 *
 * See docs/design/cluster.md.
 */
#include "base/math.h"
#include "raft/quorum_internal.h"

/* ---- granting -------------------------------------------------------------------------------- */

/** Returns true if this broker has recently been or heard a leader other than `node`. */
static bool
had_other_leader(const struct quorum *q, int32_t node)
{
    for (const struct quorum_peer *peer = q->peers; peer < q->peers + q->peer_count; peer++)
        if (peer->node != node && q->real_ms - peer->led_real_ms < q->view.session_timeout_ms)
            return true;
    return false;
}

void
lease_fill_heartbeat(
    const struct quorum *q, const struct quorum_peer *peer, struct peer_heartbeat *out)
{
    out->had_other_leader = had_other_leader(q, peer->node);
    /* The start is a time on the peer's clock: when it sent the last heartbeat that has counted. */
    out->lease_start_ms = peer->heard_sent_ms;
    if (out->role == ROLE_CONTROLLER) {
        /* If a majority last heard this controller before that heartbeat arrived, move the start
         * back by the difference. */
        int64_t heard_real_ms = peer->heard_ms + q->paused_ms;
        int64_t contact_ms = heartbeat_majority_contact_ms(q, peer->node);
        out->lease_start_ms -= max_i64(0, heard_real_ms - contact_ms);

        /* Name the entry that the peer must have applied. A fence by an earlier controller lies
         * before the start of this term. */
        out->lease_index =
            peer->fence_term == out->term ? peer->fence_index : q->raft.term_start_index;
    }

    if (out->lease_start_ms <= 0)
        out->lease_start_ms = -1;
}

/* Returns true if a member is in this term, and has heard no other leader for a session timeout. */
static bool
knows_only_this_leader(const struct quorum *q, const struct raft_member *member)
{
    if (member->node == q->options.node)
        return !had_other_leader(q, member->node);
    if (!heartbeat_is_member_present(q, member))
        return false;
    const struct peer_heartbeat *last = &quorum_find_peer(q, member->node)->last;
    return last->term == q->raft.log.state.term && !last->had_other_leader;
}

bool
lease_may_be_inherited(const struct quorum *q)
{
    const struct membership *membership = &q->raft.membership;
    size_t count = 0;
    for (size_t i = 0; i < membership->count; i++)
        count +=
            membership->members[i].is_voter && knows_only_this_leader(q, &membership->members[i]);
    return count <= membership_count_voters(membership) / 2;
}

/* ---- holding --------------------------------------------------------------------------------- */

/**
 * An offer that is waiting is not replaced by one with a later index. Under load, the applied index
 * might never reach the newest offer, and the lease would not be renewed.
 */
void
lease_offer(const struct quorum *q, struct lease_time *time, int64_t offered_ms, int64_t index)
{
    if (index <= q->view.applied_index) {
        time->ms = max_i64(time->ms, offered_ms);
    } else if (time->offer_index == 0 || index == time->offer_index) {
        time->offered_ms = offered_ms;
        time->offer_index = index;
    }
}

static void
accept_offer(const struct quorum *q, struct lease_time *time)
{
    if (time->offer_index > 0 && time->offer_index <= q->view.applied_index)
        *time = (struct lease_time){.ms = max_i64(time->ms, time->offered_ms)};
}

void
lease_on_view(struct quorum *q)
{
    accept_offer(q, &q->lease_start);
    accept_offer(q, &q->answered);
}

int64_t
lease_end_ms(const struct quorum *q)
{
    int64_t timeout_ms = q->view.session_timeout_ms;
    if (q->lease_start.ms == 0 || q->answered.ms == 0)
        return 0;
    return min_i64(q->lease_start.ms + timeout_ms, q->answered.ms + 2 * timeout_ms);
}
