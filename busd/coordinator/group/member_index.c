/* SPDX-License-Identifier: Apache-2.0
 * Hash indexes of members by member id and by instance id. A request can name many members of a
 * large group, so a linear search would be quadratic.
 */
#include "coordinator/group/group_internal.h"

#include <string.h>

/**
 * Returns the memory that uthash has allocated for the group's tables: about 600 bytes for each
 * table that is not empty, and more as it grows. The handles are charged as part of the members.
 */
static int64_t
index_bytes(const struct group *group)
{
    size_t handles = HASH_CNT(id_hh, group->by_id) + HASH_CNT(instance_hh, group->by_instance);
    return (int64_t)(HASH_OVERHEAD(id_hh, group->by_id) +
                     HASH_OVERHEAD(instance_hh, group->by_instance) -
                     handles * sizeof(UT_hash_handle));
}

bool
group_index_add(struct groups *groups, struct group *group, struct group_member *member)
{
    const char *instance_id = member->instance_id;
    fair_quota_adjust(&groups->memory, &group->memory, -index_bytes(group));

    HASH_ADD_KEYPTR(id_hh, group->by_id, member->id, strlen(member->id), member);
    bool added = hash_added(&member->id_hh);
    if (added && instance_id) {
        HASH_ADD_KEYPTR(instance_hh, group->by_instance, instance_id, strlen(instance_id), member);
        added = hash_added(&member->instance_hh);
    }

    fair_quota_adjust(&groups->memory, &group->memory, index_bytes(group));
    if (!added)
        group_index_drop(groups, group, member);
    return added;
}

void
group_index_drop(struct groups *groups, struct group *group, struct group_member *member)
{
    fair_quota_adjust(&groups->memory, &group->memory, -index_bytes(group));
    if (hash_added(&member->id_hh))
        HASH_DELETE(id_hh, group->by_id, member);
    if (hash_added(&member->instance_hh))
        HASH_DELETE(instance_hh, group->by_instance, member);
    member->id_hh = member->instance_hh = (UT_hash_handle){0};
    fair_quota_adjust(&groups->memory, &group->memory, index_bytes(group));
}

struct group_member *
group_member_find(const struct group *group, const char *id)
{
    struct group_member *member;
    HASH_FIND(id_hh, group->by_id, id, strlen(id), member);
    return member;
}

struct group_member *
group_instance_find(const struct group *group, const char *instance_id)
{
    struct group_member *member;
    HASH_FIND(instance_hh, group->by_instance, instance_id, strlen(instance_id), member);
    return member;
}

const struct group_member *
group_existing_member(const struct group *group, const struct group_join *join)
{
    const struct group_member *member = group_member_find(group, join->member_id);
    if (!member && join->instance_id)
        member = group_instance_find(group, join->instance_id);
    return member;
}
