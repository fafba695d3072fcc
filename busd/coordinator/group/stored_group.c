/* SPDX-License-Identifier: Apache-2.0
 * Stored classic groups: restoring one, and continuing after it has been saved.
 */
#include "base/check.h"
#include "base/err.h"
#include "coordinator/group/consumer_internal.h"

#include <stdlib.h>
#include <string.h>

/** Copies a string, which may be NULL. Returns false if out of memory. */
static bool
copy_text(struct groups *groups, struct group *group, char **to, const char *from)
{
    if (!from)
        return true;
    groups_set_string(groups, group, to, strdup(from));
    return *to != NULL;
}

/** Restores a member. Until it rejoins, it supports only the group's selected protocol. */
static bool
add_member(struct groups *groups, struct group *group, int64_t time_ms,
    const struct group_image_member *saved)
{
    struct group_protocol protocol = {group->protocol, saved->subscription};
    struct group_join join = {
        .instance_id = saved->instance_id,
        .client_id = saved->client_id ? saved->client_id : "",
        .client_host = saved->client_host ? saved->client_host : "",
        .boot = saved->boot,
        .principal_hash = saved->principal_hash,
        .protocols = &protocol,
        .protocol_count = 1,
        .session_timeout_ms = saved->session_timeout_ms,
        .rebalance_timeout_ms = saved->rebalance_timeout_ms,
    };
    struct group_member *member = member_new(&join, saved->id);
    if (!member || !group_index_add(groups, group, member)) {
        if (member)
            member_free(member);
        return false;
    }

    member->knows_id = true;
    member_touch(member, time_ms);
    member_add(groups, group, member, NULL, member_bytes(&join, member->id));
    return member_assign(groups, member, saved->assignment);
}

static bool
fill_group(
    struct groups *groups, struct group *group, int64_t time_ms, const struct group_image *image)
{
    if (!copy_text(groups, group, &group->protocol_type, image->protocol_type) ||
        !copy_text(groups, group, &group->protocol, image->protocol))
        return false;

    for (int32_t i = 0; i < image->member_count; i++)
        if (!add_member(groups, group, time_ms, &image->members[i]))
            return false;

    struct group_member *leader = image->leader ? group_member_find(group, image->leader) : NULL;
    if (leader)
        group->leader = leader;
    return true;
}

int
groups_restore(struct groups *groups, int64_t now_ms, const struct group_image *image)
{
    int64_t time_ms = groups_time(groups, now_ms);
    MUST(!groups_find(groups, image->id));
    struct group *group = groups_add(groups, image->id, NULL);
    if (!group)
        return err_no_memory();

    group->generation = image->generation;
    int rc = fill_group(groups, group, time_ms, image) ? 0 : err_no_memory();
    if (rc == 0 && image->is_consumer_group)
        rc = consumer_attach(groups, group);
    if (rc < 0) {
        while (group->first)
            member_remove(groups, group->first);
        groups_remove(groups, group);
        return rc;
    }

    /* A group with members is saved only with its assignment, so it needs no rebalance. */
    group->state = group->first ? GROUP_STABLE : GROUP_EMPTY;
    group_mark_saved(groups, group);
    groups_arm(groups, group);
    return 0;
}

/* ---- saves ---------------------------------------------------------------------------------- */

/**
 * Maps a save error to a response code. The client retries, unless the group is too large for a
 * batch, which a retry cannot fix.
 */
static enum bus_err
save_error(int rc)
{
    if (rc >= 0)
        return BUS_ERR_NONE;
    if (rc == -BUS_ERR_NOT_COORDINATOR)
        return BUS_ERR_NOT_COORDINATOR;
    return rc == -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE ? BUS_ERR_UNKNOWN_SERVER_ERROR
                                                     : BUS_ERR_COORDINATOR_NOT_AVAILABLE;
}

/**
 * Continues whatever waits for this save. After a new rebalance, nothing may be waiting any more.
 */
static void
complete_save(struct groups *groups, struct group *group, int64_t time_ms, uint64_t save, int rc)
{
    if (group->assignment_save == save) {
        group_assignment_saved(groups, group, time_ms, save_error(rc));
        return;
    }
    if (group->empty_save == save) {
        group_empty_saved(group, time_ms, rc);
        return;
    }
    for (struct group_member *m = group->first; m; m = m->next)
        if (m->save == save) {
            group_replacement_saved(groups, m, time_ms, save_error(rc));
            return;
        }
}

void
groups_saved(struct groups *groups, int64_t now_ms, const char *group_id, uint64_t save, int rc)
{
    int64_t time_ms = groups_time(groups, now_ms);
    struct group *group = groups_find(groups, group_id);
    if (!group || save == 0)
        return;
    complete_save(groups, group, time_ms, save, rc);
    group_try_complete_join(groups, group, time_ms);
}
