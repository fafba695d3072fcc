/* SPDX-License-Identifier: Apache-2.0
 * IncrementalAlterConfigs, and AlterConfigs, which replaces the overrides. Each resource becomes
 * one metadata record, so its changes apply atomically.
 */
#include "api/admin/config_resource.h"
#include "api/admin/declaration.h"
#include "api/admin/group_config.h"
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "config/protection.h"
#include "config/settings.h"
#include "metadata/group_settings.h"
#include "metadata/image.h"
#include "metadata/shared_static.h"
#include "protocol/wire.h"
#include "text/ttl_setting.h"

#include <stdio.h>
#include <string.h>

/** The changes to one resource, allocated from the arena. */
struct change_list {
    struct setting_change *items;
    size_t count;
};

/**
 * Rejects the paths of certificates. With a wrong one in the metadata, busd could not start again,
 * and so the setting could not be removed.
 */
static int
check_no_paths(const struct change_list *changes)
{
    for (size_t i = 0; i < changes->count; i++) {
        int id = settings_find(&setting_table_broker, changes->items[i].name);
        if (changes->items[i].op != SETTING_OP_DELETE &&
            (id == BROKER_SSL_CERTIFICATE_LOCATION || id == BROKER_SSL_KEY_LOCATION ||
                id == BROKER_SSL_CA_LOCATION))
            return err_set(BUS_ERR_INVALID_CONFIG,
                "%s names a file on one host: set it in busd.conf and send SIGHUP to busd",
                changes->items[i].name);
    }
    return 0;
}

/**
 * Returns true if only the lists of throttled replicas change. Kafka's tools set those on every
 * topic that they move, and they have no effect on an internal topic, so they need no super user
 * there.
 */
static bool
changes_only_throttles(const struct change_list *changes)
{
    for (size_t i = 0; i < changes->count; i++) {
        int id = settings_find(&setting_table_topic, changes->items[i].name);
        if (id != TOPIC_LEADER_REPLICATION_THROTTLED_REPLICAS &&
            id != TOPIC_FOLLOWER_REPLICATION_THROTTLED_REPLICAS)
            return false;
    }
    return changes->count > 0;
}

/**
 * Keeps a Kafka client from extending the ttl of a table, which would bring its expired keys back.
 * libbus deletes those first; see delete_revivable() in libbus/admin/configs.c.
 */
[[nodiscard]] static int
check_ttl(const struct topic_image *topic, const struct change_list *changes)
{
    const struct settings *settings = &topic->settings;
    int64_t ttl_ms = settings_retention_ms(settings);
    char buffer[SETTING_FORMAT_BYTES];
    const char *times = settings_stored(settings, TOPIC_MESSAGE_TIMESTAMP_TYPE, buffer);
    bool has_policy = settings_list_has(settings, TOPIC_CLEANUP_POLICY, "compact") &&
                      settings_list_has(settings, TOPIC_CLEANUP_POLICY, "delete");
    bool has_append_times = times && strcmp(times, "LogAppendTime") == 0;
    if (topic->partition_count != 1 || !has_policy || !has_append_times || ttl_ms <= 0)
        return 0;

    for (size_t i = 0; i < changes->count; i++) {
        const struct setting_change *change = &changes->items[i];
        const char *value = change->value;
        if (change->op == SETTING_OP_SUBTRACT && strstr(value, "delete"))
            value = "compact";
        else if (change->op == SETTING_OP_SUBTRACT || change->op == SETTING_OP_APPEND)
            continue;

        if (setting_may_extend_ttl(change->name, value, ttl_ms))
            return err_set(BUS_ERR_POLICY_VIOLATION,
                "this change of %s would bring back the expired keys of table %s: run " BUSCTL
                " table alter --ttl instead",
                change->name, topic->name);
    }
    return 0;
}

static enum metadata_record_type
alter_record_type(const struct resource *resource)
{
    switch (resource->type) {
    case RESOURCE_TOPIC:
        return METADATA_TOPIC_ALTER;
    case RESOURCE_GROUP:
        return METADATA_GROUP_ALTER;
    default:
        return METADATA_BROKER_ALTER;
    }
}

/**
 * Fills in the record, and makes the checks that depend on which settings change. Returns 0,
 * PROPOSAL_WAIT for a group, or an error.
 */
