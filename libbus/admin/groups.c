/* SPDX-License-Identifier: Apache-2.0
 * Admin API: listing, describing and deleting groups, and removing members.
 */
#include "admin/fan_out.h"
#include "admin/group_request.h"
#include "base/array.h"
#include "base/err.h"
#include "base/programs.h"
#include "protocol/assignment.h"

#include <bus/groups.h>
#include <stdlib.h>
#include <string.h>

enum {
    MEMBER_TYPE_CLASSIC = 0,
    ASSIGNMENTS_MEMORY_MAX = 64 << 20, /* for all members in one snapshot */
};

struct member {
    struct bus_member_state state;
    struct bus_topic_partition *partitions; /* in the arena; sorted */
};

/* A group of any type. */
struct group {
    struct bus_group_state state;
    struct member *members; /* in the arena */
};

struct bus_groups {
    struct response_list responses; /* all strings point into these */
    struct arena arena;
    struct group *items; /* owned */
    size_t count, capacity;
};

/* ---- members -------------------------------------------------------------------------------- */

static struct group
undescribed_group(const char *name)
{
    return (struct group){.state = {.group = name,
                              .type = "",
                              .state = "",
                              .protocol_type = "",
                              .protocol = "",
                              .members = -1,
                              .epoch = -1}};
}

static int
by_partition(const void *a, const void *b)
{
    const struct bus_topic_partition *left = a, *right = b;
    int order = strcmp(left->topic, right->topic);
    if (order != 0)
        return order;
    return left->partition < right->partition ? -1 : left->partition > right->partition;
}

static int
set_assignment(
    struct arena *arena, struct member *member, const struct consumer_protocol_assignment *from)
{
    size_t total = 0;
    for (int32_t i = 0; i < from->assigned_partitions_count; i++)
        total += (size_t)from->assigned_partitions[i].partitions_count;
    member->partitions = arena_array(arena, total, sizeof *member->partitions);
    if (!member->partitions)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < from->assigned_partitions_count; i++) {
        const struct consumer_protocol_assignment_assigned_partition *topic =
            &from->assigned_partitions[i];
        for (int32_t j = 0; j < topic->partitions_count; j++)
            member->partitions[member->state.partitions++] = (struct bus_topic_partition){
                .topic = topic->topic, .partition = topic->partitions[j]};
    }
    qsort(member->partitions, total, sizeof *member->partitions, by_partition);
    return 0;
}

/* ---- classic groups ------------------------------------------------------------------------- */

/*
 * Decodes the assignment of a classic member. A client, the group's leader, wrote it, so it may be
 * malformed or of another protocol. The member's number of partitions is then -1.
 */
static int
read_classic_assignment(
    struct arena *arena, struct member *member, const char *protocol_type, struct bytes from)
{
    struct consumer_protocol_assignment decoded;
    if (from.len <= 0)
        return 0;

    int rc = -BUS_ERR_INVALID_REQUEST;
    if (strcmp(protocol_type, "consumer") == 0)
        rc = assignment_decode(from, &decoded, arena);
    if (rc == 0)
        return set_assignment(arena, member, &decoded);
    member->state.partitions = -1;
    return rc == -BUS_ERR_NO_MEMORY ? rc : 0;
}

static int
read_classic_group(struct arena *arena, const void *message, int32_t index, struct group *group)
{
    const struct describe_groups_response *response = message;
    const struct describe_groups_response_group *from =
        index < response->groups_count ? &response->groups[index] : NULL;
    if (!from || strcmp(from->group_id, group->state.group) != 0)
        return group_missing_result(group->state.group);

    /* Before version 6, a missing group is reported without an error, in the state "Dead". */
    bool is_dead = from->error_code == 0 && strcmp(from->group_state, "Dead") == 0;
    group->state.error = is_dead ? -BUS_ERR_GROUP_ID_NOT_FOUND : err_from_wire(from->error_code);
    if (group->state.error)
        return 0;

    group->state = (struct bus_group_state){.group = from->group_id,
        .type = "classic",
        .state = from->group_state,
        .protocol_type = from->protocol_type,
        .protocol = from->protocol_data,
        .members = from->members_count,
        .epoch = -1};

    group->members = arena_array(arena, (size_t)from->members_count, sizeof *group->members);
    int rc = group->members ? 0 : -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; rc == 0 && i < from->members_count; i++) {
        const struct describe_groups_response_group_member *member = &from->members[i];
        group->members[i].state = (struct bus_member_state){.member_id = member->member_id,
            .instance_id = member->group_instance_id,
            .client_id = member->client_id,
            .host = member->client_host,
            .epoch = -1,
            .type = "classic"};
        rc = read_classic_assignment(
            arena, &group->members[i], from->protocol_type, member->member_assignment);
    }
    return rc;
}

