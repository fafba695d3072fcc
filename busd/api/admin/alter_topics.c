/* SPDX-License-Identifier: Apache-2.0
 * DeleteTopics and CreatePartitions.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/placement.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "config/settings.h"
#include "controller/controller.h"
#include "metadata/image.h"
#include "metadata/later_topic.h"
#include "metadata/origin.h"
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
    if (duplicates_contain(proposal_iter_context(r), name))
        return err_set(BUS_ERR_INVALID_REQUEST, "the request lists topic %s twice", name);

    static const struct uuid none;
    bool has_id = memcmp(id, &none, sizeof none) != 0;
    if ((name != NULL) == has_id)
        return err_set(BUS_ERR_INVALID_REQUEST, "specify either a topic name or a topic id");

    *topic = has_id ? request_find_topic_by_id(r, id) : request_find_topic(r, name);
    if (!*topic)
        return has_id ? -BUS_ERR_UNKNOWN_TOPIC_ID : request_missing_topic(r, name);

    int rc = has_id ? check_topic_id(r, *topic) : 0;
    return rc < 0 ? rc : check_topic_acl(r, ACL_DELETE, (*topic)->name, "delete", false);
}

/** Keeps the replies or dead letters of a topic closed, before that topic is deleted. */
static int
prepare_dependent(struct api_request *r, const struct topic_image *dependent,
    const struct setting_change *change, struct metadata_record *record)
{
    struct setting_change *copy = arena_alloc(&r->arena, sizeof *copy);
    const char *value = arena_string(&r->arena, change->value, strlen(change->value));
    if (!copy || !value)
        return -BUS_ERR_NO_MEMORY;

    *copy = *change;
    copy->value = value;
    if (copy->op == SETTING_OP_SET)
        copy->op = SETTING_OP_SET_IMPLICIT;
    *record = (struct metadata_record){
        .type = METADATA_TOPIC_ALTER, .id = dependent->id, .settings = copy, .setting_count = 1};
    return 0;
}

static int
prepare_deletion(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct delete_topics_request *request = r->message;
    struct delete_topics_response *response = r->response;
    struct delete_topics_response_topic *out = response->responses + index;

    response->responses_count = index + 1;
    if (index < request->topics_count) {
        out->name = request->topics[index].name;
        out->topic_id = request->topics[index].topic_id;
    } else {
        out->name = request->topic_names[index - request->topics_count];
    }

    const struct topic_image *topic = NULL;
    int rc = find_to_delete(r, out->name, &out->topic_id, &topic);
    if (rc < 0)
        return rc;

    /* The scheduled jobs go first, so that a new topic of this name cannot get them. */
    const struct topic_image *later = later_topic_find(request_cluster(r), topic);
    if (later) {
        *record = (struct metadata_record){.type = METADATA_TOPIC_DELETE, .id = later->id};
        return 0;
    }

    /* Reply and dead-letter topics would lose the restrictions that they inherit from this topic.
     * Those are first copied to them, one record at a time, until only the deletion remains. */
    struct origin_change change;
    const struct topic_image *dependent = origin_plan_deletion(request_cluster(r), topic, &change);
    if (dependent)
        return prepare_dependent(r, dependent, &change.setting, record);

    *record = (struct metadata_record){.type = METADATA_TOPIC_DELETE, .id = topic->id};
    out->topic_id = topic->id;
    out->name = arena_string(&r->arena, topic->name, strlen(topic->name));
    return 0;
}

static int
finish_deletion(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    const struct delete_topics_request *request = r->message;
    struct delete_topics_response *response = r->response;
    struct delete_topics_response_topic *out = &response->responses[index];

    /* The record has only prepared a dependent topic, or deleted the later topic. */
    if (delta &&
        (delta->type == METADATA_TOPIC_ALTER || !uuid_equal(&delta->topic->id, &out->topic_id)))
        return PROPOSAL_AGAIN;

    /* Another request has deleted the topic first. This client knows it by name. */
    bool by_name = index >= request->topics_count || request->topics[index].name;
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_ID && by_name)
        rc = request_missing_topic(r, out->name);

    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return 0;
}

int
handle_delete_topics(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_deletion, .finish = finish_deletion};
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

    const struct proposal_iter iter = {.ops = &ops,
        .count = (int32_t)count,
        .timeout_ms = request->timeout_ms,
        .context = duplicates};
    return proposal_iter_run(r, &iter);
}

/* ---- CreatePartitions ----------------------------------------------------------------------- */

static int
place_partitions(struct api_request *r, const struct create_partitions_request_topic *requested,
    const struct topic_image *topic, struct metadata_record *record)
{
    if (requested->assignments_count < 0) {
        placement_extend(r, topic, record);
        return 0;
    }

    if (requested->assignments_count != requested->count - topic->partition_count)
        return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
            "topic %s would gain %d partitions, but the assignment lists %d", topic->name,
            requested->count - topic->partition_count, requested->assignments_count);

    size_t count = (size_t)requested->assignments_count;
    struct replica_assignment *all = arena_array(&r->arena, count, sizeof *all);
    int rc = all ? 0 : -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < count && rc == 0; i++)
        rc = placement_assign_new(r, requested->assignments[i].broker_ids,
            requested->assignments[i].broker_ids_count, &all[i]);
    record->assignments = all;
    record->assignment_count = count;
    return rc;
}

static int
prepare_partitions(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct create_partitions_request *request = r->message;
    const struct create_partitions_request_topic *requested = &request->topics[index];
    int rc = check_topic_acl(r, ACL_ALTER, requested->name, "add partitions to", false);
    if (rc < 0)
        return rc;
    if (duplicates_contain(proposal_iter_context(r), requested->name))
        return err_set(
            BUS_ERR_INVALID_REQUEST, "the request lists topic %s twice", requested->name);

    const struct topic_image *topic = request_find_topic(r, requested->name);
    if (!topic)
        return request_missing_topic(r, requested->name);

    /* Groups are mapped to partitions by the partition count, so more would separate them from
     * their stored state. */
    if (topic_name_is_internal(topic->name))
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "cannot add partitions to topic %s: it is internal to busd, and its partition count is "
            "fixed",
            topic->name);
    if (requested->count <= topic->partition_count)
        return err_set(BUS_ERR_INVALID_PARTITIONS,
            "topic %s already has %d partitions: the count can only increase, but %d was requested",
            topic->name, topic->partition_count, requested->count);

    *record = (struct metadata_record){.type = METADATA_TOPIC_ADD_PARTITIONS,
        .id = topic->id,
        .topic.partition_count = requested->count};
    return place_partitions(r, requested, topic, record);
}

static int
finish_partitions(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    const struct create_partitions_request *request = r->message;
    struct create_partitions_response *response = r->response;
    struct create_partitions_response_result *out = &response->results[response->results_count++];
    (void)delta;
    out->name = request->topics[index].name;
    if (rc == -BUS_ERR_UNKNOWN_TOPIC_ID) /* deleted meanwhile */
        rc = request_missing_topic(r, out->name);
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return 0;
}

int
handle_create_partitions(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_partitions, .finish = finish_partitions};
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

    const struct proposal_iter iter = {.ops = &ops,
        .count = request->topics_count,
        .timeout_ms = request->timeout_ms,
        .validate_only = request->validate_only,
        .context = duplicates};
    return proposal_iter_run(r, &iter);
}