static int
make_record(struct api_request *r, const struct resource *resource,
    const struct change_list *changes, struct metadata_record *record)
{
    *record = (struct metadata_record){
        .type = alter_record_type(resource),
        .name = resource->type == RESOURCE_GROUP ? resource->name : NULL,
        .node = resource->node,
        .settings = changes->items,
        .setting_count = changes->count,
    };
    if (resource->topic)
        record->id = resource->topic->id;

    /* An ACL does not suffice to change an internal topic: check_topic_acl() requires a super user
     * there. The right to change a group depends on the topics that it reads, and only a broker has
     * settings that name files. */
    int rc = 0;
    if (resource->topic && topic_name_is_internal(resource->name) &&
        !changes_only_throttles(changes))
        rc = check_topic_acl(r, ACL_ALTER_CONFIGS, resource->name, "change the settings of", false);
    if (rc == 0)
        rc = check_access_settings(r, changes->items, changes->count);
    if (rc == 0 && resource->topic && r->session->listener_kind != API_LISTENER_UNIX)
        rc = check_ttl(resource->topic, changes);
    if (rc == 0 && resource->type == RESOURCE_GROUP)
        return group_config_authorize(r, record);
    return rc < 0 || resource->type != RESOURCE_BROKER ? rc : check_no_paths(changes);
}

/** Lists the values that users have chosen for a group, as far as `text` has room. */
static void
format_group_settings(const struct api_request *r, const char *group, char *text, size_t capacity)
{
    struct settings settings = image_group_layer(request_cluster(r), group);
    size_t used = 0;

    snprintf(text, capacity, "; it now has the default settings");
    for (unsigned id = 0; id < settings.table->count && used < capacity; id++) {
        char buffer[SETTING_FORMAT_BYTES];
        if (settings_is_set(&settings, id) && !settings_is_implicit(&settings, id))
            used += (size_t)snprintf(text + used, capacity - used, "%s %s=%.100s",
                used == 0 ? "; it now has" : ",", settings.table->defs[id].name,
                settings_format(&settings, id, buffer));
    }
}

/**
 * Logs the client that has made a change. Every broker logs the values of a topic or a broker when
 * it applies them, but those of a group are logged only here.
 */
static void
trace_client(const struct api_request *r, const char *name, const struct metadata_delta *delta)
{
    if (!delta || !delta->committed)
        return;

    const char *kind = delta->type == METADATA_TOPIC_ALTER ? "topic" : "broker";
    char values[800] = "";
    if (delta->type == METADATA_GROUP_ALTER) {
        kind = "group";
        format_group_settings(r, name, values, sizeof values);
    }

    trace(TRACE_NOTICE, "%s %s: changed by %s (%s), client id \"%.100s\"%s", kind,
        name[0] ? name : "settings", r->session->name, authorize_principal(r->api, r->session),
        r->header.client_id ? r->header.client_id : "", values);
}

/**
 * Returns the error code for a result. The record names a topic by its id, but the client by its
 * name, so a topic that was deleted meanwhile is reported as an unknown name.
 */
static int16_t
error_code_of(struct api_request *r, int rc, const char *name)
{
    return request_error_code(
        r, rc == -BUS_ERR_UNKNOWN_TOPIC_ID ? request_unknown_topic(r, name) : rc);
}

static int
alloc_changes(struct api_request *r, struct change_list *changes, size_t count)
{
    changes->items = arena_array(&r->arena, count, sizeof *changes->items);
    changes->count = 0;
    return changes->items ? 0 : -BUS_ERR_NO_MEMORY;
}

static int
reject_too_many(void)
{
    return err_set(BUS_ERR_INVALID_REQUEST, "too many settings in one request: the maximum is %d",
        METADATA_SETTINGS_MAX);
}

/** Adds a change, rejecting duplicate names. The list is short; see METADATA_SETTINGS_MAX. */
static int
add_change(struct change_list *changes, const char *name, const char *value, enum setting_op op)
{
    for (size_t i = 0; i < changes->count; i++)
        if (strcmp(changes->items[i].name, name) == 0)
            return err_set(BUS_ERR_INVALID_REQUEST, "the request lists setting %s twice", name);
    if (changes->count == METADATA_SETTINGS_MAX)
        return reject_too_many();
    changes->items[changes->count++] = (struct setting_change){name, value, op};
    return 0;
}