/* ---- consumer groups and share groups ------------------------------------------------------- */

/*
 * Defines read_KIND_group(). The responses for both kinds have the same fields, but their generated
 * types differ. The other arguments initialize the remaining fields of the state of `member`.
 */
#define DEFINE_GROUP_READER(kind, ...)                                                             \
    static int read_##kind##_member(struct arena *arena,                                           \
        const struct kind##_group_describe_response_group_member *member, struct member *to)       \
    {                                                                                              \
        to->state = (struct bus_member_state){.member_id = member->member_id,                      \
            .client_id = member->client_id,                                                        \
            .host = member->client_host,                                                           \
            .epoch = member->member_epoch,                                                         \
            __VA_ARGS__};                                                                          \
        const struct kind##_group_describe_response_group_member_assignment_topic *from =          \
            member->assignment->topic_partitions;                                                  \
        int32_t count = member->assignment->topic_partitions_count;                                \
        struct consumer_protocol_assignment_assigned_partition *topics =                           \
            arena_array(arena, (size_t)count, sizeof *topics);                                     \
        for (int32_t i = 0; topics && i < count; i++) {                                            \
            topics[i].topic = from[i].topic_name;                                                  \
            topics[i].partitions = from[i].partitions;                                             \
            topics[i].partitions_count = from[i].partitions_count;                                 \
        }                                                                                          \
        const struct consumer_protocol_assignment all = {                                          \
            .assigned_partitions = topics, .assigned_partitions_count = count};                    \
        return topics ? set_assignment(arena, to, &all) : -BUS_ERR_NO_MEMORY;                      \
    }                                                                                              \
                                                                                                   \
    static int read_##kind##_group(                                                                \
        struct arena *arena, const void *message, int32_t index, struct group *group)              \
    {                                                                                              \
        const struct kind##_group_describe_response *response = message;                           \
        const struct kind##_group_describe_response_group *from =                                  \
            index < response->groups_count ? &response->groups[index] : NULL;                      \
        if (!from || strcmp(from->group_id, group->state.group) != 0)                              \
            return group_missing_result(group->state.group);                                       \
        group->state.error = err_from_wire(from->error_code);                                      \
        if (group->state.error)                                                                    \
            return 0;                                                                              \
        group->state = (struct bus_group_state){.group = from->group_id,                           \
            .type = #kind,                                                                         \
            .state = from->group_state,                                                            \
            .protocol_type = #kind,                                                                \
            .protocol = from->assignor_name,                                                       \
            .members = from->members_count,                                                        \
            .epoch = from->group_epoch};                                                           \
        group->members = arena_array(arena, (size_t)from->members_count, sizeof *group->members);  \
        int rc = group->members ? 0 : -BUS_ERR_NO_MEMORY;                                          \
        for (int32_t i = 0; rc == 0 && i < from->members_count; i++)                               \
            rc = read_##kind##_member(arena, &from->members[i], &group->members[i]);               \
        return rc;                                                                                 \
    }

DEFINE_GROUP_READER(consumer, .instance_id = member->instance_id,
    .type = member->member_type == MEMBER_TYPE_CLASSIC ? "classic" : "consumer")
DEFINE_GROUP_READER(share, .type = "share")

/* ---- describing ----------------------------------------------------------------------------- */

/*
 * Each type of group has its own request, which fails with GROUP_ID_NOT_FOUND for the other types.
 * A classic group with members may become a consumer group at any time. In the opposite order, both
 * requests would miss a group that is converted between them.
 */
