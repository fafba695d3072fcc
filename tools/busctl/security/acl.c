/* SPDX-License-Identifier: Apache-2.0
 * Option parsing and output for the ACL commands.
 */
#include "busctl/security/acl.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

enum { OPTION_OPEN = OPT_LONG };

/* clang-format off */
#define COMMON_OPTIONS \
    {'t', "topic", "NAME", "the resource is this topic; '*' means all, 'orders-*' is a prefix", \
        OPT_TOPIC}, \
    {'g', "group", "NAME", "the resource is this consumer group", OPT_GROUP}, \
    {'T', "transactional-id", "NAME", "the resource is this transactional id", \
        OPT_TRANSACTIONAL_ID}, \
    {'C', "cluster", NULL, \
        "the resource is the cluster (creating topics, managing ACLs and users)", OPT_NOTHING}, \
    {'o', "operation", "LIST", \
        "comma-separated operations: read, write, create, delete, alter, describe, " \
        "alter-configs, describe-configs, idempotent-write, cluster-action, all", OPT_NOTHING}, \
    {'H', "host", "ADDRESS", "only for clients at this address; local clients are 127.0.0.1", \
        OPT_NOTHING}, \
    {'d', "deny", NULL, "deny ACLs instead of allow ACLs", OPT_NOTHING}, \
    {'y', "yes", NULL, "do not ask for confirmation", OPT_NOTHING}
/* clang-format on */

const struct opt_def acl_add_options[] = {
    {'k', "keep-defaults", NULL, "clients that use the resource without an ACL keep their rights",
        OPT_NOTHING},
    {'x', "exclusive", NULL, "close the resource to clients without an ACL", OPT_NOTHING},
    COMMON_OPTIONS,
    {0},
};

const struct opt_def acl_list_options[] = {COMMON_OPTIONS, {0}};

const struct opt_def acl_remove_options[] = {
    {OPTION_OPEN, "open", NULL, "remove the ACLs even if clients gain rights by that", OPT_NOTHING},
    COMMON_OPTIONS,
    {0},
};

static const struct {
    const char *word;
    enum bus_acl_operation operation;
} operations[] = {
    {"all", BUS_ACL_ALL},
    {"read", BUS_ACL_READ},
    {"write", BUS_ACL_WRITE},
    {"create", BUS_ACL_CREATE},
    {"delete", BUS_ACL_DELETE},
    {"alter", BUS_ACL_ALTER},
    {"describe", BUS_ACL_DESCRIBE},
    {"cluster-action", BUS_ACL_CLUSTER_ACTION},
    {"describe-configs", BUS_ACL_DESCRIBE_CONFIGS},
    {"alter-configs", BUS_ACL_ALTER_CONFIGS},
    {"idempotent-write", BUS_ACL_IDEMPOTENT_WRITE},
};

enum { OPERATIONS = sizeof operations / sizeof operations[0] };

const char *
acl_operation_word(enum bus_acl_operation operation)
{
    for (int i = 0; i < OPERATIONS; i++)
        if (operations[i].operation == operation)
            return operations[i].word;
    return "?";
}

const char *
acl_resource_word(enum bus_acl_resource resource)
{
    switch (resource) {
    case BUS_ACL_TOPIC:
        return "topic";
    case BUS_ACL_GROUP:
        return "group";
    case BUS_ACL_CLUSTER:
        return "cluster";
    case BUS_ACL_TRANSACTIONAL_ID:
        return "transactional-id";
    case BUS_ACL_ANY_RESOURCE:
        break;
    }
    return "?";
}

/* ---- Options --------------------------------------------------------------------------------- */

/** Adds a resource. A trailing '*' makes the name a prefix; '*' alone is the wildcard. */
static int
add_resource(struct opts *opts, struct acl_args *plan, enum bus_acl_resource type, char *name)
{
    size_t n = strlen(name);
    if (n == 0)
        return ctl_usage(opts->ctl, "empty resource name: specify a name, or '*' for all");
    if (plan->resource_count == ACL_RESOURCES_MAX)
        return ctl_usage(
            opts->ctl, "too many resources: the limit is %d per command", ACL_RESOURCES_MAX);

    struct acl_resource *resource = &plan->resources[plan->resource_count++];
    *resource = (struct acl_resource){type, BUS_ACL_LITERAL, name};
    if (n > 1 && name[n - 1] == '*') {
        name[n - 1] = '\0';
        resource->pattern = BUS_ACL_PREFIXED;
    }
    return CTL_OK;
}

