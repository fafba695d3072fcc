/* SPDX-License-Identifier: Apache-2.0
 * Validation of ACL bindings, and the sorted set that holds them.
 */
#include "security/acl.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "config/protection.h"
#include "security/acl_internal.h"

#include <arpa/inet.h>
#include <bus/security.h>
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- bindings -------------------------------------------------------------------------------- */

struct acl *
acl_new(const struct uuid *id, const struct acl_binding *binding)
{
    size_t name = strlen(binding->name) + 1, principal = strlen(binding->principal) + 1;
    size_t host = strlen(binding->host) + 1;
    struct acl *acl = malloc(sizeof *acl + name + principal + host);
    if (!acl)
        return NULL;

    char *strings = (char *)(acl + 1);
    acl->id = *id;
    acl->binding = *binding;
    acl->binding.name = memcpy(strings, binding->name, name);
    acl->binding.principal = memcpy(strings + name, binding->principal, principal);
    acl->binding.host = memcpy(strings + name + principal, binding->host, host);
    return acl;
}

void
acl_free(struct acl **acl)
{
    free(*acl);
    *acl = NULL;
}

static int
reject_acl(const char *reason)
{
    return err_set(BUS_ERR_INVALID_REQUEST, "%s", reason);
}

static int
check_principal(const char *principal)
{
    const char *colon = principal ? strchr(principal, ':') : NULL;
    if (!colon || colon == principal || colon[1] == '\0' ||
        strlen(principal) > ACL_PRINCIPAL_BYTES_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "invalid principal \"%.60s\": expected User:NAME, or " ACL_WILDCARD_PRINCIPAL
            " for all users",
            principal ? principal : "");
    return 0;
}

int
acl_check_host(const char *host)
{
    uint8_t address[sizeof(struct in6_addr)];
    char canonical[INET6_ADDRSTRLEN];
    int family = strchr(host, ':') ? AF_INET6 : AF_INET;
    if (strcmp(host, "*") == 0)
        return 0;

    if (inet_pton(family, host, address) != 1)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "invalid ACL host \"%.60s\": expected a numeric address, or * for all hosts", host);

    /* Hosts are compared as text, so any other spelling of an address would never match. */
    if (strcmp(inet_ntop(family, address, canonical, sizeof canonical), host) != 0)
        return err_set(BUS_ERR_INVALID_REQUEST,
            "ACL host %.60s is not in canonical form: write it as %s", host, canonical);

    /* Nor would a wildcard address, or an IPv4 address that is written as IPv6. */
    if (strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0 ||
        (family == AF_INET6 && strchr(host, '.')))
        return err_set(BUS_ERR_INVALID_REQUEST,
            "no client has the address %s: write * for all hosts, and an IPv4 address without a "
            "prefix",
            host);
    return 0;
}

/** Returns true if `text` is present and has 1 to `max_bytes` bytes. */
static bool
is_valid_text(const char *text, size_t max_bytes)
{
    return text && *text && strlen(text) <= max_bytes;
}

int
acl_check(const struct acl_binding *binding)
{
    /* The enums also have values such as ANY, which are valid only in a filter. */
    if (binding->resource < ACL_TOPIC || binding->resource > ACL_TRANSACTIONAL_ID)
        return reject_acl(
            "the resource type of an ACL must be topic, group, cluster or transactional id");
    if (binding->pattern != ACL_LITERAL && binding->pattern != ACL_PREFIXED)
        return reject_acl("the pattern type of an ACL must be literal or prefixed");
    if (binding->operation < ACL_ALL || binding->operation > ACL_OPERATION_LAST)
        return reject_acl("invalid ACL operation");
    if (binding->permission != ACL_DENY && binding->permission != ACL_ALLOW)
        return reject_acl("the permission type of an ACL must be allow or deny");

    if (!is_valid_text(binding->name, ACL_NAME_BYTES_MAX))
        return reject_acl("the resource name is empty or too long");
    if (binding->resource == ACL_CLUSTER && strcmp(binding->name, ACL_CLUSTER_NAME) != 0)
        return reject_acl(
            "the name of the cluster resource must be " ACL_CLUSTER_NAME " in an ACL");
    if (!is_valid_text(binding->host, ACL_HOST_BYTES_MAX))
        return reject_acl("the host of an ACL must be a numeric address, or * for all hosts");
    return check_principal(binding->principal);
}

/**
 * Rejects a principal that no client can have: another type than User, or a name with surrounding
 * blanks or a wildcard. A lone * is valid, and so is one in the subject of a certificate.
 */
static int
check_principal_matches(const char *principal)
{
    const char *name = strchr(principal, ':') + 1;
    char last = name[strlen(name) - 1];
    bool is_pattern = strchr(name, '*') && name[1] != '\0' && !strchr(name, '=');
    if (strncmp(principal, "User:", strlen("User:")) == 0 && !is_pattern &&
        !isspace((unsigned char)name[0]) && !isspace((unsigned char)last))
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "principal \"%.60s\" matches no client: write User:NAME with one whole name, "
        "or " ACL_WILDCARD_PRINCIPAL "; only the access.* settings of a topic can name Unix groups",
        principal);
}

