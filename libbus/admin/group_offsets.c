/* SPDX-License-Identifier: Apache-2.0
 * Admin API: groups' committed offsets, with each partition's log offsets and lag.
 */
#include "admin/group_request.h"
#include "base/array.h"
#include "base/err.h"
#include "client/list_offsets.h"

#include <bus/groups.h>
#include <stdlib.h>
#include <string.h>

struct bus_commits {
    struct response_list responses; /* the items' strings point into these */
    struct bus_commit_state *items; /* owned */
    size_t count, capacity;
};

static int
compare_partitions(const char *topic, int32_t partition, const char *other, int32_t other_partition)
{
    int order = strcmp(topic, other);
    return order != 0 ? order : (partition > other_partition) - (partition < other_partition);
}

/* ---- committed offsets ----------------------------------------------------------------------- */

static int16_t
fetch_error(const void *message)
{
    const struct offset_fetch_response *response = message;
    for (int32_t i = 0; i < response->groups_count; i++)
        if (response->groups[i].error_code == BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS)
            return BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
    return 0;
}

static int
add_item(struct bus_commits *commits, const struct bus_commit_state *item)
{
    if (!ARRAY_RESERVE(commits->items, commits->capacity, commits->count + 1))
        return -BUS_ERR_NO_MEMORY;
    commits->items[commits->count++] = *item;
    return 0;
}

static int
add_partition(struct bus_commits *commits, const char *group, const char *topic,
    const struct offset_fetch_response_group_topic_partition *from)
{
    const struct bus_commit_state item = {.group = group,
        .topic = topic,
        .metadata = from->metadata ? from->metadata : "",
        .offset = from->committed_offset,
        .partition = from->partition_index,
        .leader_epoch = from->committed_leader_epoch};
    return add_item(commits, &item);
}

/* Adds the item for a group that cannot be read. An empty topic name marks it. */
static int
add_group_error(struct bus_commits *commits, const char *group, int16_t error)
{
    const struct bus_commit_state item = {.group = group,
        .topic = "",
        .metadata = "",
        .offset = -1,
        .log_start_offset = -1,
        .end_offset = -1,
        .lag = -1,
        .partition = -1,
        .leader_epoch = -1,
        .error = error};
    return add_item(commits, &item);
}

static bool
is_group_error(const struct bus_commit_state *item)
{
    return item->error != 0 && item->topic[0] == '\0';
}

/* Returns the error of the first group that busd rejected, or 0. */
static int
first_group_error(const struct bus_commits *commits)
{
    for (size_t i = 0; i < commits->count; i++)
        if (is_group_error(&commits->items[i]))
            return group_error(commits->items[i].group, (int16_t)commits->items[i].error);
    return 0;
}

static int
by_partition(const void *a, const void *b)
{
    const struct bus_commit_state *left = a, *right = b;
    return compare_partitions(left->topic, left->partition, right->topic, right->partition);
}

static int
add_group(struct bus_commits *commits, const struct offset_fetch_response_group *group)
{
    size_t first = commits->count;
    int rc = 0;
    if (group->error_code)
        return add_group_error(commits, group->group_id, group->error_code);
    for (int32_t i = 0; rc == 0 && i < group->topics_count; i++) {
        const struct offset_fetch_response_group_topic *topic = &group->topics[i];
        for (int32_t j = 0; rc == 0 && j < topic->partitions_count; j++)
            if (topic->partitions[j].error_code == 0 && topic->partitions[j].committed_offset >= 0)
                rc = add_partition(commits, group->group_id, topic->name, &topic->partitions[j]);
    }
    if (rc == 0 && commits->count > first)
        qsort(commits->items + first, commits->count - first, sizeof *commits->items, by_partition);
    return rc;
}

static int
fetch_chunk(struct bus *bus, const char *const *names, size_t count, int64_t deadline_ns,
    struct bus_commits *commits)
{
    struct offset_fetch_request_group groups[GROUPS_PER_REQUEST];
    for (size_t i = 0; i < count; i++)
        groups[i] = (struct offset_fetch_request_group){
            .group_id = names[i], .member_epoch = -1, .topics_count = -1};
    struct offset_fetch_request request = {
        .group_id = "", .topics_count = -1, .groups = groups, .groups_count = (int32_t)count};
    struct conn_response *response;
    int rc = groups_call(bus, API_OFFSET_FETCH, &request, CONN_WAIT_RESTART | CONN_RETRY,
        fetch_error, deadline_ns, &response);
    if (rc == 0)
        rc = response_list_add(&commits->responses, response);
    if (rc < 0)
        return rc;
    const struct offset_fetch_response *body = response->message;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        bool has_result =
            i < (size_t)body->groups_count && strcmp(body->groups[i].group_id, names[i]) == 0;
        rc = has_result ? add_group(commits, &body->groups[i]) : group_missing_result(names[i]);
    }
    return rc;
}

