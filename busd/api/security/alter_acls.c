/* SPDX-License-Identifier: Apache-2.0
 * CreateAcls and DeleteAcls. Each ACL is one metadata record.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/proposal_iter.h"
#include "base/err.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "metadata/record.h"
#include "protocol/wire.h"
#include "security/topic_access.h"

#include <string.h>

enum { TEXT_BYTES = 300 };

static void
trace_acl_change(const struct api_request *r, const char *what, const struct acl_binding *rule)
{
    char text[TEXT_BYTES];
    acl_format(rule, text, sizeof text);
    trace(TRACE_NOTICE, "%s (%s) %s the ACL \"%s\"", r->session->name,
        authorize_principal(r->api, r->session), what, text);
}

/* ---- CreateAcls ----------------------------------------------------------------------------- */

/**
 * Rejects a deny ACL that names a Unix user by its uid, and so would silently deny nothing. Unlike
 * an access list, an ACL matches a user by its number only if it has no name.
 */
static int
check_not_uid(const struct api_request *r, const char *user)
{
    const struct user_resolver *names = r->api->deps.names;
    const struct user_set *logins = &request_cluster(r)->users;
    char name[API_PRINCIPAL_BYTES];
    uint32_t uid;

    /* A number may also be the name of a SASL user. */
    if (user[strspn(user, "0123456789")] != '\0' || user_set_find(logins, user, SCRAM_SHA_256) ||
        user_set_find(logins, user, SCRAM_SHA_512))
        return 0;

    if (!names->name_of || !names->uid_of(names->context, user, 0, &uid) ||
        !names->name_of(names->context, uid, name, sizeof name) || strcmp(name, user) == 0)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "principal User:%s does not match the Unix user with that uid: write User:%s", user, name);
}

static int
prepare_creation(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct create_acls_request *request = r->message;
    const struct create_acls_request_creation *requested = &request->creations[index];
    struct acl_binding *rule = proposal_iter_context(r);
    *rule = (struct acl_binding){
        .resource = (enum acl_resource)requested->resource_type,
        .pattern = (enum acl_pattern)requested->resource_pattern_type,
        .name = requested->resource_name,
        .principal = requested->principal,
        .host = requested->host,
        .operation = (enum acl_operation)requested->operation,
        .permission = (enum acl_permission)requested->permission_type,
    };
    *record = (struct metadata_record){.type = METADATA_ACL_ADD, .acl = rule};

    int rc = check_cluster_admin(r, "change ACLs");
    if (rc == 0)
        rc = acl_check(rule);
    if (rc == 0)
        rc = acl_check_effect(rule);
    if (rc == 0 && rule->permission == ACL_DENY)
        rc = check_not_uid(r, rule->principal + strlen("User:"));
    if (rc < 0)
        return rc;

    /* Creating an ACL that already exists succeeds. */
    return acl_set_find(&request_cluster(r)->acls, rule) ? PROPOSAL_NONE
                                                         : controller_new_id(&record->id);
}

static int
finish_creation(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    struct create_acls_response *out = r->response;
    if (delta)
        trace_acl_change(r, "added", &delta->acl->binding);
    if (rc == -BUS_ERR_DUPLICATE_RESOURCE) /* another request has created it first */
        rc = 0;
    out->results_count++;
    out->results[index].error_code = request_error_code(r, rc);
    out->results[index].error_message = rc < 0 ? request_error_text(r) : NULL;
    return 0;
}

int
handle_create_acls(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_creation, .finish = finish_creation};
    const struct create_acls_request *request = r->message;
    struct create_acls_response *out = r->response;
    const struct proposal_iter iter = {.ops = &ops,
        .count = request->creations_count,
        .context = arena_alloc(&r->arena, sizeof(struct acl_binding))};
    out->results = wire_array(
        &create_acls_response_result_schema, &r->arena, (size_t)request->creations_count);
    return out->results && iter.context ? proposal_iter_run(r, &iter) : -BUS_ERR_NO_MEMORY;
}

/* ---- DeleteAcls ----------------------------------------------------------------------------- */

/** The ACLs that matched the current filter when it was evaluated. */
struct acl_deletion {
    struct uuid *ids;
    size_t count, at;
    bool begun;
    struct delete_acls_response_result_acl *entry; /* of the ACL that is being deleted */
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
    struct acl_deletion *deletion = proposal_iter_context(r);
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

/** Prepares the deletion of the next ACL that matched the filter and still exists. */
static int
prepare_deletion(struct api_request *r, int32_t index, struct metadata_record *record)
{
    const struct delete_acls_request *request = r->message;
    struct delete_acls_response *response = r->response;
    struct delete_acls_response_result *out = response->filter_results + index;
    struct acl_deletion *deletion = proposal_iter_context(r);
    const struct acl *acl = NULL;

    int rc = deletion->begun ? 0 : find_matches(r, &request->filters[index], out);
    while (rc == 0 && !acl && deletion->at < deletion->count)
        acl = acl_set_find_by_id(&request_cluster(r)->acls, &deletion->ids[deletion->at++]);
    if (!acl)
        return rc < 0 ? rc : PROPOSAL_NONE;

    *record = (struct metadata_record){.type = METADATA_ACL_REMOVE, .id = acl->id};
    deletion->entry = &out->matching_acls[out->matching_acls_count++];
    return fill_matching_acl(r, &acl->binding, deletion->entry);
}

/** Reports the outcome for one ACL or, after the last one, for the filter. */
static int
finish_deletion(struct api_request *r, int32_t index, int rc, const struct metadata_delta *delta)
{
    struct delete_acls_response *out = r->response;
    struct acl_deletion *deletion = proposal_iter_context(r);
    if (rc == -BUS_ERR_NO_MEMORY)
        return rc;

    if (delta)
        trace_acl_change(r, "removed", &delta->acl->binding);
    if (rc == -BUS_ERR_RESOURCE_NOT_FOUND) /* another request has deleted it first */
        rc = 0;

    int16_t code = request_error_code(r, rc);
    const char *message = rc < 0 ? request_error_text(r) : NULL;
    if (deletion->entry) {
        deletion->entry->error_code = code;
        deletion->entry->error_message = message;
        deletion->entry = NULL;
        return PROPOSAL_AGAIN;
    }

    out->filter_results_count++;
    out->filter_results[index].error_code = code;
    out->filter_results[index].error_message = message;
    deletion->begun = false;
    return 0;
}

int
handle_delete_acls(struct api_request *r)
{
    static const struct proposal_iter_ops ops = {
        .prepare = prepare_deletion, .finish = finish_deletion};
    const struct delete_acls_request *request = r->message;
    struct delete_acls_response *out = r->response;
    const struct proposal_iter iter = {.ops = &ops,
        .count = request->filters_count,
        .context = arena_alloc(&r->arena, sizeof(struct acl_deletion))};
    out->filter_results =
        wire_array(&delete_acls_response_result_schema, &r->arena, (size_t)request->filters_count);
    return out->filter_results && iter.context ? proposal_iter_run(r, &iter) : -BUS_ERR_NO_MEMORY;
}
