/* SPDX-License-Identifier: Apache-2.0
 * The health check of the brokers' wall clocks.
 */
#include "api/status/health_survey.h"
#include "raft/quorum.h"
#include "runtime/clock_source.h"

#include <inttypes.h>
#include <stdlib.h>

/**
 * Returns true if more of the other clocks disagree with that of a member than agree. Sets
 * `*ahead_ms` to its distance from the nearest one that disagrees.
 */
static bool
is_outvoted(
    const struct quorum_status *quorum, const struct quorum_member *member, int64_t *ahead_ms)
{
    int agree = 0, disagree = 0;
    for (size_t i = 0; member->has_wall && i < quorum->member_count; i++) {
        const struct quorum_member *other = &quorum->members[i];
        if (other == member || !other->has_wall || other->lacks_roles)
            continue;
        int64_t distance_ms = wall_offset_distance_ms(member->wall, other->wall);
        if (llabs(distance_ms) <= WALL_CLOCK_TOLERANCE_MS)
            agree++;
        else if (disagree++ == 0 || llabs(distance_ms) < llabs(*ahead_ms))
            *ahead_ms = distance_ms;
    }
    return disagree > agree;
}

void
health_check_clocks(struct survey *s)
{
    struct subjects wrong = {0};
    for (size_t i = 0; i < s->quorum->member_count; i++) {
        const struct quorum_member *member = &s->quorum->members[i];
        const struct node_info *node = survey_find_node(s, member->node);
        int64_t ahead_ms = 0;
        if (!node || !is_outvoted(s->quorum, member, &ahead_ms))
            continue;

        int64_t minutes = (llabs(ahead_ms) + 30000) / 60000;
        bool in_days = minutes >= 2 * 24 * 60;
        subjects_add(&wrong, "%d (%s) is %" PRId64 " %s %s", node->id, node->addresses.host,
            in_days ? (minutes + 12 * 60) / (24 * 60) : minutes, in_days ? "days" : "min",
            ahead_ms > 0 ? "ahead" : "behind");
    }

    survey_add_subjects(
        s, &wrong, "brokers whose clock differs from the others", health_warning(CHECK_CLOCK_SKEW));
}
