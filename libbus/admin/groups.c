/* SPDX-License-Identifier: Apache-2.0
 * Admin API: listing, describing and deleting groups, and removing members.
 */
#include "admin/group_request.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/programs.h"
#include "protocol/wire.h"

#include <bus/groups.h>
#include <stdlib.h>
#include <string.h>

enum {
    ASSIGNMENT_VERSION_BYTES = 2,
    ASSIGNMENTS_MEMORY_MAX = 64 << 20, /* for all assignments in one snapshot */
};

/* A member's assignment. The group's leader wrote it, so it may be malformed. */
struct member_assignment {
    struct bus_topic_partition *partitions; /* in the arena; sorted */
    int32_t count;                          /* -1: could not be decoded */
};

struct group {
    const char *name;
    const struct describe_groups_response_group *description; /* NULL after an error */
    struct member_assignment *assignments;                    /* in the arena; one per member */
    int16_t error;
};

struct bus_groups {
    struct response_list responses; /* names and members point into these */
    struct arena arena;
    struct group *items; /* owned */
    size_t count;
};

/* ---- assignments ---------------------------------------------------------------------------- */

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
fill_assignment(struct arena *arena, const struct consumer_protocol_assignment *from,
    struct member_assignment *assignment)
{
    size_t total = 0;
    for (int32_t i = 0; i < from->assigned_partitions_count; i++)
        total += (size_t)from->assigned_partitions[i].partitions_count;
    assignment->partitions = arena_array(arena, total, sizeof *assignment->partitions);
    if (!assignment->partitions)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < from->assigned_partitions_count; i++) {
        const struct consumer_protocol_assignment_assigned_partition *topic =
            &from->assigned_partitions[i];
        for (int32_t j = 0; j < topic->partitions_count; j++)
            assignment->partitions[assignment->count++] = (struct bus_topic_partition){
                .topic = topic->topic, .partition = topic->partitions[j]};
    }
    qsort(assignment->partitions, total, sizeof *assignment->partitions, by_partition);
    return 0;
}

static int
read_assignment(struct arena *arena, const char *protocol_type, struct bytes from,
    struct member_assignment *assignment)
{
    struct consumer_protocol_assignment decoded;
    *assignment = (struct member_assignment){0};
    if (from.len <= 0)
        return 0;
    int rc = -BUS_ERR_INVALID_REQUEST;
    if (strcmp(protocol_type, "consumer") == 0 && from.len > ASSIGNMENT_VERSION_BYTES)
        rc = wire_decode(&consumer_protocol_assignment_schema, bytes_get_i16(from.data),
            from.data + ASSIGNMENT_VERSION_BYTES, (size_t)from.len - ASSIGNMENT_VERSION_BYTES,
            &decoded, arena);
    if (rc == 0)
        return fill_assignment(arena, &decoded, assignment);
    assignment->count = -1;
    return rc == -BUS_ERR_NO_MEMORY ? rc : 0;
}

static int
read_assignments(struct arena *arena, struct group *group)
{
    const struct describe_groups_response_group *description = group->description;
    group->assignments =
        arena_array(arena, (size_t)description->members_count, sizeof *group->assignments);
    int rc = group->assignments ? 0 : -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; rc == 0 && i < description->members_count; i++)
        rc = read_assignment(arena, description->protocol_type,
            description->members[i].member_assignment, &group->assignments[i]);
    return rc;
}

/* ---- describing ----------------------------------------------------------------------------- */

static int16_t
describe_error(const void *message)
{
    const struct describe_groups_response *response = message;
    for (int32_t i = 0; i < response->groups_count; i++)
        if (response->groups[i].error_code == BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS)
            return BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
    return 0;
}

/* The results must be in the order of the request; anything else counts as missing. */
static int
parse_descriptions(struct bus_groups *groups, size_t first, size_t count,
    const struct describe_groups_response *response)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        struct group *group = &groups->items[first + i];
        const struct describe_groups_response_group *description =
            i < (size_t)response->groups_count ? &response->groups[i] : NULL;
        if (!description || strcmp(description->group_id, group->name) != 0)
            return group_missing_result(group->name);
        group->error = description->error_code;
        if (description->error_code != 0)
            continue;
        group->description = description;
        rc = read_assignments(&groups->arena, group);
    }
    return rc;
}

static int
describe_chunk(
    struct bus *bus, struct bus_groups *groups, size_t first, size_t count, int64_t deadline_ns)
{
    const char *names[GROUPS_PER_REQUEST];
    struct conn_response *response;
    for (size_t i = 0; i < count; i++)
        names[i] = groups->items[first + i].name;
    struct describe_groups_request request = {.groups = names, .groups_count = (int32_t)count};
    int rc = groups_call(bus, API_DESCRIBE_GROUPS, &request, CONN_WAIT_RESTART | CONN_RETRY,
        describe_error, deadline_ns, &response);
    if (rc == 0)
        rc = response_list_add(&groups->responses, response);
    return rc < 0 ? rc : parse_descriptions(groups, first, count, response->message);
}

