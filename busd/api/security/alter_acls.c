/* SPDX-License-Identifier: Apache-2.0
 * CreateAcls and DeleteAcls. Each ACL waits for the disk, so they are processed in time slices.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/record.h"
#include "protocol/wire.h"

#include <string.h>

enum { TEXT_BYTES = 300 };

static void
log_acl_change(const struct api_request *r, const char *what, const struct acl_binding *rule)
{
    char text[TEXT_BYTES];
    acl_format(rule, text, sizeof text);
    trace(TRACE_NOTICE, "%s (%s) %s the ACL \"%s\"", r->session->name,
        authorize_principal(r->api, r->session), what, text);
}

/* ---- CreateAcls ----------------------------------------------------------------------------- */

static int
create_acl(struct api_request *r, const struct create_acls_request_creation *requested)
{
    struct controller *controller = r->api->deps.controller;
    const struct acl_binding rule = {
        .resource = (enum acl_resource)requested->resource_type,
        .pattern = (enum acl_pattern)requested->resource_pattern_type,
        .name = requested->resource_name,
        .principal = requested->principal,
        .host = requested->host,
        .operation = (enum acl_operation)requested->operation,
        .permission = (enum acl_permission)requested->permission_type,
    };
    struct metadata_record record = {.type = METADATA_ACL_ADD, .acl = &rule};
    int rc = check_cluster_admin(r, "change ACLs");
    if (rc == 0)
        rc = acl_check(&rule);
    if (rc == 0)
        rc = acl_check_host(rule.host);
    /* Creating an ACL that already exists succeeds. */
    if (rc == 0 && acl_set_find(&request_cluster(r)->acls, &rule))
        return 0;
    if (rc == 0)
        rc = controller_new_id(&record.id);
    if (rc == 0)
        rc = controller_propose_and_wait(controller, &record);
    if (rc == 0)
        log_acl_change(r, "added", &rule);
    return rc;
}

