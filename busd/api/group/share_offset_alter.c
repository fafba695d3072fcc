/* SPDX-License-Identifier: Apache-2.0
 * AlterShareGroupOffsets and DeleteShareGroupOffsets (KIP-932). Both need a group without members,
 * and respond once their changes are stored.
 */
#include "api/group/group_authorize.h"
#include "api/group/queue_defaults.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "coordinator/group/coordinator.h"
#include "metadata/image.h"
#include "protocol/wire.h"
#include "share/share.h"

#include <inttypes.h>

struct change {
    struct share_wait wait;
    int16_t *error_code; /* of the whole response */
    const char **error_message;
};

static int
reject(struct api_request *r, int rc)
{
    const struct change *change = r->state;
    *change->error_code = coordinator_error_code(r, coordinator_error(rc));
    *change->error_message = request_error_text(r);
    return HANDLED_DONE;
}

static int
await_store(struct api_request *r)
{
    const struct change *change = r->state;
    /* wait.group is set until the wait has ended. */
    if (change->wait.group && request_now_ms(r) < r->deadline_ms)
        return HANDLED_PARKED;
    if (!change->wait.group && change->wait.result == 0)
        return HANDLED_DONE;
    return reject(
        r, err_set(change->wait.group ? BUS_ERR_REQUEST_TIMED_OUT : BUS_ERR_NOT_COORDINATOR,
               "the change is not stored yet, but may still take effect"));
}

static void
end_change(struct api_request *r)
{
    share_wait_cancel(&((struct change *)r->state)->wait);
}

static bool
begin_change(struct api_request *r, int16_t *error_code, const char **error_message)
{
    struct change *change = r->state = arena_alloc(&r->arena, sizeof *change);
    if (!change)
        return false;

    change->error_code = error_code;
    change->error_message = error_message;
    r->wake = await_store;
    r->end = end_change;
    r->deadline_ms =
        request_now_ms(r) + settings_int(&request_cluster(r)->settings, BROKER_REQUEST_TIMEOUT_MS);
    return true;
}

static int
store_change(struct api_request *r, struct share_group *group)
{
    share_wait_begin(&((struct change *)r->state)->wait, group, &r->task);
    return await_store(r);
}

static int
check_group(const struct api_request *r, const char *id, enum acl_operation operation)
{
    const struct share_group *group = coordinator_find_share(r, id);
    enum bus_err error = id[0] ? coordinator_check_share_group(r, id) : BUS_ERR_INVALID_GROUP_ID;
    if (!error)
        error = coordinator_check_access(r, id, operation);
    if (error)
        return err_set(error, "share group %.200s: %s", id, bus_err_text((int)error));
    if (group && group->members)
        return err_set(
            BUS_ERR_NON_EMPTY_GROUP, "share group %.200s has members: stop its workers first", id);
    return 0;
}

static int
find_topic(const struct api_request *r, const char *name, const struct topic_image **topic)
{
    *topic = request_find_topic(r, name);
    if (!*topic)
        return request_missing_topic(r, name);

    /* An administrator creates the group of a queue or service whose records it may not read. */
    return request_is_admin(r) ? 0 : check_topic_read(r, *topic);
}

/* ---- AlterShareGroupOffsets ------------------------------------------------------------------ */

static int
reset_partition(struct api_request *r, struct share_group *group, const struct topic_image *topic,
    const struct alter_share_group_offsets_request_topic_partition *requested)
{
    if (!image_find_partition(topic, requested->partition_index))
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "topic %s has no partition %" PRId32,
            topic->name, requested->partition_index);
    if (requested->start_offset < 0)
        return err_set(BUS_ERR_INVALID_REQUEST, "the start offset must not be negative");

    const struct share_reset reset = {
        topic->id, requested->partition_index, requested->start_offset, r->session->account};
    return share_entries_reset(&r->api->deps.shares->entries, group, &reset);
}

