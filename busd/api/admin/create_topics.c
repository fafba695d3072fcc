/* SPDX-License-Identifier: Apache-2.0
 * CreateTopics.
 */
#include "api/admin/create_topics.h"
#include "api/request/authorize.h"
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

/* ---- names with a pending deletion ----------------------------------------------------------- */

/** Fails if files of a deleted topic with this name still occupy the new topic's directories. */
static int
check_no_pending_deletion(const struct api_request *r, const char *name)
{
    if (!topic_deletions_contain(&r->api->deps.cache->deletions, name))
        return 0;
    return err_set(BUS_ERR_REQUEST_TIMED_OUT,
        "the files of the previous topic %s are still being deleted: try again, and see the busd "
        "log if this persists",
        name);
}

static bool
has_to_wait(const struct api_request *r)
{
    const struct create_topics_request *request = r->message;
    for (int32_t i = 0; i < request->topics_count; i++)
        if (topic_deletions_contain(&r->api->deps.cache->deletions, request->topics[i].name) &&
            check_topic_create(r, request->topics[i].name) == 0)
            return true;
    return false;
}

/** Returns true if the request must be parked until a pending deletion completes. */
static bool
wait_for_names(struct api_request *r)
{
    const struct create_topics_request *request = r->message;
    if (!has_to_wait(r))
        return false;
    request_wait(r, &r->api->deps.cache->deletions.waiters);
    if (r->wake)
        return request_now_ms(r) < r->deadline_ms;
    int64_t limit_ms = settings_int(&request_cluster(r)->settings, BROKER_REQUEST_TIMEOUT_MS);
    bool shorter = request->timeout_ms >= 0 && request->timeout_ms < limit_ms;
    r->deadline_ms = request_now_ms(r) + (shorter ? request->timeout_ms : limit_ms);
    r->wake = handle_create_topics;
    return true;
}

/* ---- creating a topic ------------------------------------------------------------------------ */

/** Checks that the assignment lists each partition exactly once, in any order. */
static int
check_partitions(struct api_request *r, const struct create_topics_request_topic *requested)
{
    int32_t count = requested->assignments_count;
    bool *seen = arena_array(&r->arena, (size_t)count, sizeof *seen);
    if (!seen)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < count; i++) {
        int32_t partition = requested->assignments[i].partition_index;
        if (partition < 0 || partition >= count || seen[partition])
            return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
                "an assignment of %d partitions must list each of 0 to %d exactly once: partition "
                "%d is repeated or out of range",
                count, count - 1, partition);
        seen[partition] = true;
    }
    return 0;
}

static int
take_assignments(struct api_request *r, const struct create_topics_request_topic *requested,
    struct metadata_record *record)
{
    if (requested->num_partitions != -1 || requested->replication_factor != -1)
        return err_set(BUS_ERR_INVALID_REQUEST, "the partition count and replication factor must "
                                                "be -1 when a replica assignment is given");
    int rc = check_partitions(r, requested);
    for (int32_t i = 0; i < requested->assignments_count && rc == 0; i++)
        rc = placement_check(
            r, requested->assignments[i].broker_ids, requested->assignments[i].broker_ids_count);
    record->count = requested->assignments_count;
    return rc;
}

static int
take_counts(const struct api_request *r, const struct create_topics_request_topic *requested,
    struct metadata_record *record)
{
    const struct settings *settings = &request_cluster(r)->settings;
    record->count = requested->num_partitions == -1
                        ? (int32_t)settings_int(settings, BROKER_NUM_PARTITIONS)
                        : requested->num_partitions;
    return placement_check_factor(r, requested->replication_factor);
}

/** Copies the settings that have a value; a null value means the default, like an omitted one. */
static int
take_settings(struct api_request *r, const struct create_topics_request_topic *requested,
    struct metadata_record *record)
{
    struct setting_change *settings =
        arena_array(&r->arena, (size_t)requested->configs_count, sizeof *settings);
    if (!settings)
        return -BUS_ERR_NO_MEMORY;
    record->settings = settings;
    for (int32_t i = 0; i < requested->configs_count; i++) {
        const struct create_topics_request_topic_config *config = &requested->configs[i];
        if (config->value)
            settings[record->setting_count++] =
                (struct setting_change){config->name, config->value, SETTING_OP_SET};
    }
    return 0;
}

static int
make_record(struct api_request *r, const struct create_topics_request_topic *requested,
    struct metadata_record *record)
{
    *record = (struct metadata_record){.type = METADATA_TOPIC_CREATE, .name = requested->name};
    record->replicas = placement_choose(r);
    int rc = topic_check_name(requested->name);
    if (rc == 0)
        rc = requested->assignments_count > 0 ? take_assignments(r, requested, record)
                                              : take_counts(r, requested, record);
    if (rc == 0)
        rc = take_settings(r, requested, record);
    return rc == 0 ? controller_new_id(&record->id) : rc;
}