static const struct group_type {
    int16_t api_key;
    /* Reads result `index` into the group, or sets its error. Fails if that is another group's. */
    int (*read)(struct arena *arena, const void *response, int32_t index, struct group *group);
} group_types[] = {
    {API_DESCRIBE_GROUPS, read_classic_group},
    {API_CONSUMER_GROUP_DESCRIBE, read_consumer_group},
    {API_SHARE_GROUP_DESCRIBE, read_share_group},
};

struct describing {
    struct bus *bus;
    struct bus_groups *groups;
    int64_t deadline_ns;
};

static const char *
name_of(void *context, size_t item, int32_t *partition)
{
    const struct describing *describing = context;
    (void)partition;
    return describing->groups->items[item].state.group;
}

/* Describes those of the items that have not been found yet, if they have this type. */
static int
describe_type(const struct describing *describing, const struct group_type *type, int32_t node,
    const size_t *items, size_t count)
{
    struct bus_groups *groups = describing->groups;
    struct group *missing[GROUPS_PER_REQUEST];
    const char *names[GROUPS_PER_REQUEST];
    int32_t n = 0;
    for (size_t i = 0; i < count; i++) {
        missing[n] = &groups->items[items[i]];
        names[n] = missing[n]->state.group;
        /* Only a classic group can have the empty name; the other requests reject it. */
        n += missing[n]->state.error == -BUS_ERR_GROUP_ID_NOT_FOUND &&
             (names[n][0] || type->api_key == API_DESCRIBE_GROUPS);
    }
    if (n == 0)
        return 0;

    const struct describe_groups_request classic = {.groups = names, .groups_count = n};
    const struct consumer_group_describe_request consumer = {
        .group_ids = names, .group_ids_count = n};
    const struct share_group_describe_request share = {.group_ids = names, .group_ids_count = n};
    const void *request = &consumer;
    if (type->api_key == API_DESCRIBE_GROUPS)
        request = &classic;
    else if (type->api_key == API_SHARE_GROUP_DESCRIBE)
        request = &share;

    void *response = NULL;
    int rc = response_list_call(&groups->responses, describing->bus, node, type->api_key, request,
        describing->deadline_ns, &response);
    for (int32_t i = 0; rc == 0 && i < n; i++)
        rc = type->read(&groups->arena, response, i, missing[i]);
    return rc;
}

static int
describe_chunk(void *context, int32_t node, const size_t *items, size_t count, int *errors)
{
    const struct describing *describing = context;
    struct group *groups = describing->groups->items;
    /* Each group counts as missing until the request for one of the types finds it. */
    for (size_t i = 0; i < count; i++)
        groups[items[i]].state.error = -BUS_ERR_GROUP_ID_NOT_FOUND;

    int rc = 0;
    for (size_t i = 0; rc == 0 && i < sizeof group_types / sizeof *group_types; i++)
        rc = describe_type(describing, &group_types[i], node, items, count);

    for (size_t i = 0; rc == 0 && i < count; i++)
        errors[items[i]] = groups[items[i]].state.error;
    return rc;
}

static int
describe_all(struct bus *bus, struct bus_groups *groups, int64_t deadline_ns)
{
    struct describing describing = {bus, groups, deadline_ns};
    const struct fan_out fan_out = {.bus = bus,
        .deadline_ns = deadline_ns,
        .count = groups->count,
        .chunk_max = GROUPS_PER_REQUEST,
        .context = &describing,
        .key_of = name_of,
        .send = describe_chunk,
        .by_group = true};
    int *errors = calloc(groups->count + 1, sizeof *errors);
    int rc = errors ? fan_out_run(&fan_out, errors) : err_no_memory();

    for (size_t i = 0; rc == 0 && i < groups->count; i++) {
        if (errors[i] == 0)
            continue;
        groups->items[i] = undescribed_group(groups->items[i].state.group);
        groups->items[i].state.error = errors[i];
    }
    free(errors);
    return rc;
}

/* ---- listing -------------------------------------------------------------------------------- */