static int
continue_create(struct api_request *r)
{
    const struct create_acls_request *request = r->message;
    struct create_acls_response *out = r->response;
    int64_t since_ms = request_now_ms(r);
    r->wake = continue_create;
    while (out->results_count < request->creations_count) {
        int32_t i = out->results_count++;
        int rc = create_acl(r, &request->creations[i]);
        out->results[i].error_code = request_error_code(r, rc);
        out->results[i].error_message = rc < 0 ? request_error_text(r) : NULL;
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

int
handle_create_acls(struct api_request *r)
{
    const struct create_acls_request *request = r->message;
    struct create_acls_response *out = r->response;
    out->results = wire_array(
        &create_acls_response_result_schema, &r->arena, (size_t)request->creations_count);
    return out->results ? continue_create(r) : -BUS_ERR_NO_MEMORY;
}

/* ---- DeleteAcls ----------------------------------------------------------------------------- */

/** The ACLs that matched the current filter when it was evaluated. */
struct acl_deletion {
    struct uuid *ids;
    size_t count, at;
    bool begun;
};

static struct acl_binding
filter_of(const struct delete_acls_request_filter *requested)
{
    return (struct acl_binding){
        .resource = (enum acl_resource)requested->resource_type_filter,
        .pattern = (enum acl_pattern)requested->pattern_type_filter,
        .name = requested->resource_name_filter,
        .principal = requested->principal_filter,
        .host = requested->host_filter,
        .operation = (enum acl_operation)requested->operation,
        .permission = (enum acl_permission)requested->permission_type,
    };
}

/**
 * Collects the ACLs that match a filter. Returns 0, NO_MEMORY or the error for the filter's result.
 */
static int
find_matches(struct api_request *r, const struct delete_acls_request_filter *requested,
    struct delete_acls_response_result *out)
{
    const struct acl_set *set = &request_cluster(r)->acls;
    struct acl_deletion *deletion = r->state;
    struct acl_binding filter = filter_of(requested);
    *deletion = (struct acl_deletion){.begun = true};
    int rc = check_cluster_admin(r, "change ACLs");
    if (rc == 0)
        rc = acl_check_filter(&filter);
    if (rc < 0)
        return rc;
    deletion->ids = arena_array(&r->arena, set->count, sizeof *deletion->ids);
    if (!deletion->ids)
        return -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < set->count; i++)
        if (acl_matches(&filter, &set->items[i]->binding))
            deletion->ids[deletion->count++] = set->items[i]->id;
    out->matching_acls =
        wire_array(&delete_acls_response_result_acl_schema, &r->arena, deletion->count);
    return out->matching_acls ? 0 : -BUS_ERR_NO_MEMORY;
}

static int
fill_matching_acl(struct api_request *r, const struct acl_binding *rule,
    struct delete_acls_response_result_acl *out)
{
    out->resource_type = (int8_t)rule->resource;
    out->pattern_type = (int8_t)rule->pattern;
    out->resource_name = arena_string(&r->arena, rule->name, strlen(rule->name));
    out->principal = arena_string(&r->arena, rule->principal, strlen(rule->principal));
    out->host = arena_string(&r->arena, rule->host, strlen(rule->host));
    out->operation = (int8_t)rule->operation;
    out->permission_type = (int8_t)rule->permission;
    return out->resource_name && out->principal && out->host ? 0 : -BUS_ERR_NO_MEMORY;
}

/** Deletes one ACL, unless another request has deleted it meanwhile. */
static int
delete_one(struct api_request *r, const struct uuid *id, struct delete_acls_response_result *out)
{
    struct metadata_record record = {.type = METADATA_ACL_REMOVE, .id = *id};
    const struct acl *acl = acl_set_find_by_id(&request_cluster(r)->acls, id);
    if (!acl)
        return 0;
    struct delete_acls_response_result_acl *entry = &out->matching_acls[out->matching_acls_count];
    int rc = fill_matching_acl(r, &acl->binding, entry);
    if (rc < 0)
        return rc;
    /* The removal frees the ACL, so log the copy in the response. */
    struct acl_binding removed = acl->binding;
    removed.name = entry->resource_name;
    removed.principal = entry->principal;
    removed.host = entry->host;
    out->matching_acls_count++;
    rc = controller_propose_and_wait(r->api->deps.controller, &record);
    if (rc == 0)
        log_acl_change(r, "removed", &removed);
    entry->error_code = request_error_code(r, rc);
    entry->error_message = rc < 0 ? request_error_text(r) : NULL;
    return 0;
}

/**
 * Processes the current filter for one time slice. Returns 0, the error for the filter's result, or
 * NO_MEMORY, which fails the request.
 */
static int
delete_some(struct api_request *r, const struct delete_acls_request_filter *requested,
    struct delete_acls_response_result *out, bool *ended)
{
    struct acl_deletion *deletion = r->state;
    int64_t since_ms = request_now_ms(r);
    int rc = deletion->begun ? 0 : find_matches(r, requested, out);
    *ended = false;
    while (rc == 0 && deletion->at < deletion->count) {
        rc = delete_one(r, &deletion->ids[deletion->at++], out);
        if (rc == 0 && request_yields(r, since_ms))
            return 0;
    }
    *ended = true;
    return rc;
}

static int
continue_delete(struct api_request *r)
{
    const struct delete_acls_request *request = r->message;
    struct delete_acls_response *out = r->response;
    struct acl_deletion *deletion = r->state;
    r->wake = continue_delete;
    while (out->filter_results_count < request->filters_count) {
        int32_t i = out->filter_results_count;
        bool ended;
        int rc = delete_some(r, &request->filters[i], &out->filter_results[i], &ended);
        if (rc == -BUS_ERR_NO_MEMORY)
            return rc;
        out->filter_results[i].error_code = request_error_code(r, rc);
        out->filter_results[i].error_message = rc < 0 ? request_error_text(r) : NULL;
        if (!ended)
            return HANDLED_PARKED;
        out->filter_results_count++;
        deletion->begun = false;
    }
    return HANDLED_DONE;
}

int
handle_delete_acls(struct api_request *r)
{
    const struct delete_acls_request *request = r->message;
    struct delete_acls_response *out = r->response;
    r->state = arena_alloc(&r->arena, sizeof(struct acl_deletion));
    out->filter_results =
        wire_array(&delete_acls_response_result_schema, &r->arena, (size_t)request->filters_count);
    return r->state && out->filter_results ? continue_delete(r) : -BUS_ERR_NO_MEMORY;
}
