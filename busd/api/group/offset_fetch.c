/* SPDX-License-Identifier: Apache-2.0
 * OffsetFetch. Every response is built in the multi-group layout and then converted for older
 * versions, which request a single group.
 */
#include "api/group/group_authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "coordinator/group/coordinator.h"
#include "protocol/messages.h"
#include "protocol/wire.h"

#include <bus/errors.h>
#include <string.h>

enum { ONE_GROUP_UNTIL_VERSION = 7 };

/* ---- listed partitions ----------------------------------------------------------------------- */

static void
fill_partition(struct offset_fetch_response_group_topic_partition *entry, int32_t partition,
    const struct offsets_position *position)
{
    *entry = (struct offset_fetch_response_group_topic_partition){
        .partition_index = partition,
        .committed_offset = position ? position->offset : -1,
        .committed_leader_epoch = position ? position->leader_epoch : -1,
        .metadata = position ? position->metadata : "",
    };
}

static int
fill_topic(struct api_request *r, const char *group,
    const struct offset_fetch_request_group_topic *requested, enum bus_err error,
    struct offset_fetch_response_group_topic *out)
{
    out->name = requested->name;
    out->partitions = wire_array(&offset_fetch_response_group_topic_partition_schema, &r->arena,
        (size_t)requested->partition_indexes_count);
    if (!out->partitions)
        return -BUS_ERR_NO_MEMORY;
    if (!error && !coordinator_may_read(r, requested->name))
        error = BUS_ERR_TOPIC_AUTHORIZATION_FAILED;
    for (; out->partitions_count < requested->partition_indexes_count; out->partitions_count++) {
        int32_t partition = requested->partition_indexes[out->partitions_count];
        struct offset_fetch_response_group_topic_partition *entry =
            &out->partitions[out->partitions_count];
        struct offsets_position position;
        bool found = !error && offsets_find(r->api->deps.offsets, group, requested->name, partition,
                                   &position);
        fill_partition(entry, partition, found ? &position : NULL);
        entry->error_code = coordinator_error_code(r, error);
    }
    return 0;
}

static int
fill_named(struct api_request *r, const struct offset_fetch_request_group *requested,
    enum bus_err error, struct offset_fetch_response_group *out)
{
    out->topics = wire_array(
        &offset_fetch_response_group_topic_schema, &r->arena, (size_t)requested->topics_count);
    if (!out->topics)
        return -BUS_ERR_NO_MEMORY;
    int rc = 0;
    for (int32_t i = 0; i < requested->topics_count && rc == 0; i++)
        rc = fill_topic(r, requested->group_id, &requested->topics[i], error,
            &out->topics[out->topics_count++]);
    return rc;
}

/* ---- all partitions -------------------------------------------------------------------------- */

/**
 * Collects a group's offsets, which arrive ordered by topic: one pass counts, a second fills in.
 */
struct collector {
    struct api_request *r;
    struct offset_fetch_response_group *out;
    struct offset_fetch_response_group_topic_partition *entries; /* shared by all topics */
    size_t count;
};

static int
count_partition(
    void *context, const char *name, int32_t partition, const struct offsets_position *position)
{
    struct collector *w = context;
    (void)name;
    (void)partition;
    (void)position;
    w->count++;
    return 0;
}

static int
start_topic(struct collector *w, const char *name)
{
    struct offset_fetch_response_group *out = w->out;
    struct offset_fetch_response_group_topic *topic = &out->topics[out->topics_count];
    topic->name = arena_string(&w->r->arena, name, strlen(name));
    topic->partitions = w->entries;
    if (!topic->name)
        return -BUS_ERR_NO_MEMORY;
    out->topics_count++;
    return 0;
}

/** Adds an offset, omitting topics that the client may not read. */
static int
add_partition(
    void *context, const char *name, int32_t partition, const struct offsets_position *position)
{
    struct collector *w = context;
    struct offset_fetch_response_group *out = w->out;
    if (!coordinator_may_read(w->r, name))
        return 0;
    bool is_next =
        out->topics_count == 0 || strcmp(out->topics[out->topics_count - 1].name, name) != 0;
    if (is_next && start_topic(w, name) < 0)
        return -BUS_ERR_NO_MEMORY;
    struct offset_fetch_response_group_topic *topic = &out->topics[out->topics_count - 1];
    fill_partition(&topic->partitions[topic->partitions_count++], partition, position);
    w->entries++;
    return 0;
}