static int
by_name(const void *a, const void *b)
{
    const struct group *left = a, *right = b;
    return strcmp(left->state.group, right->state.group);
}

/* Adds the groups that one broker coordinates. */
static int
list_broker(void *context, struct bus *bus, int32_t node, bool is_first, int64_t deadline_ns)
{
    struct bus_groups *groups = context;
    if (is_first) {
        response_list_fini(&groups->responses);
        groups->count = 0;
    }

    struct list_groups_request request = {0};
    void *message;
    int rc = response_list_call(
        &groups->responses, bus, node, API_LIST_GROUPS, &request, deadline_ns, &message);
    if (rc < 0)
        return rc;

    const struct list_groups_response *response = message;
    rc = conn_server_error(response->error_code, NULL);
    for (int32_t i = 0; rc == 0 && i < response->groups_count; i++) {
        if (!ARRAY_RESERVE(groups->items, groups->capacity, groups->count + 1))
            return -BUS_ERR_NO_MEMORY;
        groups->items[groups->count++] = undescribed_group(response->groups[i].group_id);
    }
    return rc;
}

static int
list_all(struct bus *bus, struct bus_groups *groups, int64_t deadline_ns)
{
    int rc = fan_out_brokers(bus, list_broker, groups, deadline_ns);
    if (rc < 0 || groups->count == 0)
        return rc;

    /* A group whose coordinator has just changed may be listed twice. */
    qsort(groups->items, groups->count, sizeof *groups->items, by_name);
    size_t distinct = 1;
    for (size_t i = 1; i < groups->count; i++)
        if (by_name(&groups->items[distinct - 1], &groups->items[i]) != 0)
            groups->items[distinct++] = groups->items[i];
    groups->count = distinct;
    return 0;
}

/* ---- one group ------------------------------------------------------------------------------ */

/* Borrows `name` only until the response provides a copy. */
static int
describe_one(struct bus *bus, const char *name, struct bus_groups *groups, int64_t deadline_ns)
{
    groups->items = calloc(1, sizeof *groups->items);
    if (!groups->items)
        return err_no_memory();
    groups->items[0] = undescribed_group(name);
    groups->count = 1;
    int rc = describe_all(bus, groups, deadline_ns);
    return rc < 0 ? rc : group_error(name, err_to_wire(groups->items[0].state.error));
}

int
bus_groups_fetch(struct bus *bus, const char *group, struct bus_groups **groups)
{
    int64_t deadline_ns = bus_request_deadline_ns(bus);
    *groups = NULL;
    struct bus_groups *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();
    arena_init(&snapshot->arena, ASSIGNMENTS_MEMORY_MAX);

    int rc;
    if (group) {
        rc = describe_one(bus, group, snapshot, deadline_ns);
    } else {
        rc = list_all(bus, snapshot, deadline_ns);
        if (rc == 0)
            rc = describe_all(bus, snapshot, deadline_ns);
    }

    if (rc < 0)
        bus_groups_free(&snapshot);
    *groups = snapshot;
    return rc;
}

void
bus_groups_free(struct bus_groups **groups)
{
    struct bus_groups *old = *groups;
    *groups = NULL;
    if (!old)
        return;
    response_list_fini(&old->responses);
    arena_fini(&old->arena);
    free(old->items);
    free(old);
}

/* ---- accessors ------------------------------------------------------------------------------- */

size_t
bus_groups_count(const struct bus_groups *groups)
{
    return groups->count;
}

int
bus_groups_get(const struct bus_groups *groups, size_t index, struct bus_group_state *state)
{
    if (index >= groups->count)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %zu groups", groups->count);
    *state = groups->items[index].state;
    return 0;
}

static int32_t
members_of(const struct bus_groups *groups, size_t group)
{
    bool is_known = group < groups->count && !groups->items[group].state.error;
    return is_known ? groups->items[group].state.members : 0;
}

int
bus_groups_member(
    const struct bus_groups *groups, size_t group, size_t index, struct bus_member_state *member)
{
    int32_t members = members_of(groups, group);
    if (index >= (size_t)members)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %d members", members);
    *member = groups->items[group].members[index].state;
    return 0;
}