/* ---- duplicate resources --------------------------------------------------------------------- */

/** Returns the key of a resource for the check of duplicates, or NULL if out of memory. */
static const char *
name_of(struct api_request *r, int8_t type, const char *name)
{
    return arena_format(&r->arena, "%d:%s", type, name);
}

/**
 * Runs `iter` over the resources of a request, with a detector of duplicates as its context.
 * `key_at` returns name_of() for the resource at an index.
 */
static int
alter_resources(struct api_request *r, struct proposal_iter iter,
    const char *(*key_at)(struct api_request *r, int32_t index))
{
    struct duplicates *duplicates = arena_alloc(&r->arena, sizeof *duplicates);
    if (!duplicates || duplicates_init(duplicates, &r->arena, (size_t)iter.count) != 0)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < iter.count; i++)
        duplicates_add(duplicates, key_at(r, i));
    duplicates_sort(duplicates);

    iter.context = duplicates;
    return proposal_iter_run(r, &iter);
}

static int
check_not_duplicate(struct api_request *r, int8_t type, const char *name)
{
    const char *full = name_of(r, type, name);
    if (!full)
        return -BUS_ERR_NO_MEMORY;
    if (!duplicates_contain(proposal_iter_context(r), full))
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST, "the request lists resource \"%s\" twice", name);
}

/** Authorizes a change of a resource, rejects duplicates and looks the resource up. */
static int
resolve_resource(struct api_request *r, int8_t type, const char *name, struct resource *resource)
{
    int rc = resource_authorize(r, ACL_ALTER_CONFIGS, type, name);
    if (rc == 0)
        rc = check_not_duplicate(r, type, name);
    return rc < 0 ? rc : resource_find(r, type, name, resource);
}

/* ---- IncrementalAlterConfigs ---------------------------------------------------------------- */

static int
check_operation(const struct incremental_alter_configs_request_resource_config *config)
{
    if (config->config_operation < SETTING_OP_SET || config->config_operation > SETTING_OP_SUBTRACT)
        return err_set(BUS_ERR_INVALID_REQUEST, "setting %s: invalid operation %d", config->name,
            config->config_operation);
    if (!config->value && config->config_operation != SETTING_OP_DELETE)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "setting %s has no value: use operation 1 (DELETE) to restore the default",
            config->name);
    return 0;
}

/**
 * Returns true for the deletion of an unknown setting by a Kafka client. Kafka ignores those, and
 * tools of other versions send them. On the Unix socket it is probably a typo, and is reported.
 */
static bool
is_ignored_delete(const struct api_request *r, const struct setting_table *table,
    const struct incremental_alter_configs_request_resource_config *config)
{
    return config->config_operation == SETTING_OP_DELETE &&
           r->session->listener_kind != API_LISTENER_UNIX && settings_find(table, config->name) < 0;
}

static int
list_increments(struct api_request *r, const struct setting_table *table,
    const struct incremental_alter_configs_request_resource *requested, struct change_list *changes)
{
    /* Ignored deletions count too, because an unknown name is compared with every known one. */
    int rc = requested->configs_count > METADATA_SETTINGS_MAX
                 ? reject_too_many()
                 : alloc_changes(r, changes, METADATA_SETTINGS_MAX);
    for (int32_t i = 0; i < requested->configs_count && rc == 0; i++) {
        const struct incremental_alter_configs_request_resource_config *c = &requested->configs[i];
        rc = check_operation(c);
        if (rc == 0 && !is_ignored_delete(r, table, c))
            rc = add_change(changes, c->name,
                c->config_operation == SETTING_OP_DELETE ? NULL : c->value,
                (enum setting_op)c->config_operation);
    }
    return rc;
}

/**
 * Turns an APPEND or a SUBTRACT into a SET of its result, if the list comes from this broker's own
 * configuration file. A cluster would apply the change to the default instead, and so enable items
 * that the file omits.
 */
static int
resolve_list_change(
    struct api_request *r, const struct settings *current, struct setting_change *change)
{
    int found = settings_find(current->table, change->name);
    if (found < 0 || change->op == SETTING_OP_SET || change->op == SETTING_OP_DELETE)
        return 0;

