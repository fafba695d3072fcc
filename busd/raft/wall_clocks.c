/* SPDX-License-Identifier: Apache-2.0
 * Compares the wall clocks of the brokers, which their heartbeats carry. A clock is kept as its
 * offset from the monotonic clock of this broker, so no sample depends on the local wall clock.
 */
#include "base/math.h"
#include "raft/quorum_internal.h"

#define WALL_MS_MAX (INT64_C(1) << 60) /* so that no difference overflows */

void
wall_clocks_receive(
    const struct quorum *q, struct quorum_peer *peer, const struct peer_heartbeat *in)
{
    peer->has_wall = in->wall_ms != 0 && in->wall_ms > -WALL_MS_MAX && in->wall_ms < WALL_MS_MAX;
    /* The peer read its clock after we sent the heartbeat that it echoes, and before now. */
    if (peer->has_wall)
        peer->wall = (struct wall_offset){in->wall_ms - q->real_ms, in->wall_ms - in->echo_ms};
}

/** Returns false if the clock of a node is not known. */
static bool
find_offset(const struct quorum *q, int32_t node, struct wall_offset *offset)
{
    const struct quorum_peer *peer = quorum_find_peer(q, node);
    if (node == q->options.node)
        *offset = (struct wall_offset){q->view.wall_offset_ms, q->view.wall_offset_ms};
    else if (peer && peer->has_wall && heartbeat_is_present(q, node))
        *offset = peer->wall;
    else
        return false;
    return true;
}

static void
insert_sorted(int64_t *values, size_t count, int64_t value)
{
    for (; count > 0 && values[count - 1] > value; count--)
        values[count] = values[count - 1];
    values[count] = value;
}

void
wall_clocks_get_status(const struct quorum *q, struct quorum_status *status)
{
    int64_t mins[QUORUM_NODES_MAX], maxes[QUORUM_NODES_MAX];
    size_t count = 0, with_roles = 0;
    bool has_own_role = true;
    for (size_t i = 0; i < status->member_count; i++) {
        struct quorum_member *member = &status->members[i];
        member->has_wall = find_offset(q, member->node, &member->wall);
        with_roles += !member->lacks_roles;
        if (member->node == q->options.node)
            has_own_role = !member->lacks_roles;

        if (!member->has_wall || member->lacks_roles)
            continue;
        insert_sorted(mins, count, member->wall.min_ms);
        insert_sorted(maxes, count++, member->wall.max_ms);
    }

    bool is_single = with_roles <= 1 && !q->view.is_partial;
    if (is_single && has_own_role) {
        status->wall_source = WALL_SINGLE;
        return;
    }

    /* One clock may be wrong, so it suffices only if the cluster has no other. */
    if (count < (is_single ? 1u : 2u)) {
        status->wall_source = WALL_UNKNOWN;
        return;
    }

    /* With an even count, take the whole range between the two middle clocks. */
    status->wall_source = WALL_MEDIAN;
    status->wall = (struct wall_offset){mins[(count - 1) / 2], maxes[count / 2]};
}

int64_t
wall_offset_distance_ms(struct wall_offset a, struct wall_offset b)
{
    /* At most one term is not zero, and both are zero if the ranges overlap. */
    return max_i64(a.min_ms - b.max_ms, 0) + min_i64(a.max_ms - b.min_ms, 0);
}