/** Reports the settings that the topic has, or would have; for version 5 and later. */
static int
fill_settings(struct api_request *r, const struct metadata_record *record,
    struct create_topics_response_topic *out)
{
    struct settings layer;
    settings_init(&layer, &setting_table_topic, SETTING_FROM_TOPIC, &request_cluster(r)->settings);
    int rc = 0;
    for (size_t i = 0; i < record->setting_count && rc == 0; i++)
        rc = settings_set_named(&layer, record->settings[i].name, record->settings[i].value);
    out->configs = wire_array(
        &create_topics_response_topic_config_schema, &r->arena, setting_table_topic.count);
    if (!out->configs)
        rc = -BUS_ERR_NO_MEMORY;
    for (unsigned index = 0; index < setting_table_topic.count && rc == 0; index++) {
        char buffer[SETTING_FORMAT_BYTES];
        const char *value = settings_format(&layer, index, buffer);
        struct create_topics_response_topic_config *config = &out->configs[out->configs_count++];
        config->name = setting_table_topic.defs[index].name;
        config->value = arena_string(&r->arena, value, strlen(value));
        config->config_source = (int8_t)settings_source(&layer, index);
    }
    settings_fini(&layer);
    return rc;
}

static int
create_topic(struct api_request *r, const struct create_topics_request_topic *requested,
    struct create_topics_response_topic *out)
{
    const struct create_topics_request *request = r->message;
    struct controller *controller = r->api->deps.controller;
    struct metadata_record record;
    int rc = make_record(r, requested, &record);
    if (rc == 0)
        rc = check_access_settings(r, record.settings, record.setting_count);
    if (rc == 0)
        rc = check_no_pending_deletion(r, requested->name);
    if (rc == 0)
        rc = request->validate_only ? controller_check(controller, &record)
                                    : controller_propose_and_wait(controller, &record);
    if (rc < 0)
        return rc;
    out->num_partitions = record.count;
    out->replication_factor = (int16_t)record.replicas.count;
    if (!request->validate_only)
        out->topic_id = record.id;
    if (r->header.api_version < 5)
        return 0;
    out->configs_count = 0;
    return fill_settings(r, &record, out);
}

static void
create_and_report(struct api_request *r, const struct create_topics_request_topic *requested,
    struct create_topics_response_topic *out)
{
    out->name = requested->name;
    out->configs_count = -1;
    int rc = check_topic_create(r, requested->name);
    if (rc == 0 && duplicates_contain(r->state, requested->name))
        rc = err_set(BUS_ERR_INVALID_REQUEST, "the request lists topic %s twice", requested->name);
    if (rc == 0)
        rc = create_topic(r, requested, out);
    out->error_code = request_error_code(r, rc);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    if (rc == -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        out->topic_config_error_code = BUS_ERR_TOPIC_AUTHORIZATION_FAILED;
}

/** Creates topics in time slices, because each one waits for the disk. */
static int
continue_create(struct api_request *r)
{
    const struct create_topics_request *request = r->message;
    struct create_topics_response *out = r->response;
    int64_t since_ms = request_now_ms(r);
    r->wake = continue_create;
    while (out->topics_count < request->topics_count) {
        create_and_report(r, &request->topics[out->topics_count], &out->topics[out->topics_count]);
        out->topics_count++;
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

static int
begin_create(struct api_request *r)
{
    const struct create_topics_request *request = r->message;
    struct create_topics_response *out = r->response;
    struct duplicates *duplicates = arena_alloc(&r->arena, sizeof *duplicates);
    out->topics =
        wire_array(&create_topics_response_topic_schema, &r->arena, (size_t)request->topics_count);
    if (!duplicates || !out->topics ||
        duplicates_init(duplicates, &r->arena, (size_t)request->topics_count) < 0)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < request->topics_count; i++)
        duplicates_add(duplicates, request->topics[i].name);
    duplicates_sort(duplicates);
    r->state = duplicates;
    return continue_create(r);
}

int
handle_create_topics(struct api_request *r)
{
    return wait_for_names(r) ? HANDLED_PARKED : begin_create(r);
}

int
topics_auto_create(struct api_request *r, const char *name)
{
    struct controller *controller = r->api->deps.controller;
    struct metadata_record record = {
        .type = METADATA_TOPIC_CREATE,
        .name = name,
        .count = (int32_t)settings_int(&request_cluster(r)->settings, BROKER_NUM_PARTITIONS),
        .replicas = placement_choose(r),
    };
    int rc = topic_name_is_internal(name)
                 ? err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
                       "topic %s is internal to busd, which creates it when needed", name)
                 : check_no_pending_deletion(r, name);
    /* Unless an ACL says otherwise, auto.create.topics.enable allows this for every client. */
    if (rc == 0 && !authorize(r, ACL_CREATE, ACL_CLUSTER, ACL_CLUSTER_NAME, true) &&
        check_topic_acl(r, ACL_CREATE, name, "create", false) < 0)
        rc = -BUS_ERR_TOPIC_AUTHORIZATION_FAILED;
    if (rc == 0)
        rc = controller_new_id(&record.id);
    return rc == 0 ? controller_propose_and_wait(controller, &record) : rc;
}