static int
add_operation(struct opts *opts, struct acl_args *plan, const char *word, size_t n)
{
    for (int i = 0; i < OPERATIONS; i++) {
        if (strlen(operations[i].word) != n || strncasecmp(operations[i].word, word, n) != 0)
            continue;

        if (plan->operation_count == ACL_OPERATIONS_MAX)
            return ctl_usage(opts->ctl, "too many operations: the limit is %d", ACL_OPERATIONS_MAX);
        plan->operations[plan->operation_count++] = operations[i].operation;
        return CTL_OK;
    }
    return ctl_usage(opts->ctl, "unknown operation \"%.*s\"", (int)n, word);
}

static int
add_operations(struct opts *opts, struct acl_args *plan)
{
    int code = CTL_OK;
    for (const char *at = opts->value; code == CTL_OK && *at;) {
        size_t n = strcspn(at, ",");
        code = add_operation(opts, plan, at, n);
        at += n + (at[n] == ',');
    }
    return code;
}

static int
parse_option(struct opts *opts, struct acl_args *plan, int key)
{
    static char cluster[] = BUS_ACL_CLUSTER_NAME;
    switch (key) {
    case 't':
        return add_resource(opts, plan, BUS_ACL_TOPIC, (char *)opts->value);
    case 'g':
        return add_resource(opts, plan, BUS_ACL_GROUP, (char *)opts->value);
    case 'T':
        return add_resource(opts, plan, BUS_ACL_TRANSACTIONAL_ID, (char *)opts->value);
    case 'C':
        return add_resource(opts, plan, BUS_ACL_CLUSTER, cluster);
    case 'o':
        return add_operations(opts, plan);
    case 'H':
        plan->host = opts->value;
        return CTL_OK;
    case 'd':
        plan->permission = BUS_ACL_DENY;
        return CTL_OK;
    case 'k':
        plan->keep_defaults = true;
        return CTL_OK;
    case 'x':
        plan->exclusive = true;
        return CTL_OK;
    case OPTION_OPEN:
        plan->open = true;
        return CTL_OK;
    default:
        plan->yes = true;
        return CTL_OK;
    }
}

int
acl_parse(struct opts *opts, struct acl_args *plan)
{
    int code = CTL_OK;
    *plan = (struct acl_args){.permission = BUS_ACL_ALLOW};
    for (int key; code == CTL_OK && (key = opts_next(opts)) != OPTS_END;)
        code = parse_option(opts, plan, key);
    return code;
}

bool
acl_keeps_defaults(const struct bus_acl *acl)
{
    return strcmp(acl->principal, BUS_ACL_KEEP_DEFAULTS) == 0;
}

bool
acl_principal(const char *word, char *buffer, size_t bytes)
{
    int n = snprintf(buffer, bytes, "%s%s", strchr(word, ':') ? "" : "User:", word);
    return n > 0 && (size_t)n < bytes;
}

/* ---- Output ---------------------------------------------------------------------------------- */

void
acl_print(struct out *out, const struct bus_acls *acls)
{
    struct bus_acl acl;
    out_list(out, NULL);
    for (size_t i = 0; bus_acls_get(acls, i, &acl) == 0; i++) {
        char name[1100];
        snprintf(name, sizeof name, "%s%s", acl.name, acl.pattern == BUS_ACL_PREFIXED ? "*" : "");

        out_object(out, NULL);
        out_text(out, "principal", acl.principal);
        out_text(out, "permission", acl.permission == BUS_ACL_DENY ? "deny" : "allow");
        out_text(out, "operation",
            acl_keeps_defaults(&acl) ? "defaults" : acl_operation_word(acl.operation));
        out_text(out, "resource", acl_resource_word(acl.resource));
        out_text(out, "name", name);
        out_text(out, "host", acl.host);
        out_end(out);
    }
    out_end(out);
}
