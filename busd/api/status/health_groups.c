/* SPDX-License-Identifier: Apache-2.0
 * The health check of the groups that this broker coordinates.
 */
#include "api/status/health_survey.h"
#include "base/programs.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/group/summary.h"

/* Longer than Kafka's default session, for which a rebalance may wait for a member that has died.
 */
enum { REBALANCE_STALL_MS = 60000 };

static void
add_group(const struct survey *s, struct subjects *stalled, const struct group *group)
{
    const char *member = group_find_blocker(group);
    if (viewer_sees_group(&s->viewer, group->id, false))
        subjects_add(stalled, "%.150s waits for %s%.140s", group->id, member ? "member " : "busd",
            member ? member : "");
    else if (!s->report->is_partial)
        subjects_add(stalled, "a hidden group");
}

void
health_check_groups(struct survey *s)
{
    const struct groups *groups = coordinator_groups(s->api->deps.coordinator);
    int64_t now_ms = request_now_ms(&s->viewer.request);
    struct subjects stalled = {0};
    for (const struct group *g = groups_next(groups, NULL); g; g = groups_next(groups, g))
        if (group_rebalance_age_ms(groups, g, now_ms) >= REBALANCE_STALL_MS)
            add_group(s, &stalled, g);
    /* Never critical: any user could otherwise make /healthz fail with a group of its own. */
    survey_add_subjects(s, &stalled, "groups that have been rebalancing for a minute or more",
        health_warning("stalled_groups",
            "find the member with '" BUSCTL " group describe --members' and check that its program "
            "polls, or remove it with '" BUSCTL " group remove-member'"));
}
