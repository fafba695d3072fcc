/* SPDX-License-Identifier: Apache-2.0
 * Authorization: finds the ACLs that apply to a resource and combines their permissions.
 *
 * Three kinds of pattern can apply to a name: the name itself, the literal *, and its prefixes. The
 * set is sorted by pattern, so each is found by binary search. See docs/design/security.md.
 */
#include "security/acl_internal.h"

#include "base/array.h"

#include <bus/security.h>
#include <string.h>

/** The combined effect of the ACLs evaluated so far. */
struct match_result {
    bool resource_has_acls; /* for any principal */
    bool ends_defaults;     /* a pattern has ACLs, and no entry for BUS_ACL_KEEP_DEFAULTS */
    bool allowed;           /* an ACL allows the action */
    bool denied;
};

static bool
matches_principal(const struct acl_binding *binding, const struct acl_action *action)
{
    return strcmp(binding->principal, ACL_WILDCARD_PRINCIPAL) == 0 ||
           strcmp(binding->principal, action->principal) == 0;
}

static bool
matches_host(const struct acl_binding *binding, const struct acl_action *action)
{
    return strcmp(binding->host, "*") == 0 || strcmp(binding->host, action->host) == 0;
}

/** Returns true if allowing `allowed` also allows `requested`. A denial implies nothing. */
static bool
implies(enum acl_operation allowed, enum acl_operation requested)
{
    switch (requested) {
    case ACL_DESCRIBE:
        return allowed == ACL_READ || allowed == ACL_WRITE || allowed == ACL_DELETE ||
               allowed == ACL_ALTER;
    case ACL_DESCRIBE_CONFIGS:
        return allowed == ACL_ALTER_CONFIGS;
    default:
        return false;
    }
}

static bool
matches_operation(const struct acl_binding *binding, enum acl_operation requested)
{
    return binding->operation == ACL_ALL || binding->operation == requested ||
           (binding->permission == ACL_ALLOW && implies(binding->operation, requested));
}

static bool
applies_to_action(const struct acl_binding *binding, const struct acl_action *action)
{
    return matches_principal(binding, action) && matches_host(binding, action) &&
           matches_operation(binding, action->operation);
}

static void
evaluate_binding(
    const struct acl_binding *binding, const struct acl_action *action, struct match_result *found)
{
    if (!applies_to_action(binding, action))
        return;
    if (binding->permission == ACL_DENY)
        found->denied = true;
    else
        found->allowed = true;
}

static int
compare_principal(const void *principal, const void *item)
{
    return strcmp(principal, (*(struct acl *const *)item)->binding.principal);
}

/**
 * Returns true if the ACLs of one pattern, from `first` to before `end`, include the entry that
 * keeps the default rights. Its principal sorts after "User:". A request that deletes all ACLs thus
 * deletes that entry last, and does not close the resource meanwhile.
 */
static bool
keeps_defaults(const struct acl_set *set, size_t first, size_t end)
{
    size_t at = first + array_lower_bound(BUS_ACL_KEEP_DEFAULTS, set->items + first, end - first,
                            sizeof *set->items, compare_principal);
    return at < end && compare_principal(BUS_ACL_KEEP_DEFAULTS, &set->items[at]) == 0;
}

/** Evaluates the ACLs of one pattern, which are sorted by principal. Returns the first's index. */
static size_t
evaluate_pattern(const struct acl_set *set, const struct acl_resource_pattern *key,
    const struct acl_action *action, struct match_result *found)
{
    const char *principals[] = {action->principal, ACL_WILDCARD_PRINCIPAL};
    size_t first = acl_set_search(set, key, false), end = acl_set_search(set, key, true);

    found->resource_has_acls |= first < end;
    found->ends_defaults |= first < end && !keeps_defaults(set, first, end);

    for (size_t i = 0; i < sizeof principals / sizeof principals[0]; i++) {
        size_t at = first + array_lower_bound(principals[i], set->items + first, end - first,
                                sizeof *set->items, compare_principal);
        for (; at < end && compare_principal(principals[i], &set->items[at]) == 0; at++)
            evaluate_binding(&set->items[at]->binding, action, found);
    }
    return first;
}

static void
evaluate_literals(const struct acl_set *set, const char *name, const struct acl_action *action,
    struct match_result *found)
{
    struct acl_resource_pattern key = {action->resource, ACL_LITERAL, name, strlen(name)};
    evaluate_pattern(set, &key, action, found);
}

static size_t
common_bytes(const char *a, const char *b)
{
    size_t n = 0;
    while (a[n] && a[n] == b[n])
        n++;
    return n;
}

/**
 * Evaluates the prefixed ACLs, longest prefix first. If a pattern is not a prefix of the name,
 * every prefix of the name that sorts before that pattern is also a prefix of it, so the search
 * skips to their common prefix.
 */
