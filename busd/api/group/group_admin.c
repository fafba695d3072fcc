/* SPDX-License-Identifier: Apache-2.0
 * ListGroups, DescribeGroups, DeleteGroups.
 */
#include "api/group/group_authorize.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "coordinator/group/coordinator.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { NOT_FOUND_FROM_VERSION = 6 }; /* of DescribeGroups: an unknown group is an error */

/** The only kind of group here; "consumer" is Kafka's name for groups of its newer protocol. */
static const char *const group_type = "classic";

/* ---- ListGroups ----------------------------------------------------------------------------- */

struct listing {
    struct api_request *r;
    int32_t room;                  /* rows allocated */
    bool sees_all;                 /* by a rule about the cluster */
    bool wanted[GROUP_STABLE + 1]; /* groups in this state */
};

static bool
is_wanted(const char *const *words, int32_t count, const char *word)
{
    for (int32_t i = 0; i < count; i++)
        if (strcasecmp(words[i], word) == 0)
            return true;
    return count == 0;
}

/** Looks at the filters once for all groups: there may be many of both. */
static void
read_filters(struct listing *l)
{
    const struct list_groups_request *request = l->r->message;
    bool type = is_wanted(request->types_filter, request->types_filter_count, group_type);
    for (int state = 0; state <= GROUP_STABLE; state++)
        l->wanted[state] = type && is_wanted(request->states_filter, request->states_filter_count,
                                       group_state_name((enum group_state)state));
}

/** The rows move as they become more; the arena has the older ones until the answer is sent. */
static int
grow_list(struct listing *l)
{
    struct list_groups_response *out = l->r->response;
    int32_t room = l->room ? l->room * 2 : 16;
    struct list_groups_response_group *rows =
        wire_array(&list_groups_response_group_schema, &l->r->arena, (size_t)room);
    if (!rows)
        return -BUS_ERR_NO_MEMORY;
    if (out->groups_count > 0)
        memcpy(rows, out->groups, (size_t)out->groups_count * sizeof *rows);
    out->groups = rows;
    l->room = room;
    return 0;
}

static int
list_group(struct listing *l, const char *id, const char *protocol_type, enum group_state state)
{
    struct list_groups_response *out = l->r->response;
    if (!l->wanted[state])
        return 0;
    if (!l->sees_all && coordinator_check_access(l->r, id, ACL_DESCRIBE) != BUS_ERR_NONE)
        return 0;
    if (out->groups_count == l->room && grow_list(l) < 0)
        return -BUS_ERR_NO_MEMORY;
    char *type = arena_string(&l->r->arena, protocol_type, strlen(protocol_type));
    char *copy = arena_string(&l->r->arena, id, strlen(id));
    if (!type || !copy)
        return -BUS_ERR_NO_MEMORY;
    out->groups[out->groups_count++] = (struct list_groups_response_group){.group_id = copy,
        .protocol_type = type,
        .group_state = group_state_name(state),
        .group_type = group_type};
    return 0;
}

/** A group that the coordinator does not have never had members: it has offsets only. */
static int
list_simple(void *context, const char *id)
{
    struct listing *l = context;
    return coordinator_find(l->r, id) ? 0 : list_group(l, id, "", GROUP_EMPTY);
}

int
handle_list_groups(struct api_request *r)
{
    struct list_groups_response *out = r->response;
    struct listing l = {.r = r};
    read_filters(&l);
    l.sees_all =
        authorize_ask(r->api, r->peer, ACL_DESCRIBE, ACL_CLUSTER, ACL_CLUSTER_NAME) == ACL_ALLOWED;
    if (coordinator_is_loading(r->api->wiring.coordinator))
        out->error_code = coordinator_code(r, BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS);
    const struct groups *groups = coordinator_groups(r->api->wiring.coordinator);
    int rc = 0;
    for (const struct group *g = groups_next(groups, NULL); g && rc == 0;
         g = groups_next(groups, g))
        rc = list_group(&l, g->id, g->protocol_type ? g->protocol_type : "", g->state);
    if (rc == 0)
        rc = offsets_each_name(r->api->wiring.offsets, list_simple, &l);
    return rc < 0 ? rc : HANDLED_DONE;
}

