/* SPDX-License-Identifier: Apache-2.0
 * DescribeAcls: lists the ACLs that match a filter, grouped by resource.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "metadata/image.h"
#include "protocol/wire.h"

#include <string.h>

/** Copies a string into the arena, because the ACL may be deleted before the response is sent. */
static const char *
copy(struct api_request *r, const char *text)
{
    return arena_string(&r->arena, text, strlen(text));
}

static bool
is_same_resource(const struct acl_binding *a, const struct acl_binding *b)
{
    return a->resource == b->resource && a->pattern == b->pattern && strcmp(a->name, b->name) == 0;
}

/** Returns the number of ACLs that match the filter. */
static size_t
count_matches(const struct acl_set *set, const struct acl_binding *filter)
{
    size_t count = 0;
    for (size_t i = 0; i < set->count; i++)
        count += acl_matches(filter, &set->items[i]->binding);
    return count;
}

static int
add_resource(struct api_request *r, const struct acl_binding *rule, size_t capacity)
{
    struct describe_acls_response *out = r->response;
    struct describe_acls_response_resource *entry = out->resources + out->resources_count;
    entry->resource_type = (int8_t)rule->resource;
    entry->pattern_type = (int8_t)rule->pattern;
    entry->resource_name = copy(r, rule->name);
    entry->acls = wire_array(&describe_acls_response_resource_acl_schema, &r->arena, capacity);
    if (!entry->resource_name || !entry->acls)
        return -BUS_ERR_NO_MEMORY;
    out->resources_count++;
    return 0;
}

static int
add_acl(struct api_request *r, const struct acl_binding *rule)
{
    struct describe_acls_response *out = r->response;
    struct describe_acls_response_resource *entry = &out->resources[out->resources_count - 1];
    struct describe_acls_response_resource_acl *acl = &entry->acls[entry->acls_count++];
    acl->principal = copy(r, rule->principal);
    acl->host = copy(r, rule->host);
    acl->operation = (int8_t)rule->operation;
    acl->permission_type = (int8_t)rule->permission;
    return acl->principal && acl->host ? 0 : -BUS_ERR_NO_MEMORY;
}

/** Counts the ACLs from `first` on that have the same resource; the set is sorted by resource. */
static size_t
count_same_resource(const struct acl_set *set, size_t first)
{
    size_t end = first + 1;
    while (end < set->count &&
           is_same_resource(&set->items[first]->binding, &set->items[end]->binding))
        end++;
    return end - first;
}

static int
list_acls(struct api_request *r, const struct acl_binding *filter)
{
    const struct acl_set *set = &request_cluster(r)->acls;
    struct describe_acls_response *out = r->response;
    size_t matches = count_matches(set, filter);
    out->resources = wire_array(&describe_acls_response_resource_schema, &r->arena, matches);
    int rc = out->resources ? 0 : -BUS_ERR_NO_MEMORY;

    for (size_t i = 0, run; rc == 0 && i < set->count; i += run) {
        bool begun = false;
        run = count_same_resource(set, i);
        for (size_t j = i; rc == 0 && j < i + run; j++) {
            const struct acl_binding *rule = &set->items[j]->binding;
            if (!acl_matches(filter, rule))
                continue;
            if (!begun)
                rc = add_resource(r, rule, run);
            begun = true;
            if (rc == 0)
                rc = add_acl(r, rule);
        }
    }
    return rc;
}

int
handle_describe_acls(struct api_request *r)
{
    const struct describe_acls_request *request = r->message;
    struct describe_acls_response *out = r->response;
    const struct acl_binding filter = {
        .resource = (enum acl_resource)request->resource_type_filter,
        .pattern = (enum acl_pattern)request->pattern_type_filter,
        .name = request->resource_name_filter,
        .principal = request->principal_filter,
        .host = request->host_filter,
        .operation = (enum acl_operation)request->operation,
        .permission = (enum acl_permission)request->permission_type,
    };

    int rc = check_cluster_acl(r, ACL_DESCRIBE, "describe ACLs", false);
    if (rc == 0)
        rc = acl_check_filter(&filter);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }

    rc = list_acls(r, &filter);
    return rc < 0 ? rc : HANDLED_DONE;
}