static void
evaluate_prefixes(
    const struct acl_set *set, const struct acl_action *action, struct match_result *found)
{
    struct acl_resource_pattern key = {
        action->resource, ACL_PREFIXED, action->name, strlen(action->name)};
    size_t at = acl_set_search(set, &key, true);
    while (at > 0) {
        const struct acl_binding *binding = &set->items[at - 1]->binding;
        if (binding->resource != action->resource || binding->pattern != ACL_PREFIXED)
            return;

        size_t common = common_bytes(binding->name, action->name);
        key.name_bytes = common;
        at = binding->name[common] == '\0' ? evaluate_pattern(set, &key, action, found)
                                           : acl_set_search(set, &key, true);
    }
}

static struct match_result
evaluate_all(const struct acl_set *set, const struct acl_action *action)
{
    struct match_result found = {0};
    if (set->count == 0)
        return found;

    evaluate_literals(set, action->name, action, &found);
    if (strcmp(action->name, "*") != 0)
        evaluate_literals(set, "*", action, &found);
    evaluate_prefixes(set, action, &found);
    return found;
}

bool
acl_covers(const struct acl_set *set, enum acl_resource resource, const char *name)
{
    const struct acl_action action = {ACL_WILDCARD_PRINCIPAL, "*", ACL_ALL, resource, name};
    return evaluate_all(set, &action).resource_has_acls;
}

bool
acl_has_deny(const struct acl_set *set, const struct acl_action *action)
{
    return evaluate_all(set, action).denied;
}

bool
acl_allows_by_name(const struct acl_set *set, const struct acl_action *action)
{
    struct match_result found = {0};
    if (set->count > 0)
        evaluate_literals(set, action->name, action, &found);
    return found.allowed && !acl_has_deny(set, action);
}

enum acl_result
acl_authorize(const struct acl_set *set, const struct acl_action *action)
{
    struct match_result found = evaluate_all(set, action);
    if (found.denied)
        return ACL_DENIED;
    if (found.allowed)
        return ACL_ALLOWED;
    return found.ends_defaults ? ACL_DENIED : ACL_NO_MATCH;
}

/** Returns true if `wide` matches every resource that `narrow` matches. */
static bool
covers(const struct acl_binding *wide, const struct acl_binding *narrow)
{
    if (wide->pattern == ACL_LITERAL)
        return strcmp(wide->name, "*") == 0 ||
               (narrow->pattern == ACL_LITERAL && strcmp(wide->name, narrow->name) == 0);
    return strncmp(narrow->name, wide->name, strlen(wide->name)) == 0;
}

/** Returns true if a Deny ACL for the action covers every resource that `allow` does. */
static bool
is_overridden(
    const struct acl_set *set, const struct acl_binding *allow, const struct acl_action *action)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct acl_binding *binding = &set->items[i]->binding;
        if (binding->resource == action->resource && binding->permission == ACL_DENY &&
            applies_to_action(binding, action) && covers(binding, allow))
            return true;
    }
    return false;
}

bool
acl_authorize_any(const struct acl_set *set, const struct acl_action *action)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct acl_binding *binding = &set->items[i]->binding;
        if (binding->resource == action->resource && binding->permission == ACL_ALLOW &&
            applies_to_action(binding, action) && !is_overridden(set, binding, action))
            return true;
    }
    return false;
}

static bool
matches_name(const struct acl_binding *filter, const struct acl_binding *binding)
{
    if (filter->pattern != ACL_PATTERN_ANY && filter->pattern != ACL_PATTERN_MATCH &&
        filter->pattern != binding->pattern)
        return false;
    if (!filter->name || strcmp(filter->name, binding->name) == 0)
        return true;

    /* A MATCH filter also selects the wildcard and the prefixes that apply to its name. */
    if (filter->pattern != ACL_PATTERN_MATCH)
        return false;
    if (binding->pattern == ACL_LITERAL)
        return strcmp(binding->name, "*") == 0;
    return strncmp(filter->name, binding->name, strlen(binding->name)) == 0;
}

bool
acl_matches(const struct acl_binding *filter, const struct acl_binding *binding)
{
    if (filter->resource != ACL_RESOURCE_ANY && filter->resource != binding->resource)
        return false;
    if (!matches_name(filter, binding))
        return false;

    if (filter->principal && strcmp(filter->principal, binding->principal) != 0)
        return false;
    if (filter->host && strcmp(filter->host, binding->host) != 0)
        return false;

    if (filter->operation != ACL_OPERATION_ANY && filter->operation != binding->operation)
        return false;
    return filter->permission == ACL_PERMISSION_ANY || filter->permission == binding->permission;
}