int
bus_groups_assigned(const struct bus_groups *groups, size_t group, size_t member, size_t index,
    struct bus_topic_partition *partition)
{
    const struct member *owner =
        member < (size_t)members_of(groups, group) ? &groups->items[group].members[member] : NULL;
    if (!owner || owner->state.partitions < 0 || index >= (size_t)owner->state.partitions)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "index out of range: the member has fewer partitions");
    *partition = owner->partitions[index];
    return 0;
}

int32_t
bus_groups_owner(
    const struct bus_groups *groups, size_t group, const char *topic, int32_t partition)
{
    const struct bus_topic_partition key = {.topic = topic, .partition = partition};
    int32_t members = members_of(groups, group);
    /* The members of a share group read partitions together, so none is the owner. */
    if (members > 0 && strcmp(groups->items[group].state.type, "share") == 0)
        return -1;

    for (int32_t i = 0; i < members; i++) {
        const struct member *member = &groups->items[group].members[i];
        if (member->state.partitions > 0 &&
            bsearch(&key, member->partitions, (size_t)member->state.partitions,
                sizeof *member->partitions, by_partition))
            return i;
    }
    return -1;
}

/* ---- deleting and removing ------------------------------------------------------------------ */

static int16_t
delete_error(const void *message)
{
    const struct delete_groups_response *response = message;
    return response->results_count == 1 ? response->results[0].error_code : 0;
}

int
bus_group_delete(struct bus *bus, const char *group)
{
    struct delete_groups_request request = {.groups_names = &group, .groups_names_count = 1};
    struct conn_response *response;
    int rc = groups_call(bus, group, API_DELETE_GROUPS, &request,
        CONN_WAIT_RESTART | CONN_NOT_IDEMPOTENT, delete_error, bus_request_deadline_ns(bus),
        &response);
    if (rc < 0)
        return err_prefix(rc, "cannot delete group %.200s", group);

    const struct delete_groups_response *body = response->message;
    rc = body->results_count == 1 ? group_error(group, body->results[0].error_code)
                                  : group_missing_result(group);
    conn_response_free(&response);
    return rc;
}

/*
 * The name is sent as both an instance id and a member id. Returns 0 if either succeeded, and
 * otherwise prefers any error to UNKNOWN_MEMBER_ID.
 */
static int16_t
removal_error(const void *message)
{
    const struct leave_group_response *response = message;
    int16_t error = response->error_code ? response->error_code : BUS_ERR_UNKNOWN_MEMBER_ID;
    for (int32_t i = 0; error != 0 && i < response->members_count; i++)
        if (error == BUS_ERR_UNKNOWN_MEMBER_ID || response->members[i].error_code == 0)
            error = response->members[i].error_code;
    return error;
}

int
bus_group_remove_member(struct bus *bus, const char *group, const char *member)
{
    struct leave_group_request_member candidates[] = {
        {.member_id = "", .group_instance_id = member}, {.member_id = member}};
    struct leave_group_request request = {
        .group_id = group, .member_id = member, .members = candidates, .members_count = 2};
    struct conn_response *response;
    int rc =
        groups_call(bus, group, API_LEAVE_GROUP, &request, CONN_WAIT_RESTART | CONN_NOT_IDEMPOTENT,
            removal_error, bus_request_deadline_ns(bus), &response);
    if (rc < 0)
        return err_prefix(rc, "cannot remove a member of group %.200s", group);

    int16_t error = removal_error(response->message);
    conn_response_free(&response);
    if (error == BUS_ERR_UNKNOWN_MEMBER_ID)
        return err_set(BUS_ERR_UNKNOWN_MEMBER_ID,
            "group %.200s has no member %.300s: see " BUSCTL " group describe --members", group,
            member);

    /* A missing group yields UNKNOWN_MEMBER_ID, so this error means a group of the wrong type. */
    if (error == BUS_ERR_GROUP_ID_NOT_FOUND)
        return err_set(BUS_ERR_GROUP_ID_NOT_FOUND,
            "group %.200s is a share group, whose members cannot be removed: stop the worker",
            group);
    return group_error(group, error);
}
