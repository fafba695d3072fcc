/* SPDX-License-Identifier: Apache-2.0
 * Admin API: creating, deleting and listing ACLs.
 */
#include "base/err.h"
#include "client/bus.h"
#include "client/reserved.h"

#include <bus/security.h>
#include <stdlib.h>

struct bus_acls {
    struct conn_response *response; /* owned; from DescribeAcls or DeleteAcls */
    bool removed;                   /* the response is from DeleteAcls */
};

/* Returns the name of the first required field that is not set, or NULL. */
static const char *
find_missing_field(const struct bus_acl *acl)
{
    if (!acl->resource)
        return "resource";
    if (!acl->name)
        return "name";
    if (!acl->principal)
        return "principal";
    if (!acl->operation)
        return "operation";
    if (!acl->permission)
        return "permission";
    return NULL;
}

static int
check_new_acl(const struct bus_acl *acl, size_t index)
{
    const char *missing = find_missing_field(acl);
    if (missing)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "ACL %zu has no %s", index, missing);
    return CHECK_RESERVED(acl);
}

int
bus_acl_add(struct bus *bus, const struct bus_acl *acls, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        int rc = check_new_acl(&acls[i], i);
        if (rc < 0)
            return rc;
    }

    struct create_acls_request_creation *items = calloc(count + 1, sizeof *items);
    if (!items)
        return err_no_memory();
    for (size_t i = 0; i < count; i++)
        items[i] = (struct create_acls_request_creation){.resource_type = (int8_t)acls[i].resource,
            .resource_name = acls[i].name,
            .resource_pattern_type = (int8_t)(acls[i].pattern ? acls[i].pattern : BUS_ACL_LITERAL),
            .principal = acls[i].principal,
            .host = acls[i].host ? acls[i].host : "*",
            .operation = (int8_t)acls[i].operation,
            .permission_type = (int8_t)acls[i].permission};

    struct create_acls_request request = {items, (int32_t)count};
    struct conn_response *response;
    /* Creating an existing ACL is not an error, so the request can be retried. */
    int rc = conn_call(bus->conn, API_CREATE_ACLS, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &response);
    free(items);
    if (rc < 0)
        return rc;

    const struct create_acls_response *body = response->message;
    for (int32_t i = 0; rc == 0 && i < body->results_count; i++)
        rc = conn_server_error(body->results[i].error_code, body->results[i].error_message);
    conn_response_free(&response);
    return rc;
}

/* Returns the error of the first ACL that was not deleted, or 0. */
static int
check_removed(const struct delete_acls_response *response)
{
    int rc = 0;
    for (int32_t i = 0; rc == 0 && i < response->filter_results_count; i++) {
        const struct delete_acls_response_result *item = &response->filter_results[i];
        rc = conn_server_error(item->error_code, item->error_message);
        for (int32_t j = 0; rc == 0 && j < item->matching_acls_count; j++)
            rc = conn_server_error(
                item->matching_acls[j].error_code, item->matching_acls[j].error_message);
    }
    return rc;
}

/* Sends a DeleteAcls or DescribeAcls request. On success, `*acls` owns the response. */
static int
request_acls(
    struct bus *bus, int16_t api_key, const void *request, unsigned flags, struct bus_acls **acls)
{
    *acls = calloc(1, sizeof **acls);
    if (!*acls)
        return err_no_memory();

    (*acls)->removed = api_key == API_DELETE_ACLS;
    int rc = conn_call(
        bus->conn, api_key, request, flags, bus_request_deadline_ns(bus), &(*acls)->response);
    if (rc == 0 && (*acls)->removed) {
        rc = check_removed((*acls)->response->message);
    } else if (rc == 0) {
        const struct describe_acls_response *response = (*acls)->response->message;
        rc = conn_server_error(response->error_code, response->error_message);
    }

    if (rc != 0)
        bus_acls_free(acls);
    return rc;
}

/* Converts an enum of a filter, in which 0 also matches all. ANY has the same value in each. */
static int8_t
or_any(int value)
{
    return (int8_t)(value ? value : BUS_ACL_ANY_RESOURCE);
}

