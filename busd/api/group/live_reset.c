/* SPDX-License-Identifier: Apache-2.0
 * The steps by which a live reset differs from other commits; see live_reset.h.
 */
#include "api/group/live_reset.h"

#include "api/group/group_authorize.h"
#include "api/request/request.h"
#include "base/trace.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/lock_member.h"
#include "coordinator/group/owners.h"
#include "coordinator/txn/txns.h"
#include "protocol/messages.h"
#include "text/link_status.h"

#include <string.h>

static bool
is_lock(const struct group *group)
{
    const struct consumer_topic *topic =
        group && group->consumer ? group->consumer->topics : nullptr;
    while (topic && !lock_is_subscription(group->id, topic->name))
        topic = topic->hh.next;
    return topic != nullptr;
}

bool
live_reset_applies(const struct api_request *r, const struct offset_commit_request *request)
{
    if (!request->removes_owners || request->generation_id_or_member_epoch >= 0 ||
        r->session->listener_kind != API_LISTENER_UNIX)
        return false;

    /* The member of a lock or of a forwarder's link does not follow the group's offsets. Removing
     * it would only let a second process act beside it. */
    return !link_is_name(request->group_id) && !is_lock(coordinator_find(r, request->group_id));
}

struct wait_list *
live_reset_find_transaction(
    const struct api_request *r, const char *group, const struct offsets_item *items, size_t count)
{
    struct wait_list *list = nullptr;
    for (size_t i = 0; !list && i < count; i++)
        list = pending_offsets_find_unstable(
            &r->api->deps.txns->offsets, group, items[i].topic, items[i].partition);
    return list;
}

struct owned_partition *
live_reset_list_partitions(struct api_request *r, const struct offsets_item *items, size_t count)
{
    struct owned_partition *partitions = arena_array(&r->arena, count, sizeof *partitions);
    for (size_t i = 0; partitions && i < count; i++)
        partitions[i] = (struct owned_partition){
            .topic = items[i].topic, .n = strlen(items[i].topic), .index = items[i].partition};
    return partitions;
}

void
live_reset_remove_owners(
    struct api_request *r, const char *id, struct owned_partition *partitions, size_t count)
{
    struct coordinator *coordinator = r->api->deps.coordinator;
    struct group *group = coordinator_find(r, id);
    if (!group)
        return;

    int removed = group_remove_owners(
        coordinator_groups(coordinator), request_now_ms(r), group, partitions, count);
    coordinator_schedule(coordinator);
    if (removed > 0)
        trace_failure(r->session->account,
            "group %s: removed %d member%s, to continue at the offsets of a live reset (%s)", id,
            removed, removed == 1 ? "" : "s", r->session->name);
}