static int
reset_topic(struct api_request *r, struct share_group *group,
    const struct alter_share_group_offsets_request_topic *requested,
    struct alter_share_group_offsets_response_topic *out)
{
    const struct topic_image *topic;
    int topic_rc = find_topic(r, requested->topic_name, &topic);
    if (topic_rc == 0)
        topic_rc = coordinator_check_share_topic(r, group->id, topic->name);

    out->topic_name = requested->topic_name;
    out->topic_id = topic_rc == 0 ? topic->id : out->topic_id;
    out->partitions =
        arena_array(&r->arena, (size_t)requested->partitions_count, sizeof *out->partitions);
    if (!out->partitions)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < requested->partitions_count; i++) {
        int rc =
            topic_rc < 0 ? topic_rc : reset_partition(r, group, topic, &requested->partitions[i]);
        out->partitions[out->partitions_count++] =
            (struct alter_share_group_offsets_response_topic_partition){
                requested->partitions[i].partition_index, request_error_code(r, rc),
                rc < 0 ? request_error_text(r) : NULL};
    }
    return 0;
}

int
handle_alter_share_group_offsets(struct api_request *r)
{
    const struct alter_share_group_offsets_request *request = r->message;
    struct alter_share_group_offsets_response *out = r->response;
    struct share_group *group;
    size_t partition_count = 0;
    out->responses = arena_array(&r->arena, (size_t)request->topics_count, sizeof *out->responses);
    if (!out->responses || !begin_change(r, &out->error_code, &out->error_message))
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < request->topics_count; i++)
        partition_count += (size_t)request->topics[i].partitions_count;
    int rc = check_partition_count(r, partition_count);
    if (rc == 0)
        rc = check_group(r, request->group_id, ACL_READ);
    if (rc == 0)
        rc = queue_find_or_create(r, "queue", request->group_id, &group);
    if (rc < 0)
        return reject(r, rc);

    for (int32_t i = 0; i < request->topics_count; i++)
        if (reset_topic(r, group, &request->topics[i], &out->responses[out->responses_count++]) < 0)
            return -BUS_ERR_NO_MEMORY;
    return store_change(r, group);
}

/* ---- DeleteShareGroupOffsets ----------------------------------------------------------------- */

static int
delete_topic(struct api_request *r, const struct share_group *group,
    struct delete_share_group_offsets_response_topic *out)
{
    const struct topic_image *topic;
    int rc = find_topic(r, out->topic_name, &topic);
    if (rc < 0)
        return rc;

    out->topic_id = topic->id;
    struct share_topic *entries = share_topic_find(group, &topic->id);
    if (!entries)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "share group %.200s has no offsets for topic %s", group->id, topic->name);
    share_entries_delete(&r->api->deps.shares->entries, entries);
    return 0;
}

int
handle_delete_share_group_offsets(struct api_request *r)
{
    const struct delete_share_group_offsets_request *request = r->message;
    struct delete_share_group_offsets_response *out = r->response;
    struct share_group *group = coordinator_find_share(r, request->group_id);
    out->responses = arena_array(&r->arena, (size_t)request->topics_count, sizeof *out->responses);
    if (!out->responses || !begin_change(r, &out->error_code, &out->error_message))
        return -BUS_ERR_NO_MEMORY;

    int rc = check_topic_count(r, request->topics_count);
    if (rc < 0 || (rc = check_group(r, request->group_id, ACL_DELETE)) < 0)
        return reject(r, rc);
    if (!group)
        return reject(r, -(int)coordinator_missing(r, request->group_id));

    for (int32_t i = 0; i < request->topics_count; i++) {
        struct delete_share_group_offsets_response_topic *topic =
            &out->responses[out->responses_count++];
        topic->topic_name = request->topics[i].topic_name;
        rc = delete_topic(r, group, topic);
        topic->error_code = request_error_code(r, rc);
        topic->error_message = rc < 0 ? request_error_text(r) : NULL;
    }
    return store_change(r, group);
}