/* ---- DescribeGroups ------------------------------------------------------------------------- */

/** Copies of what a group has: members come and go while the others are described. */
struct copying {
    struct arena *arena;
    bool failed;
};

static const char *
copy_text(struct copying *c, const char *text)
{
    char *copy = text ? arena_string(c->arena, text, strlen(text)) : NULL;
    c->failed |= text && !copy;
    return copy;
}

static struct bytes
copy_bytes(struct copying *c, struct bytes bytes)
{
    if (bytes.len <= 0)
        return (struct bytes){NULL, 0};
    uint8_t *copy = arena_alloc(c->arena, (size_t)bytes.len);
    if (copy)
        memcpy(copy, bytes.data, (size_t)bytes.len);
    c->failed |= !copy;
    return (struct bytes){copy, bytes.len};
}

/** What members say and get is only final, and only shown, in a stable group. */
static int
describe_members(
    struct api_request *r, const struct group *group, struct describe_groups_response_group *out)
{
    struct copying copying = {.arena = &r->arena}, *c = &copying;
    const struct bytes none = {NULL, 0};
    bool is_stable = group->state == GROUP_STABLE;
    out->group_state = group_state_name(group->state);
    out->protocol_type = copy_text(c, group->protocol_type);
    out->protocol_data = is_stable ? copy_text(c, group->protocol) : "";
    out->members = wire_array(
        &describe_groups_response_group_member_schema, &r->arena, (size_t)group->member_count);
    if (!out->members)
        return -BUS_ERR_NO_MEMORY;
    for (const struct group_member *m = group->first; m; m = m->next)
        out->members[out->members_count++] = (struct describe_groups_response_group_member){
            .member_id = copy_text(c, m->id),
            .group_instance_id = copy_text(c, m->instance_id),
            .client_id = copy_text(c, m->client_id),
            .client_host = copy_text(c, m->client_host),
            .member_metadata = copy_bytes(c, is_stable ? group_member_metadata(m) : none),
            .member_assignment = copy_bytes(c, is_stable ? m->assignment : none),
        };
    return copying.failed ? -BUS_ERR_NO_MEMORY : 0;
}

static enum bus_err
check_describe(const struct api_request *r, const char *id)
{
    enum bus_err error = coordinator_ready(r->api->wiring.coordinator, id);
    return error ? error : coordinator_check_access(r, id, ACL_DESCRIBE);
}

/** A group without members: it has offsets, or it does not exist, which newer clients are told. */
static void
describe_simple(struct api_request *r, const char *id, struct describe_groups_response_group *out)
{
    bool is_known = offsets_known(r->api->wiring.offsets, id);
    out->group_state = is_known ? "Empty" : "Dead";
    if (is_known)
        return;
    enum bus_err error = coordinator_missing(r, id);
    if (r->header.api_version < NOT_FOUND_FROM_VERSION)
        return;
    out->error_code = coordinator_code(r, error);
    out->error_message = request_error_text(r);
}

static int
describe(struct api_request *r, const char *id, struct describe_groups_response_group *out)
{
    const struct describe_groups_request *request = r->message;
    enum bus_err error = check_describe(r, id);
    out->group_id = id;
    out->group_state = "";
    out->error_code = coordinator_code(r, error);
    if (error)
        return 0;
    if (request->include_authorized_operations)
        out->authorized_operations = peer_group_operations(r, id);
    const struct group *group = coordinator_find(r, id);
    if (!group) {
        describe_simple(r, id, out);
        return 0;
    }
    return describe_members(r, group, out);
}