    unsigned id = (unsigned)found;
    if (settings_source(current, id) != SETTING_FROM_STATIC ||
        setting_is_shared(current->table->parent_first + id))
        return 0;

    char buffer[SETTING_FORMAT_BYTES];
    struct settings result;
    settings_init(&result, current->table, current->source, current);
    int rc = settings_alter(&result, id, change->op, change->value);
    if (rc == 0) {
        change->op = SETTING_OP_SET;
        change->value = arena_format(&r->arena, "%s", settings_stored(&result, id, buffer));
    }
    settings_fini(&result);
    return change->value ? rc : err_no_memory();
}

/** Prepares the changes that a program's declaration of a queue makes to its group. */
static int
prepare_declaration(struct api_request *r,
    const struct incremental_alter_configs_request_resource *requested,
    struct metadata_record *record, const char **differences)
{
    const char *name = requested->resource_name;

    /* A client that may only describe the group may still declare it. Its changes are then not
     * made, but listed as differences. */
    if (!authorize(r, ACL_DESCRIBE, ACL_GROUP, name, true)) {
        int rc = resource_authorize(r, ACL_ALTER_CONFIGS, RESOURCE_GROUP, name);
        if (rc < 0)
            return rc;
    }

    struct resource group;
    struct change_list changes;
    int rc = resource_find(r, RESOURCE_GROUP, name, &group);
    if (rc == 0)
        rc = list_increments(r, group.settings.table, requested, &changes);
    if (rc == 0)
        rc = declaration_filter_changes(r, &group, changes.items, &changes.count, differences);
    if (rc != 0)
        return rc;
    return changes.count == 0 ? PROPOSAL_NONE : make_record(r, &group, &changes, record);
}

static bool
is_declaration(const struct api_request *r, int32_t index)
{
    const struct incremental_alter_configs_request *request = r->message;
    return request->is_declaration && r->session->listener_kind == API_LISTENER_UNIX &&
           request->resources[index].resource_type == RESOURCE_GROUP;
}

static int
prepare_increments(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct incremental_alter_configs_request *request = r->message;
    const struct incremental_alter_configs_request_resource *requested = &request->resources[index];
    struct incremental_alter_configs_response *response = r->response;
    auto out = response->responses + index;
    if (is_declaration(r, index))
        return prepare_declaration(r, requested, record, &out->differences);

    struct resource resource;
    struct change_list changes;
    int rc = resolve_resource(r, requested->resource_type, requested->resource_name, &resource);
    if (rc == 0)
        rc = list_increments(r, resource.settings.table, requested, &changes);
    for (size_t i = 0; rc == 0 && i < changes.count; i++)
        rc = resolve_list_change(r, &resource.settings, &changes.items[i]);
    return rc < 0 ? rc : make_record(r, &resource, &changes, record);
}

static bool
is_group_declared(struct api_request *r, int32_t index)
{
    return is_declaration(r, index) &&
           prepare_increments(r, index, &(struct metadata_record){0}) == PROPOSAL_NONE;
}

static int
finish_increments(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    const struct incremental_alter_configs_request *request = r->message;
    struct incremental_alter_configs_response *response = r->response;
    struct incremental_alter_configs_response_response *out =
        &response->responses[response->responses_count++];

    /* A declaration replaces no value that a user has chosen. It is part of creating a queue, which
     * has its own line in the log. */
    if (!is_declaration(r, index))
        trace_client(r, request->resources[index].resource_name, delta);

    out->resource_type = request->resources[index].resource_type;
    out->resource_name = request->resources[index].resource_name;
    out->error_code = error_code_of(r, rc, out->resource_name);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return 0;
}

static const char *
increment_key_at(struct api_request *r, int32_t index)
{
    const struct incremental_alter_configs_request *request = r->message;
    return name_of(
        r, request->resources[index].resource_type, request->resources[index].resource_name);
}

int
handle_incremental_alter_configs(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {.prepare = prepare_increments,
        .finish = finish_increments,
        .is_declared = is_group_declared};
    const struct incremental_alter_configs_request *request = r->message;
    struct incremental_alter_configs_response *out = r->response;
    out->responses = wire_array(&incremental_alter_configs_response_response_schema, &r->arena,
        (size_t)request->resources_count);
    if (!out->responses)
        return -BUS_ERR_NO_MEMORY;

    const struct proposal_iter iter = {
        .ops = &ops, .count = request->resources_count, .validate_only = request->validate_only};
    return alter_resources(r, iter, increment_key_at);
}