/* ---- log start and end offsets --------------------------------------------------------------- */

static int
by_query(const void *a, const void *b)
{
    const struct bus_offset_query *left = a, *right = b;
    return compare_partitions(left->topic, left->partition, right->topic, right->partition);
}

/* Lists the distinct partitions in sorted order. Returns their number. */
static size_t
list_partitions(const struct bus_commits *commits, struct bus_offset_query *queries)
{
    size_t count = 0, all = 0;
    for (size_t i = 0; i < commits->count; i++)
        if (!is_group_error(&commits->items[i]))
            queries[all++] = (struct bus_offset_query){
                .topic = commits->items[i].topic, .partition = commits->items[i].partition};
    qsort(queries, all, sizeof *queries, by_query);
    for (size_t i = 0; i < all; i++)
        if (count == 0 || by_query(&queries[count - 1], &queries[i]) != 0)
            queries[count++] = queries[i];
    return count;
}

static void
set_ends(struct bus_commit_state *item, const struct bus_offset_query *start,
    const struct bus_offset_query *end)
{
    item->error = start->error ? start->error : end->error;
    item->log_start_offset = item->error ? -1 : start->offset;
    item->end_offset = item->error ? -1 : end->offset;
    item->lag = end->offset > item->offset ? end->offset - item->offset : 0;
    if (item->error)
        item->lag = -1;
}

static int
find_ends(struct bus *bus, struct bus_commits *commits, int64_t deadline_ns)
{
    if (commits->count == 0)
        return 0;
    struct bus_offset_query *starts = calloc(commits->count, 2 * sizeof *starts);
    if (!starts)
        return err_no_memory();
    size_t count = list_partitions(commits, starts);
    struct bus_offset_query *ends = starts + count;
    for (size_t i = 0; i < count; i++) {
        starts[i].timestamp_ms = BUS_OFFSET_BEGINNING;
        ends[i] = starts[i];
        ends[i].timestamp_ms = BUS_OFFSET_END;
    }
    int rc = count > 0 ? list_offsets_many(bus, starts, 2 * count, deadline_ns) : 0;
    for (size_t i = 0; rc == 0 && i < commits->count; i++) {
        const struct bus_offset_query key = {
            .topic = commits->items[i].topic, .partition = commits->items[i].partition};
        if (is_group_error(&commits->items[i]))
            continue;
        const struct bus_offset_query *start =
            bsearch(&key, starts, count, sizeof *starts, by_query);
        set_ends(&commits->items[i], start, start + count);
    }
    free(starts);
    return rc;
}

/* ---- the snapshot --------------------------------------------------------------------------- */

int
bus_commits_fetch(
    struct bus *bus, const char *const *groups, size_t count, struct bus_commits **commits)
{
    int64_t deadline_ns = bus_request_deadline_ns(bus);
    *commits = NULL;
    struct bus_commits *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();
    int rc = 0;
    for (size_t at = 0; rc == 0 && at < count; at += GROUPS_PER_REQUEST) {
        size_t left = count - at;
        rc = fetch_chunk(bus, groups + at, left < GROUPS_PER_REQUEST ? left : GROUPS_PER_REQUEST,
            deadline_ns, snapshot);
    }
    if (rc == 0)
        rc = find_ends(bus, snapshot, deadline_ns);
    if (rc < 0)
        bus_commits_free(&snapshot);
    *commits = snapshot;
    return snapshot ? first_group_error(snapshot) : rc;
}

void
bus_commits_free(struct bus_commits **commits)
{
    struct bus_commits *old = *commits;
    *commits = NULL;
    if (!old)
        return;
    response_list_fini(&old->responses);
    free(old->items);
    free(old);
}

size_t
bus_commits_count(const struct bus_commits *commits)
{
    return commits->count;
}

int
bus_commits_get(const struct bus_commits *commits, size_t index, struct bus_commit_state *state)
{
    if (index >= commits->count)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %zu offsets", commits->count);
    *state = commits->items[index];
    return 0;
}