static int
describe_all(struct bus *bus, struct bus_groups *groups, int64_t deadline_ns)
{
    int rc = 0;
    for (size_t at = 0; rc == 0 && at < groups->count; at += GROUPS_PER_REQUEST) {
        size_t left = groups->count - at;
        rc = describe_chunk(
            bus, groups, at, left < GROUPS_PER_REQUEST ? left : GROUPS_PER_REQUEST, deadline_ns);
    }
    return rc;
}

/* ---- listing -------------------------------------------------------------------------------- */

static int16_t
list_error(const void *message)
{
    const struct list_groups_response *response = message;
    return response->error_code;
}

static int
by_name(const void *a, const void *b)
{
    const struct group *left = a, *right = b;
    return strcmp(left->name, right->name);
}

static int
list_all(struct bus *bus, struct bus_groups *groups, int64_t deadline_ns)
{
    struct list_groups_request request = {0};
    struct conn_response *response;
    int rc = groups_call(bus, API_LIST_GROUPS, &request, CONN_WAIT_RESTART | CONN_RETRY, list_error,
        deadline_ns, &response);
    if (rc == 0)
        rc = response_list_add(&groups->responses, response);
    if (rc < 0)
        return rc;
    const struct list_groups_response *body = response->message;
    rc = conn_server_error(body->error_code, NULL);
    if (rc < 0)
        return rc;
    groups->items = calloc((size_t)body->groups_count + 1, sizeof *groups->items);
    if (!groups->items)
        return err_no_memory();
    for (int32_t i = 0; i < body->groups_count; i++)
        groups->items[groups->count++].name = body->groups[i].group_id;
    qsort(groups->items, groups->count, sizeof *groups->items, by_name);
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
    groups->items[0].name = name;
    groups->count = 1;
    int rc = describe_all(bus, groups, deadline_ns);
    if (rc < 0)
        return rc;
    struct group *group = &groups->items[0];
    rc = group_error(name, group->error);
    if (rc == 0 && strcmp(group->description->group_state, "Dead") == 0)
        rc = group_error(name, BUS_ERR_GROUP_ID_NOT_FOUND);
    if (rc == 0)
        group->name = group->description->group_id;
    return rc;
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
    const struct group *group = &groups->items[index];
    const struct describe_groups_response_group *description = group->description;
    *state = (struct bus_group_state){.group = group->name,
        .state = description ? description->group_state : "",
        .protocol_type = description ? description->protocol_type : "",
        .protocol = description ? description->protocol_data : "",
        .members = description ? description->members_count : -1,
        .error = -err_from_wire(group->error)};
    return 0;
}

static int32_t
members_of(const struct bus_groups *groups, size_t group)
{
    bool is_known = group < groups->count && groups->items[group].description;
    return is_known ? groups->items[group].description->members_count : 0;
}

int
bus_groups_member(
    const struct bus_groups *groups, size_t group, size_t index, struct bus_member_state *member)
{
    int32_t members = members_of(groups, group);
    if (index >= (size_t)members)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %d members", members);
    const struct describe_groups_response_group_member *from =
        &groups->items[group].description->members[index];
    *member = (struct bus_member_state){.member_id = from->member_id,
        .instance_id = from->group_instance_id,
        .client_id = from->client_id,
        .host = from->client_host,
        .partitions = groups->items[group].assignments[index].count};
    return 0;
}

int
bus_groups_assigned(const struct bus_groups *groups, size_t group, size_t member, size_t index,
    struct bus_topic_partition *partition)
{
    const struct member_assignment *assignment = member < (size_t)members_of(groups, group)
                                                     ? &groups->items[group].assignments[member]
                                                     : &(struct member_assignment){0};
    if (assignment->count < 0 || index >= (size_t)assignment->count)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "index out of range: the member has fewer partitions");
    *partition = assignment->partitions[index];
    return 0;
}

int32_t
bus_groups_owner(
    const struct bus_groups *groups, size_t group, const char *topic, int32_t partition)
{
    const struct bus_topic_partition key = {.topic = topic, .partition = partition};
    int32_t members = members_of(groups, group);
    for (int32_t i = 0; i < members; i++) {
        const struct member_assignment *assignment = &groups->items[group].assignments[i];
        if (assignment->count > 0 &&
            bsearch(&key, assignment->partitions, (size_t)assignment->count,
                sizeof *assignment->partitions, by_partition))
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
    int rc = groups_call(bus, API_DELETE_GROUPS, &request, CONN_WAIT_RESTART | CONN_NOT_IDEMPOTENT,
        delete_error, bus_request_deadline_ns(bus), &response);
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
    int rc = groups_call(bus, API_LEAVE_GROUP, &request, CONN_WAIT_RESTART | CONN_NOT_IDEMPOTENT,
        removal_error, bus_request_deadline_ns(bus), &response);
    if (rc < 0)
        return err_prefix(rc, "cannot remove a member of group %.200s", group);
    int16_t error = removal_error(response->message);
    conn_response_free(&response);
    if (error == BUS_ERR_UNKNOWN_MEMBER_ID)
        return err_set(BUS_ERR_UNKNOWN_MEMBER_ID,
            "group %.200s has no member %.300s: see " BUSCTL " group describe --members", group,
            member);
    return group_error(group, error);
}
