/* SPDX-License-Identifier: Apache-2.0
 * `acl list` and `acl remove`: list or remove the ACLs that match a filter.
 */
#include "busctl/security/acl.h"
#include "busctl/security/acl_defaults.h"
#include "busctl/security/acl_removal.h"

#include <stdio.h>
#include <string.h>

enum { PRINCIPAL_BYTES = 310 };

static const char *const list_examples[] = {
    "$0 acl list",
    "$0 acl list anna",
    "$0 acl list -t orders --json",
    NULL,
};

static const char *const remove_examples[] = {
    "$0 acl remove anna -t orders -o write",
    "$0 acl remove anna --yes",
    "$0 acl remove anna -t orders --open",
    NULL,
};

/**
 * Returns the permission to match. Removing an ACL takes the same options as adding it, so that a
 * deny ACL is not accidentally removed along with an allow ACL.
 */
static enum bus_acl_permission
permission_of(const struct acl_args *plan, bool removes)
{
    if (plan->permission == BUS_ACL_DENY)
        return BUS_ACL_DENY;
    return removes && plan->resource_count > 0 ? BUS_ACL_ALLOW : BUS_ACL_ANY_PERMISSION;
}

/** Builds the filter for the command line. Anything unspecified matches all ACLs. */
static struct bus_acl
filter_of(const struct acl_args *plan, const char *principal, bool removes)
{
    struct bus_acl filter = {.resource = BUS_ACL_ANY_RESOURCE,
        .pattern = BUS_ACL_ANY_PATTERN,
        .principal = principal,
        .host = plan->host,
        .operation = BUS_ACL_ANY_OPERATION,
        .permission = permission_of(plan, removes)};

    if (plan->resource_count > 0) {
        filter.resource = plan->resources[0].type;
        filter.pattern = plan->resources[0].pattern;
        filter.name = plan->resources[0].name;
    }
    if (plan->operation_count > 0)
        filter.operation = plan->operations[0];
    return filter;
}

static int
parse(struct opts *opts, bool removes, struct acl_args *plan, char buffer[PRINCIPAL_BYTES],
    struct bus_acl *filter)
{
    int code = acl_parse(opts, plan);
    if (code == CTL_OK)
        code = opts_expect(opts, 0, 1, "principal");
    if (code == CTL_OK && (plan->resource_count > 1 || plan->operation_count > 1))
        code = ctl_usage(opts->ctl, "specify at most one resource and one operation");
    if (code != CTL_OK)
        return code;

    const char *user = opts_arguments(opts)[0];
    if (user && !acl_principal(user, buffer, PRINCIPAL_BYTES))
        return ctl_usage(opts->ctl, "principal %.40s… is too long", user);
    *filter = filter_of(plan, user ? buffer : NULL, removes);
    return CTL_OK;
}

static int
print(struct ctl *ctl, struct bus_acls **acls)
{
    acl_print(ctl->out, *acls);
    bus_acls_free(acls);
    return CTL_OK;
}

static int
run_list(struct ctl *ctl, struct opts *opts)
{
    struct acl_args plan;
    struct bus_acl filter;
    struct bus_acls *acls;
    char buffer[PRINCIPAL_BYTES];

    int code = parse(opts, false, &plan, buffer, &filter);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    /* For a literal name, also list the prefix and wildcard ACLs that apply to it. */
    if (filter.name && filter.pattern == BUS_ACL_LITERAL)
        filter.pattern = BUS_ACL_MATCH;

    int rc = bus_acls_fetch(ctl->bus, &filter, &acls);
    return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : print(ctl, &acls);
}

const struct command command_acl_list = {
    .group = "acl",
    .name = "list",
    .arguments = "[PRINCIPAL]",
    .text = "List all ACLs, or those that match a filter.",
    .options = acl_list_options,
    .examples = list_examples,
    .run = run_list,
};

static bool
confirmed(void)
{
    fputs("Remove all matching ACLs", stderr);
    return ctl_confirm();
}

/** Returns true if one of `acls` is for the same name or prefix as `entry`. */
static bool
has_resource_of(const struct bus_acls *acls, const struct bus_acl *entry)
{
    struct bus_acl acl;
    for (size_t i = 0; bus_acls_get(acls, i, &acl) == 0; i++)
        if (acl.resource == entry->resource && acl.pattern == entry->pattern &&
            strcmp(acl.name, entry->name) == 0)
            return true;
    return false;
}

/**
 * Removes the entries of --keep-defaults that have no ACL left. Users that have just removed their
 * own right to manage ACLs cannot list them, which is no failure of the command.
 */
static int
update_defaults(struct ctl *ctl, const struct bus_acls *removed)
{
    struct bus_acls *entries;
    if (bus_acls_fetch(ctl->bus, &(struct bus_acl){.principal = BUS_ACL_KEEP_DEFAULTS}, &entries) <
        0)
        return CTL_OK;

    /* Leave the entries of other resources. One without ACLs may belong to a concurrent `acl add`,
     * whose ACL would then end the default rights. */
    int code = CTL_OK;
    struct bus_acl acl;
    for (size_t i = 0; code == CTL_OK && bus_acls_get(entries, i, &acl) == 0; i++)
        if (has_resource_of(removed, &acl))
            code = acl_defaults_prune(
                ctl, &(struct acl_resource){acl.resource, acl.pattern, acl.name});

    bus_acls_free(&entries);
    return code;
}

/*
 * Without a principal and a resource, the filter may match every ACL. A script cannot be prompted,
 * so it must confirm that with --yes.
 */
static int
check_wide_filter(struct ctl *ctl, const struct bus_acl *filter, const struct acl_args *plan)
{
    bool may_match_all = !filter->principal && !filter->name;
    if (may_match_all && !plan->yes && !ctl_is_interactive())
        return ctl_usage(ctl, "specify a principal or a resource, or use --yes to remove all ACLs");
    return CTL_OK;
}

static int
run_remove(struct ctl *ctl, struct opts *opts)
{
    struct acl_args plan;
    struct bus_acl filter;
    struct bus_acls *acls;
    char buffer[PRINCIPAL_BYTES];

    int code = parse(opts, true, &plan, buffer, &filter);
    if (code == CTL_OK)
        code = check_wide_filter(ctl, &filter, &plan);
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code == CTL_OK && !plan.open)
        code = acl_removal_check(ctl, &filter);
    if (code != CTL_OK)
        return code;

    if (!plan.yes && ctl_is_interactive() && !confirmed())
        return ctl_fail(ctl, "cancelled; nothing was removed (confirm with y, or use --yes)");

    int rc = bus_acl_remove(ctl->bus, &filter, &acls);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    /* This is no failure, so that a script can repeat a removal. But a mistyped name must not look
     * like revoked access. */
    if (bus_acls_get(acls, 0, &(struct bus_acl){0}) < 0)
        ctl_note(ctl, "no ACL matches, so nothing was removed: %ssee '%s acl list'",
            filter.permission == BUS_ACL_ALLOW ? "add --deny for a deny ACL, or " : "",
            ctl->program);

    acl_print(ctl->out, acls);
    code = update_defaults(ctl, acls);
    bus_acls_free(&acls);
    return code;
}

const struct command command_acl_remove = {
    .group = "acl",
    .name = "remove",
    .arguments = "[PRINCIPAL]",
    .text = "Remove the ACLs that match a filter, and list them.",
    .options = acl_remove_options,
    .examples = remove_examples,
    .run = run_remove,
};
