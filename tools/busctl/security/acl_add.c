/* SPDX-License-Identifier: Apache-2.0
 * `acl add`: creates ACLs.
 */
#include "busctl/security/acl.h"
#include "busctl/security/acl_defaults.h"

#include <string.h>

enum { PRINCIPAL_BYTES = 310 };

static const char *const examples[] = {
    "$0 acl add anna -t orders -o write --keep-defaults",
    "$0 acl add User:anna -t 'orders-*' -g 'billing-*' -o read --exclusive",
    "$0 acl add anna -T 'billing-*' -o write --exclusive",
    "$0 acl add guest -d -t '*' -o all -H 192.0.2.7 --keep-defaults",
    "$0 acl add anna -C -o create --keep-defaults",
    NULL,
};

static int
add_acls(struct ctl *ctl, struct bus *bus, const struct acl_args *plan, const char *principal)
{
    for (int i = 0; i < plan->resource_count; i++) {
        struct bus_acl acls[ACL_OPERATIONS_MAX];
        for (int j = 0; j < plan->operation_count; j++)
            acls[j] = (struct bus_acl){.resource = plan->resources[i].type,
                .pattern = plan->resources[i].pattern,
                .name = plan->resources[i].name,
                .principal = principal,
                .host = plan->host ? plan->host : "*",
                .operation = plan->operations[j],
                .permission = plan->permission};

        int rc = bus_acl_add(bus, acls, (size_t)plan->operation_count);
        if (rc < 0)
            return ctl_fail_bus(ctl, rc, principal);
    }

    int count = plan->resource_count * plan->operation_count;
    return ctl_done(ctl, "principal", principal, "%d %s ACL%s added", count,
        plan->permission == BUS_ACL_DENY ? "deny" : "allow", count == 1 ? "" : "s");
}

static int
add_all(struct ctl *ctl, const struct acl_args *plan, char **users)
{
    int code = CTL_OK;
    for (; code == CTL_OK && *users; users++) {
        char principal[PRINCIPAL_BYTES];
        code = acl_principal(*users, principal, sizeof principal)
                   ? add_acls(ctl, ctl->bus, plan, principal)
                   : ctl_usage(ctl, "principal %.40s… is too long", *users);
    }
    return code;
}

/** Returns true if the ACLs decide every request of every client, so that no default matters. */
static bool
decides_everything(const struct acl_args *plan, const char *user)
{
    bool is_everyone = strcmp(user, "*") == 0 || strcmp(user, "User:*") == 0;
    return is_everyone && !plan->host && plan->operations[0] == BUS_ACL_ALL;
}

/** The defaults are kept first, so that no running client loses its rights even for a moment. */
static int
add_keeping_defaults(struct ctl *ctl, const struct acl_args *plan, char **users)
{
    int code = CTL_OK, kept = 0;
    while (kept < plan->resource_count &&
           (code = acl_defaults_keep(ctl, &plan->resources[kept])) == CTL_OK)
        kept++;

    if (code == CTL_OK)
        code = add_all(ctl, plan, users);

    /* After a failure, remove the new entries from the resources that have got no ACL. */
    for (int i = 0; code != CTL_OK && i < kept; i++)
        acl_defaults_prune(ctl, &plan->resources[i]);
    return code;
}

static int
apply_plan(struct ctl *ctl, const struct acl_args *plan, char **users)
{
    if (plan->keep_defaults)
        return add_keeping_defaults(ctl, plan, users);

    int code = CTL_OK;
    if (!plan->exclusive && !decides_everything(plan, users[0]))
        code = acl_defaults_check(ctl, plan);
    if (code == CTL_OK)
        code = add_all(ctl, plan, users);

    /* An earlier command may have kept the defaults, which --exclusive must end. */
    for (int i = 0; plan->exclusive && code == CTL_OK && i < plan->resource_count; i++)
        code = acl_defaults_end(ctl, &plan->resources[i]);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct acl_args plan;
    int code = acl_parse(opts, &plan);
    if (code == CTL_OK)
        code = opts_expect(opts, 1, -1, "principal, such as anna or User:*");
    if (code == CTL_OK && plan.resource_count == 0)
        code = ctl_usage(
            ctl, "missing resource: specify --topic, --group, --transactional-id or --cluster");
    if (code == CTL_OK && plan.operation_count == 0)
        code = ctl_usage(ctl, "missing operation: specify one, as in --operation read");
    if (code == CTL_OK && plan.keep_defaults && plan.exclusive)
        code = ctl_usage(ctl, "--keep-defaults and --exclusive are opposites: specify only one");

    if (code == CTL_OK)
        code = ctl_connect(ctl);
    return code == CTL_OK ? apply_plan(ctl, &plan, opts_arguments(opts)) : code;
}

const struct command command_acl_add = {
    .group = "acl",
    .name = "add",
    .arguments = "PRINCIPAL...",
    .text = "Add ACLs. A principal is a user name, or '*' for all users.",
    .options = acl_add_options,
    .examples = examples,
    .run = run,
};