static int
fill_all(struct api_request *r, const char *group, struct offset_fetch_response_group *out)
{
    struct collector w = {.r = r, .out = out};
    int rc = offsets_each(r->api->deps.offsets, group, count_partition, &w);
    if (rc < 0)
        return rc;
    out->topics = wire_array(&offset_fetch_response_group_topic_schema, &r->arena, w.count);
    w.entries = wire_array(&offset_fetch_response_group_topic_partition_schema, &r->arena, w.count);
    if (!out->topics || !w.entries)
        return -BUS_ERR_NO_MEMORY;
    return offsets_each(r->api->deps.offsets, group, add_partition, &w);
}

/* ---- the request ---------------------------------------------------------------------------- */

static int
fill_group(struct api_request *r, const struct offset_fetch_request_group *requested,
    struct offset_fetch_response_group *out)
{
    enum bus_err error = coordinator_ready(r->api->deps.coordinator, requested->group_id);
    if (!error)
        error = coordinator_check_acls(r, requested->group_id, ACL_DESCRIBE);
    out->group_id = requested->group_id;
    out->error_code = coordinator_error_code(r, error);
    if (requested->topics_count >= 0)
        return fill_named(r, requested, error, out);
    return error ? 0 : fill_all(r, requested->group_id, out);
}

static int
fetch_several(struct api_request *r)
{
    const struct offset_fetch_request *request = r->message;
    struct offset_fetch_response *out = r->response;
    out->groups =
        wire_array(&offset_fetch_response_group_schema, &r->arena, (size_t)request->groups_count);
    struct duplicates whole; /* groups requested in full; repeats would amplify the response */
    if (!out->groups || duplicates_init(&whole, &r->arena, (size_t)request->groups_count) < 0)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < request->groups_count; i++)
        duplicates_add(
            &whole, request->groups[i].topics_count < 0 ? request->groups[i].group_id : NULL);
    duplicates_sort(&whole);
    int rc = 0;
    for (int32_t i = 0; i < request->groups_count && rc == 0; i++) {
        const struct offset_fetch_request_group *requested = &request->groups[i];
        struct offset_fetch_response_group *entry = &out->groups[out->groups_count++];
        entry->group_id = requested->group_id;
        if (requested->topics_count < 0 && duplicates_contain(&whole, requested->group_id))
            entry->error_code = BUS_ERR_INVALID_REQUEST;
        else
            rc = fill_group(r, requested, entry);
    }
    return rc < 0 ? rc : HANDLED_DONE;
}

static int
convert_single_request(struct api_request *r, struct offset_fetch_request_group *requested)
{
    const struct offset_fetch_request *request = r->message;
    requested->group_id = request->group_id;
    requested->topics_count = request->topics_count;
    if (request->topics_count < 0)
        return 0;
    requested->topics = wire_array(
        &offset_fetch_request_group_topic_schema, &r->arena, (size_t)request->topics_count);
    for (int32_t i = 0; requested->topics && i < request->topics_count; i++)
        requested->topics[i] = (struct offset_fetch_request_group_topic){request->topics[i].name,
            request->topics[i].partition_indexes, request->topics[i].partition_indexes_count};
    return requested->topics ? 0 : -BUS_ERR_NO_MEMORY;
}

static int
convert_single_response(struct api_request *r, const struct offset_fetch_response_group *group)
{
    struct offset_fetch_response *out = r->response;
    out->error_code = group->error_code;
    out->topics =
        wire_array(&offset_fetch_response_topic_schema, &r->arena, (size_t)group->topics_count);
    for (; out->topics && out->topics_count < group->topics_count; out->topics_count++) {
        const struct offset_fetch_response_group_topic *from = &group->topics[out->topics_count];
        struct offset_fetch_response_topic *to = &out->topics[out->topics_count];
        to->name = from->name;
        to->partitions = wire_array(&offset_fetch_response_topic_partition_schema, &r->arena,
            (size_t)from->partitions_count);
        if (!to->partitions)
            return -BUS_ERR_NO_MEMORY;
        to->partitions_count = from->partitions_count;
        for (int32_t i = 0; i < from->partitions_count; i++)
            to->partitions[i] = (struct offset_fetch_response_topic_partition){
                from->partitions[i].partition_index, from->partitions[i].committed_offset,
                from->partitions[i].committed_leader_epoch, from->partitions[i].metadata,
                from->partitions[i].error_code};
    }
    return out->topics ? HANDLED_DONE : -BUS_ERR_NO_MEMORY;
}

int
handle_offset_fetch(struct api_request *r)
{
    struct offset_fetch_request_group requested = {0};
    struct offset_fetch_response_group group = {0};
    if (r->header.api_version > ONE_GROUP_UNTIL_VERSION)
        return fetch_several(r);
    int rc = convert_single_request(r, &requested);
    if (rc == 0)
        rc = fill_group(r, &requested, &group);
    return rc < 0 ? rc : convert_single_response(r, &group);
}
