/* SPDX-License-Identifier: Apache-2.0
 * DeleteTopics and CreatePartitions.
 */
#include "api/request/checks.h"
#include "api/request/duplicates.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "base/err.h"
#include "config/settings.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "partition/topic_deletion.h"
#include "protocol/wire.h"

#include <string.h>

enum { DISABLED_FROM_VERSION = 3 }; /* first version with TOPIC_DELETION_DISABLED */

/* ---- DeleteTopics --------------------------------------------------------------------------- */

static int
find_to_delete(struct api_request *r, const char *name, const struct uuid *id,
    const struct topic_image **topic)
{
    if (!settings_bool(&request_cluster(r)->settings, BROKER_DELETE_TOPIC_ENABLE))
        return err_set(r->header.api_version < DISABLED_FROM_VERSION
                           ? BUS_ERR_INVALID_REQUEST
                           : BUS_ERR_TOPIC_DELETION_DISABLED,
            "topic deletion is disabled: set delete.topic.enable=true");
    if (duplicates_contain(r->state, name))
        return err_set(BUS_ERR_INVALID_REQUEST, "the request lists topic %s twice", name);
    static const struct uuid none;
    bool has_id = memcmp(id, &none, sizeof none) != 0;
    if ((name != NULL) == has_id)
        return err_set(BUS_ERR_INVALID_REQUEST, "specify either a topic name or a topic id");
    *topic = has_id ? request_find_topic_by_id(r, id) : request_find_topic(r, name);
    if (!*topic)
        return has_id ? -BUS_ERR_UNKNOWN_TOPIC_ID : request_missing_topic(r, name);
    return check_topic_acl(r, ACL_DELETE, (*topic)->name, "delete", false);
}

static void
delete_one(struct api_request *r, struct delete_topics_response_topic *out, const char *name,
    const struct uuid *id)
{
    const struct topic_image *topic = NULL;
    out->name = name;
    out->topic_id = *id;
    int rc = find_to_delete(r, name, id, &topic);
    if (rc == 0) {
        struct metadata_record record = {.type = METADATA_TOPIC_DELETE, .id = topic->id};
        out->topic_id = topic->id;
        out->name = arena_string(&r->arena, topic->name, strlen(topic->name));
        rc = topic_deletions_prepare(&r->api->deps.cache->deletions, topic);
        if (rc == 0)
            rc = controller_propose_and_wait(r->api->deps.controller, &record);
    }
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
}

/** Deletes topics in time slices, because each one waits for the disk. */
static int
continue_delete(struct api_request *r)
{
    static const struct uuid none;
    const struct delete_topics_request *request = r->message;
    struct delete_topics_response *out = r->response;
    int64_t since_ms = request_now_ms(r);
    int32_t count = request->topics_count + request->topic_names_count;
    r->wake = continue_delete;
    while (out->responses_count < count) {
        int32_t i = out->responses_count++;
        if (i < request->topics_count)
            delete_one(
                r, &out->responses[i], request->topics[i].name, &request->topics[i].topic_id);
        else
            delete_one(
                r, &out->responses[i], request->topic_names[i - request->topics_count], &none);
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

int
handle_delete_topics(struct api_request *r)
{
    const struct delete_topics_request *request = r->message;
    struct delete_topics_response *out = r->response;
    size_t count = (size_t)request->topics_count + (size_t)request->topic_names_count;
    struct duplicates *duplicates = arena_alloc(&r->arena, sizeof *duplicates);
    out->responses = wire_array(&delete_topics_response_topic_schema, &r->arena, count);
    if (!duplicates || !out->responses || duplicates_init(duplicates, &r->arena, count) < 0)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < request->topics_count; i++)
        duplicates_add(duplicates, request->topics[i].name);
    for (int32_t i = 0; i < request->topic_names_count; i++)
        duplicates_add(duplicates, request->topic_names[i]);
    duplicates_sort(duplicates);
    r->state = duplicates;
    return continue_delete(r);
}

/* ---- CreatePartitions ----------------------------------------------------------------------- */

static int
check_assignments(const struct api_request *r,
    const struct create_partitions_request_topic *requested, const struct topic_image *topic)
{
    if (requested->assignments_count < 0)
        return 0;
    if (requested->assignments_count != requested->count - topic->partition_count)
        return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
            "topic %s would gain %d partitions, but the assignment lists %d", topic->name,
            requested->count - topic->partition_count, requested->assignments_count);
    for (int32_t i = 0; i < requested->assignments_count; i++) {
        int rc = placement_check(
            r, requested->assignments[i].broker_ids, requested->assignments[i].broker_ids_count);
        if (rc < 0)
            return rc;
    }
    return 0;
}

static int
add_partitions(struct api_request *r, int32_t index)
{
    const struct create_partitions_request *request = r->message;
    const struct create_partitions_request_topic *requested = &request->topics[index];
    struct controller *controller = r->api->deps.controller;
    int rc = check_topic_acl(r, ACL_ALTER, requested->name, "add partitions to", false);
    if (rc < 0)
        return rc;
    if (duplicates_contain(r->state, requested->name))
        return err_set(
            BUS_ERR_INVALID_REQUEST, "the request lists topic %s twice", requested->name);
    const struct topic_image *topic = request_find_topic(r, requested->name);
    if (!topic)
        return request_missing_topic(r, requested->name);
    /* Groups are mapped to partitions by the partition count. */
    if (topic_name_is_internal(topic->name))
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "cannot add partitions to topic %s: it is internal to busd, and its partition count is "
            "fixed",
            topic->name);
    if (requested->count <= topic->partition_count)
        return err_set(BUS_ERR_INVALID_PARTITIONS,
            "topic %s already has %d partitions: the count can only increase, but %d was requested",
            topic->name, topic->partition_count, requested->count);
    rc = check_assignments(r, requested, topic);
    if (rc < 0)
        return rc;
    struct metadata_record record = {
        .type = METADATA_TOPIC_ADD_PARTITIONS,
        .id = topic->id,
        .count = requested->count,
        .replicas = placement_choose(r),
    };
    return request->validate_only ? controller_check(controller, &record)
                                  : controller_propose_and_wait(controller, &record);
}

/** Adds partitions to topics in time slices, because each topic waits for the disk. */
static int
continue_add_partitions(struct api_request *r)
{
    const struct create_partitions_request *request = r->message;
    struct create_partitions_response *out = r->response;
    int64_t since_ms = request_now_ms(r);
    r->wake = continue_add_partitions;
    while (out->results_count < request->topics_count) {
        int32_t i = out->results_count++;
        int rc = add_partitions(r, i);
        out->results[i].name = request->topics[i].name;
        out->results[i].error_code = request_error_code(r, rc);
        out->results[i].error_message = rc < 0 ? request_error_text(r) : NULL;
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

int
handle_create_partitions(struct api_request *r)
{
    const struct create_partitions_request *request = r->message;
    struct create_partitions_response *out = r->response;
    struct duplicates *duplicates = arena_alloc(&r->arena, sizeof *duplicates);
    out->results = wire_array(
        &create_partitions_response_result_schema, &r->arena, (size_t)request->topics_count);
    if (!duplicates || !out->results ||
        duplicates_init(duplicates, &r->arena, (size_t)request->topics_count) < 0)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < request->topics_count; i++)
        duplicates_add(duplicates, request->topics[i].name);
    duplicates_sort(duplicates);
    r->state = duplicates;
    return continue_add_partitions(r);
}