int
bus_acl_remove(struct bus *bus, const struct bus_acl *filter, struct bus_acls **removed)
{
    *removed = NULL;
    int rc = CHECK_RESERVED(filter);
    if (rc < 0)
        return rc;

    /* A field that is zero matches everything. A filter that the caller has only zeroed would
     * therefore remove all ACLs, so that must be requested explicitly. */
    bool selects_resource = filter->resource || filter->pattern || filter->name;
    bool selects_client = filter->principal || filter->host;
    bool selects_right = filter->operation || filter->permission;
    if (!selects_resource && !selects_client && !selects_right)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "the filter is empty: to remove every ACL, set its resource to BUS_ACL_ANY_RESOURCE");

    struct delete_acls_request_filter info = {.resource_type_filter = or_any((int)filter->resource),
        .resource_name_filter = filter->name,
        .pattern_type_filter = or_any((int)filter->pattern),
        .principal_filter = filter->principal,
        .host_filter = filter->host,
        .operation = or_any((int)filter->operation),
        .permission_type = or_any((int)filter->permission)};
    struct delete_acls_request request = {&info, 1};
    return request_acls(
        bus, API_DELETE_ACLS, &request, CONN_WAIT_RESTART | CONN_NOT_IDEMPOTENT, removed);
}

int
bus_acls_fetch(struct bus *bus, const struct bus_acl *filter, struct bus_acls **acls)
{
    *acls = NULL;
    int rc = CHECK_RESERVED(filter);
    if (rc < 0)
        return rc;

    struct describe_acls_request request = {.resource_type_filter = or_any((int)filter->resource),
        .resource_name_filter = filter->name,
        .pattern_type_filter = or_any((int)filter->pattern),
        .principal_filter = filter->principal,
        .host_filter = filter->host,
        .operation = or_any((int)filter->operation),
        .permission_type = or_any((int)filter->permission)};
    return request_acls(bus, API_DESCRIBE_ACLS, &request, CONN_WAIT_RESTART | CONN_RETRY, acls);
}

void
bus_acls_free(struct bus_acls **acls)
{
    struct bus_acls *old = *acls;
    *acls = NULL;
    if (old && old->response)
        conn_response_free(&old->response);
    free(old);
}

static bool
get_removed(const struct delete_acls_response *response, size_t index, struct bus_acl *acl)
{
    for (int32_t i = 0; i < response->filter_results_count; i++) {
        const struct delete_acls_response_result *item = &response->filter_results[i];
        if (index >= (size_t)item->matching_acls_count) {
            index -= (size_t)item->matching_acls_count;
            continue;
        }

        const struct delete_acls_response_result_acl *found = &item->matching_acls[index];
        *acl = (struct bus_acl){.resource = (enum bus_acl_resource)found->resource_type,
            .pattern = (enum bus_acl_pattern)found->pattern_type,
            .name = found->resource_name,
            .principal = found->principal,
            .host = found->host,
            .operation = (enum bus_acl_operation)found->operation,
            .permission = (enum bus_acl_permission)found->permission_type};
        return true;
    }
    return false;
}

static bool
get_described(const struct describe_acls_response *response, size_t index, struct bus_acl *acl)
{
    for (int32_t i = 0; i < response->resources_count; i++) {
        const struct describe_acls_response_resource *item = &response->resources[i];
        if (index >= (size_t)item->acls_count) {
            index -= (size_t)item->acls_count;
            continue;
        }

        const struct describe_acls_response_resource_acl *found = &item->acls[index];
        *acl = (struct bus_acl){.resource = (enum bus_acl_resource)item->resource_type,
            .pattern = (enum bus_acl_pattern)item->pattern_type,
            .name = item->resource_name,
            .principal = found->principal,
            .host = found->host,
            .operation = (enum bus_acl_operation)found->operation,
            .permission = (enum bus_acl_permission)found->permission_type};
        return true;
    }
    return false;
}

int
bus_acls_get(const struct bus_acls *acls, size_t index, struct bus_acl *acl)
{
    bool found = acls->removed ? get_removed(acls->response->message, index, acl)
                               : get_described(acls->response->message, index, acl);
    return found ? 0 : err_set(BUS_ERR_INVALID_ARGUMENT, "ACL index %zu is out of range", index);
}