/* ---- AlterConfigs --------------------------------------------------------------------------- */

static bool
is_listed(const struct change_list *changes, const char *name)
{
    for (size_t i = 0; i < changes->count; i++)
        if (strcmp(changes->items[i].name, name) == 0)
            return true;
    return false;
}

/** Returns true if a replacement merely repeats the value of storage.type, which is fixed. */
static bool
repeats_fixed(const struct settings *settings, const char *name, const char *value)
{
    char buffer[SETTING_FORMAT_BYTES];
    return settings->table == &setting_table_topic &&
           strcmp(name, setting_table_topic.defs[TOPIC_STORAGE_TYPE].name) == 0 &&
           strcmp(value, settings_format(settings, TOPIC_STORAGE_TYPE, buffer)) == 0;
}

/**
 * Resets the overrides that the request does not list. Keeps the protections (config/protection.h),
 * and the values that a restore has copied from a configuration file.
 */
static int
list_others(
    const struct api_request *r, const struct resource *resource, struct change_list *changes)
{
    const struct settings *settings = &resource->settings;
    int rc = 0;
    for (unsigned index = 0; index < settings->table->count && rc == 0; index++) {
        const char *name = settings->table->defs[index].name;

        bool is_from_file =
            resource->type == RESOURCE_BROKER && shared_static_is_copy(request_cluster(r), index);
        if (resource_has_value(r, resource, index) && !is_from_file &&
            !settings_survives_replacement(settings, index) && !is_listed(changes, name))
            rc = add_change(changes, name, NULL, SETTING_OP_DELETE);
    }
    return rc;
}

static int
list_replacement(struct api_request *r, const struct resource *resource,
    const struct alter_configs_request_resource *requested, struct change_list *changes)
{
    int rc = alloc_changes(r, changes, METADATA_SETTINGS_MAX);
    for (int32_t i = 0; i < requested->configs_count && rc == 0; i++) {
        const struct alter_configs_request_resource_config *config = &requested->configs[i];
        if (config->value && !repeats_fixed(&resource->settings, config->name, config->value))
            rc = add_change(changes, config->name, config->value, SETTING_OP_SET);
    }

    bool is_internal = resource->topic && topic_name_is_internal(resource->topic->name);
    return rc < 0 || is_internal ? rc : list_others(r, resource, changes);
}

static int
prepare_replacement(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct alter_configs_request *request = r->message;
    const struct alter_configs_request_resource *requested = &request->resources[index];
    struct resource resource;
    struct change_list changes;
    int rc = resolve_resource(r, requested->resource_type, requested->resource_name, &resource);
    if (rc == 0)
        rc = list_replacement(r, &resource, requested, &changes);
    return rc < 0 ? rc : make_record(r, &resource, &changes, record);
}

static int
finish_replacement(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    const struct alter_configs_request *request = r->message;
    struct alter_configs_response *response = r->response;
    struct alter_configs_response_response *out = &response->responses[response->responses_count++];
    trace_client(r, request->resources[index].resource_name, delta);

    out->resource_type = request->resources[index].resource_type;
    out->resource_name = request->resources[index].resource_name;
    out->error_code = error_code_of(r, rc, out->resource_name);
    out->error_message = rc < 0 ? request_error_text(r) : NULL;
    return 0;
}

static const char *
replacement_key_at(struct api_request *r, int32_t index)
{
    const struct alter_configs_request *request = r->message;
    return name_of(
        r, request->resources[index].resource_type, request->resources[index].resource_name);
}

int
handle_alter_configs(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_replacement, .finish = finish_replacement};
    const struct alter_configs_request *request = r->message;
    struct alter_configs_response *out = r->response;
    out->responses = wire_array(
        &alter_configs_response_response_schema, &r->arena, (size_t)request->resources_count);
    if (!out->responses)
        return -BUS_ERR_NO_MEMORY;

    const struct proposal_iter iter = {
        .ops = &ops, .count = request->resources_count, .validate_only = request->validate_only};
    return alter_resources(r, iter, replacement_key_at);
}
