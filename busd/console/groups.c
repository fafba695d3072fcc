/* SPDX-License-Identifier: Apache-2.0
 * The view of the consumer groups. It follows the rules of DescribeGroups and OffsetFetch.
 */
#include "api/group/committed_offset.h"
#include "api/group/group_authorize.h"
#include "base/err.h"
#include "console/view.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/group/subscription.h"
#include "protocol/wire.h"

#include <string.h>

enum { ASSIGNMENT_BYTES_MAX = 256 << 10 }; /* decoded; a larger one is not shown */

struct listing {
    struct view *view;
    json_t *groups;
    json_t *offsets; /* of the current group */
};

/** Adds the member's partitions, if the bytes from the group's leader can be read. */
static void
describe_assignment(struct view *view, json_t *member, struct bytes bytes)
{
    struct consumer_protocol_assignment assignment;
    struct arena arena;
    arena_init(&arena, ASSIGNMENT_BYTES_MAX);
    /* The bytes start with the version. Later versions only add fields. */
    if (bytes.len >= 2 && wire_decode_prefix(&consumer_protocol_assignment_schema, 0,
                              bytes.data + 2, (size_t)bytes.len - 2, &assignment, &arena) == 0) {
        json_t *topics = view_set(view, member, "assignment", json_array());
        for (int32_t i = 0; i < assignment.assigned_partitions_count; i++)
            view_append(view, topics,
                json_pack("{so so}", "topic", view_text(assignment.assigned_partitions[i].topic),
                    "partitions",
                    view_integers(assignment.assigned_partitions[i].partitions,
                        assignment.assigned_partitions[i].partitions_count)));
    }
    arena_fini(&arena);
}

static void
describe_members(struct view *view, json_t *members, const struct group *group)
{
    bool shows_topics = group->state == GROUP_STABLE &&
                        strcmp(group->protocol_type, SUBSCRIPTION_CONSUMER) == 0 &&
                        coordinator_allows_topics(&view->request, group, ACL_DESCRIBE);
    for (const struct group_member *m = group->first; m && !view->is_full; m = m->next) {
        if (!view_next_item(view))
            continue;
        json_t *member = view_append(view, members,
            json_pack("{so so so so}", "member_id", view_text(m->id), "instance_id",
                view_text(m->instance_id), "client_id", view_text(m->client_id), "host",
                view_text(m->client_host)));
        if (shows_topics)
            describe_assignment(view, member, m->assignment);
    }
}

static int
describe_offset(
    void *context, const char *topic, int32_t partition, const struct offsets_position *position)
{
    struct listing *l = context;
    struct offsets_position resolved = *position;
    if (!l->view->is_full && coordinator_may_read(&l->view->request, topic) &&
        view_next_item(l->view) &&
        committed_offset_resolve(&l->view->request.api->deps, topic, partition, &resolved) == 0)
        view_append(l->view, l->offsets,
            json_pack("{so si sI}", "topic", view_text(topic), "partition", partition, "offset",
                (json_int_t)resolved.offset));
    return 0;
}

/** Describes a group. `group` is NULL if it has only committed offsets. */
static int
describe_group(struct listing *l, const char *id, const struct group *group)
{
    struct view *view = l->view;
    /* Hidden groups count as entries, so that a page authorizes only the groups within it. */
    if (view->is_full || !view_next_entry(view) ||
        coordinator_check_access(&view->request, id, ACL_DESCRIBE))
        return 0;
    json_t *entry = view_append(view, l->groups,
        json_pack("{so ss so}", "name", view_text(id), "state",
            group_state_name(group ? group->state : GROUP_EMPTY), "protocol",
            view_text(group ? group->protocol : NULL)));
    json_t *members = view_set(view, entry, "members", json_array());
    l->offsets = view_set(view, entry, "offsets", json_array());
    if (group)
        describe_members(view, members, group);
    return offsets_each(view->request.api->deps.offsets, id, describe_offset, l);
}

static int
describe_if_simple(void *context, const char *id)
{
    struct listing *l = context;
    return coordinator_find(&l->view->request, id) ? 0 : describe_group(l, id, NULL);
}

int
view_groups(struct view *view)
{
    const struct api_deps *deps = &view->request.api->deps;
    if (coordinator_is_loading(deps->coordinator))
        return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS, "the broker is loading its groups");
    struct listing l = {.view = view, .groups = view_set(view, view->page, "groups", json_array())};
    const struct groups *groups = coordinator_groups(deps->coordinator);
    int rc = 0;
    for (const struct group *g = groups_next(groups, NULL); g && rc == 0;
         g = groups_next(groups, g))
        rc = describe_group(&l, g->id, g);
    return rc < 0 ? rc : offsets_each_name(deps->offsets, describe_if_simple, &l);
}