static int
check_name_matches(const struct acl_binding *binding)
{
    static const char of_topics[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";
    enum { TOPIC_NAME_BYTES_MAX = 249 };
    size_t n = strlen(binding->name);

    bool is_topic_name = n <= TOPIC_NAME_BYTES_MAX && strspn(binding->name, of_topics) == n;
    /* The name * is a wildcard only as a literal. Any other name is valid, unless it is for topics
     * and no topic can have it. */
    if (strcmp(binding->name, "*") == 0 ? binding->pattern == ACL_LITERAL
                                        : binding->resource != ACL_TOPIC || is_topic_name)
        return 0;
    return err_set(BUS_ERR_INVALID_REQUEST,
        "\"%.60s\" matches no %s: give one name, a prefixed pattern, or the literal name *",
        binding->name, acl_resource_name(binding->resource));
}

/** Returns true if the operation exists for this type of resource. */
static bool
has_operation(enum acl_resource resource, enum acl_operation operation)
{
    switch (operation) {
    case ACL_READ:
    case ACL_DELETE:
        return resource == ACL_TOPIC || resource == ACL_GROUP;
    case ACL_WRITE:
        return resource == ACL_TOPIC || resource == ACL_TRANSACTIONAL_ID;
    case ACL_CREATE:
    case ACL_ALTER:
        return resource == ACL_TOPIC || resource == ACL_CLUSTER;
    case ACL_DESCRIBE_CONFIGS:
    case ACL_ALTER_CONFIGS:
        return resource != ACL_TRANSACTIONAL_ID;
    case ACL_CLUSTER_ACTION:
    case ACL_IDEMPOTENT_WRITE:
        return resource == ACL_CLUSTER;
    default:
        return true;
    }
}

static int
check_keep_defaults(const struct acl_binding *binding)
{
    if (binding->permission != ACL_ALLOW || binding->operation != ACL_ALL ||
        strcmp(binding->host, "*") != 0)
        return reject_acl("the entry for " BUS_ACL_KEEP_DEFAULTS " cannot be restricted: allow All "
                          "to all hosts, and add deny ACLs for the exceptions");
    return check_name_matches(binding);
}

int
acl_check_effect(const struct acl_binding *binding)
{
    if (strcmp(binding->principal, BUS_ACL_KEEP_DEFAULTS) == 0)
        return check_keep_defaults(binding);

    /* Only a Deny is rejected for an operation that its resource lacks. Tools allow a list of
     * operations on a list of resources, and each of those ACLs has an effect: it closes its
     * resource, and most operations imply Describe. */
    if (binding->permission == ACL_DENY && !has_operation(binding->resource, binding->operation))
        return err_set(BUS_ERR_INVALID_REQUEST,
            "no request needs %s on a %s, so the ACL denies nothing: deny another operation, or "
            "All",
            acl_operation_name(binding->operation), acl_resource_name(binding->resource));

    int rc = check_principal_matches(binding->principal);
    if (rc == 0)
        rc = check_name_matches(binding);
    return rc < 0 ? rc : acl_check_host(binding->host);
}

int
acl_check_filter(const struct acl_binding *filter)
{
    if (filter->resource < ACL_RESOURCE_ANY || filter->resource > ACL_TRANSACTIONAL_ID)
        return reject_acl("invalid resource type in ACL filter");
    if (filter->pattern < ACL_PATTERN_ANY || filter->pattern > ACL_PREFIXED)
        return reject_acl("invalid pattern type in ACL filter");
    if (filter->operation < ACL_OPERATION_ANY || filter->operation > ACL_OPERATION_LAST)
        return reject_acl("invalid operation in ACL filter");
    if (filter->permission < ACL_PERMISSION_ANY || filter->permission > ACL_ALLOW)
        return reject_acl("invalid permission type in ACL filter");
    return 0;
}

const char *
acl_operation_name(enum acl_operation operation)
{
    static const char *const names[] = {[ACL_OPERATION_ANY] = "Any",
        [ACL_ALL] = "All",
        [ACL_READ] = "Read",
        [ACL_WRITE] = "Write",
        [ACL_CREATE] = "Create",
        [ACL_DELETE] = "Delete",
        [ACL_ALTER] = "Alter",
        [ACL_DESCRIBE] = "Describe",
        [ACL_CLUSTER_ACTION] = "ClusterAction",
        [ACL_DESCRIBE_CONFIGS] = "DescribeConfigs",
        [ACL_ALTER_CONFIGS] = "AlterConfigs",
        [ACL_IDEMPOTENT_WRITE] = "IdempotentWrite"};
    return operation >= ACL_OPERATION_ANY && operation <= ACL_OPERATION_LAST ? names[operation]
                                                                             : "?";
}

const char *
acl_resource_name(enum acl_resource resource)
{
    switch (resource) {
    case ACL_TOPIC:
        return "topic";
    case ACL_GROUP:
        return "group";
    case ACL_CLUSTER:
        return "cluster";
    case ACL_TRANSACTIONAL_ID:
        return "transactional id";
    case ACL_RESOURCE_ANY:
        return "any";
    }
    return "?";
}

void
acl_format(const struct acl_binding *binding, char *text, size_t bytes)
{
    snprintf(text, bytes, "%s %.80s%s%.40s %s on %s %.80s%s",
        binding->permission == ACL_DENY ? "Deny" : "Allow", binding->principal,
        strcmp(binding->host, "*") == 0 ? "" : " at ",
        strcmp(binding->host, "*") == 0 ? "" : binding->host,
        acl_operation_name(binding->operation), acl_resource_name(binding->resource), binding->name,
        binding->pattern == ACL_PREFIXED ? "*" : "");
}

/* ---- the set -------------------------------------------------------------------------------- */

static int
compare_text(const char *a, size_t n, const char *b, size_t m)
{
    int order = memcmp(a, b, n < m ? n : m);
    return order ? order : (n > m) - (n < m);
}

/** Compares by resource pattern, the primary sort key, so that the ACLs of one are adjacent. */
static int
compare_resource(const struct acl_binding *binding, const struct acl_resource_pattern *key)
{
    if (binding->resource != key->resource)
        return binding->resource < key->resource ? -1 : 1;
    if (binding->pattern != key->pattern)
        return binding->pattern < key->pattern ? -1 : 1;
    return compare_text(binding->name, strlen(binding->name), key->name, key->name_bytes);
}

static int
compare(const struct acl_binding *a, const struct acl_binding *b)
{
    struct acl_resource_pattern key = {b->resource, b->pattern, b->name, strlen(b->name)};
    int order = compare_resource(a, &key);
    if (order == 0)
        order = strcmp(a->principal, b->principal);
    if (order == 0)
        order = strcmp(a->host, b->host);
    if (order == 0)
        order = (a->operation > b->operation) - (a->operation < b->operation);
    return order ? order : (a->permission > b->permission) - (a->permission < b->permission);
}

/* For array_lower_bound(), which only needs to know whether the key follows the item. */

static int
follows_resource(const void *key, const void *item)
{
    return compare_resource(&(*(struct acl *const *)item)->binding, key) < 0;
}

static int
follows_or_equals_resource(const void *key, const void *item)
{
    return compare_resource(&(*(struct acl *const *)item)->binding, key) <= 0;
}

static int
follows_acl(const void *key, const void *item)
{
    return compare(&(*(struct acl *const *)item)->binding, key) < 0;
}

size_t
acl_set_search(const struct acl_set *set, const struct acl_resource_pattern *key, bool upper)
{
    return array_lower_bound(key, set->items, set->count, sizeof *set->items,
        upper ? follows_or_equals_resource : follows_resource);
}

/** Returns the index of the first ACL that is not less than `binding`. */
static size_t
lower_bound(const struct acl_set *set, const struct acl_binding *binding)
{
    return array_lower_bound(binding, set->items, set->count, sizeof *set->items, follows_acl);
}

void
acl_set_fini(struct acl_set *set)
{
    for (size_t i = 0; i < set->count; i++)
        acl_free(&set->items[i]);
    free(set->items);
    *set = (struct acl_set){0};
}

int
acl_set_reserve(struct acl_set *set)
{
    return ARRAY_RESERVE(set->items, set->capacity, set->count + 1) ? 0 : -BUS_ERR_NO_MEMORY;
}

void
acl_set_add(struct acl_set *set, struct acl *acl)
{
    MUST(set->count < set->capacity);
    size_t at = lower_bound(set, &acl->binding);
    memmove(set->items + at + 1, set->items + at, (set->count - at) * sizeof set->items[0]);
    set->items[at] = acl;
    set->count++;
}

void
acl_set_remove(struct acl_set *set, struct acl *acl)
{
    size_t at = lower_bound(set, &acl->binding);
    MUST(at < set->count && set->items[at] == acl);
    set->count--;
    memmove(set->items + at, set->items + at + 1, (set->count - at) * sizeof set->items[0]);
}

struct acl *
acl_set_find(const struct acl_set *set, const struct acl_binding *binding)
{
    size_t at = lower_bound(set, binding);
    bool same = at < set->count && compare(&set->items[at]->binding, binding) == 0;
    return same ? set->items[at] : NULL;
}

struct acl *
acl_set_find_by_id(const struct acl_set *set, const struct uuid *id)
{
    for (size_t i = 0; i < set->count; i++)
        if (uuid_equal(&set->items[i]->id, id))
            return set->items[i];
    return NULL;
}

/* ---- lists of principals --------------------------------------------------------------------- */

bool
acl_lists_principal(const char *list, const char *principal)
{
    size_t n;
    for (const char *entry; (entry = principal_list_next(&list, &n));)
        if (n == strlen(principal) && memcmp(entry, principal, n) == 0)
            return true;
    return false;
}
