/* SPDX-License-Identifier: Apache-2.0
 * Groups of all types in one form.
 */
#include "coordinator/group/summary.h"

#include "base/math.h"
#include "coordinator/group/consumer_internal.h"

struct group_summary
group_summarize(const struct group *group)
{
    static const struct group only_offsets = {.state = GROUP_EMPTY};
    if (!group)
        group = &only_offsets;

    const struct consumer_group *consumer = group->consumer;
    if (consumer)
        return (struct group_summary){.type = "consumer",
            .state = consumer_state_name(consumer),
            .protocol_type = SUBSCRIPTION_CONSUMER,
            .assignor = consumer_assignor_name(consumer->assignor),
            .epoch = consumer->epoch,
            .member_count = consumer->member_count};
    return (struct group_summary){.type = "classic",
        .state = group_state_name(group->state),
        .protocol_type = group->protocol_type ? group->protocol_type : "",
        .assignor = group->protocol ? group->protocol : "",
        .epoch = group->generation,
        .member_count = group->member_count};
}

int64_t
group_rebalance_age_ms(const struct groups *groups, const struct group *group, int64_t now_ms)
{
    int64_t time_ms = groups_time(groups, now_ms);
    return time_ms - min_i64(group->unstable_since_ms, time_ms);
}

const char *
group_find_blocker(const struct group *group)
{
    if (group->consumer) {
        const struct consumer_member *member = consumer_find_blocker(group->consumer);
        return member ? member->identity.id : NULL;
    }

    if (group->state == GROUP_COMPLETING)
        return group->leader && !group->assignment_save ? group->leader->id : NULL;
    for (const struct group_member *m = group->first; m; m = m->next)
        if (!m->join)
            return m->id;
    return NULL;
}