/** Each group may have a long subscription to look through: many of them take several turns. */
static int
describe_on(struct api_request *r)
{
    const struct describe_groups_request *request = r->message;
    struct describe_groups_response *out = r->response;
    int64_t since_ms = request_now_ms(r);
    r->wake = describe_on;
    while (out->groups_count < request->groups_count) {
        int32_t i = out->groups_count++;
        int rc = describe(r, request->groups[i], &out->groups[i]);
        if (rc < 0)
            return rc;
        if (out->groups_count < request->groups_count && request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

int
handle_describe_groups(struct api_request *r)
{
    const struct describe_groups_request *request = r->message;
    struct describe_groups_response *out = r->response;
    out->groups = wire_array(
        &describe_groups_response_group_schema, &r->arena, (size_t)request->groups_count);
    return out->groups ? describe_on(r) : -BUS_ERR_NO_MEMORY;
}

/* ---- DeleteGroups --------------------------------------------------------------------------- */

/** One group on its way out. */
struct deletion {
    struct deletions *all;
    struct delete_groups_response_result *result;
    struct offsets_job *job; /* NULL: done, or refused */
};

struct deletions {
    struct api_request *r;
    struct deletion *rows;
    int32_t count, left;
};

static enum bus_err
check_delete(const struct api_request *r, const char *id)
{
    enum bus_err error = coordinator_ready(r->api->wiring.coordinator, id);
    if (!error)
        error = coordinator_check_rules(r, id, ACL_DELETE);
    if (error)
        return error;
    const struct group *group = coordinator_find(r, id);
    if (!group && !offsets_known(r->api->wiring.offsets, id))
        return coordinator_missing(r, id);
    if (group && group->state != GROUP_EMPTY)
        return BUS_ERR_NON_EMPTY_GROUP;
    return coordinator_check_offsets(r, id, ACL_DELETE);
}

static void
end_deletions(struct api_request *r)
{
    const struct deletions *all = r->state;
    for (int32_t i = 0; i < all->count; i++)
        if (all->rows[i].job)
            offsets_forget_waiter(all->rows[i].job);
}

/** Who joined meanwhile has a group all the same: it begins anew. */
static void
deleted(void *context, int rc)
{
    struct deletion *row = context;
    struct api_request *r = row->all->r;
    row->job = NULL;
    row->result->error_code = coordinator_code(r, coordinator_error(rc));
    if (rc == 0)
        coordinator_forgotten(r->api->wiring.coordinator, row->result->group_id);
    if (--row->all->left == 0 && r->parked)
        request_wake(r);
}

static void
start_deletion(struct deletions *all, struct deletion *row, const char *id)
{
    struct api_request *r = all->r;
    const struct offsets_waiter waiter = {deleted, row};
    enum bus_err error = check_delete(r, id);
    int rc = 0;
    row->result->group_id = id;
    if (!error)
        rc = offsets_delete_group(r->api->wiring.offsets, id, &waiter, &row->job);
    if (rc != 0)
        error = coordinator_error(rc);
    row->result->error_code = coordinator_code(r, error);
    if (!error)
        all->left++;
}

static int
delete_more(struct api_request *r)
{
    const struct delete_groups_request *request = r->message;
    struct delete_groups_response *out = r->response;
    struct deletions *all = r->state;
    int64_t since_ms = request_now_ms(r);
    while (all->count < request->groups_names_count) {
        struct deletion *row = &all->rows[all->count];
        row->all = all;
        row->result = &out->results[out->results_count++];
        start_deletion(all, row, request->groups_names[all->count++]);
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    r->deadline_ms = -1;
    return all->left > 0 ? HANDLED_PARKED : HANDLED_DONE;
}

int
handle_delete_groups(struct api_request *r)
{
    const struct delete_groups_request *request = r->message;
    struct delete_groups_response *out = r->response;
    size_t count = (size_t)request->groups_names_count;
    struct deletions *all = arena_alloc(&r->arena, sizeof *all);
    out->results = wire_array(&delete_groups_response_result_schema, &r->arena, count);
    if (!all || !out->results)
        return -BUS_ERR_NO_MEMORY;
    all->r = r;
    all->rows = arena_array(&r->arena, count, sizeof *all->rows);
    if (!all->rows)
        return -BUS_ERR_NO_MEMORY;
    r->state = all;
    r->wake = delete_more;
    r->end = end_deletions;
    return delete_more(r);
}
