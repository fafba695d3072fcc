/* SPDX-License-Identifier: Apache-2.0
 * Finds out whether a resource still has its default rights, and keeps or ends them.
 */
#include "busctl/security/acl_defaults.h"

#include <stdio.h>
#include <string.h>

/** The effect of the existing ACLs on a name or a prefix. */
struct resource_state {
    bool has_acls;       /* exactly this name or prefix has an ordinary ACL */
    bool keeps_defaults; /* exactly this name or prefix has the entry that keeps the defaults */
    bool is_closed;      /* its own ACLs, or wider ones, have ended all default rights */
};

static struct bus_acl
keep_entry(const struct acl_resource *resource)
{
    return (struct bus_acl){.resource = resource->type,
        .pattern = resource->pattern,
        .name = resource->name,
        .principal = BUS_ACL_KEEP_DEFAULTS,
        .host = "*",
        .operation = BUS_ACL_ALL,
        .permission = BUS_ACL_ALLOW};
}

static bool
has_pattern(const struct bus_acl *acl, enum bus_acl_pattern pattern, const char *name)
{
    return acl->pattern == pattern && strcmp(acl->name, name) == 0;
}

static bool
has_keep_entry(const struct bus_acls *acls, enum bus_acl_pattern pattern, const char *name)
{
    struct bus_acl acl;
    for (size_t i = 0; bus_acls_get(acls, i, &acl) == 0; i++)
        if (acl_keeps_defaults(&acl) && has_pattern(&acl, pattern, name))
            return true;
    return false;
}

static int
fetch_state(struct ctl *ctl, const struct acl_resource *resource, struct resource_state *state)
{
    const struct bus_acl filter = {
        .resource = resource->type, .pattern = BUS_ACL_MATCH, .name = resource->name};
    struct bus_acls *acls;

    *state = (struct resource_state){0};
    int rc = bus_acls_fetch(ctl->bus, &filter, &acls);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    state->keeps_defaults = has_keep_entry(acls, resource->pattern, resource->name);

    struct bus_acl acl;
    for (size_t i = 0; bus_acls_get(acls, i, &acl) == 0; i++) {
        bool is_own = has_pattern(&acl, resource->pattern, resource->name);
        state->has_acls |= is_own && !acl_keeps_defaults(&acl);

        /* The filter also finds the name "a" for the prefix "a", of which it covers only a part. */
        bool covers = is_own || acl.pattern == BUS_ACL_PREFIXED || strcmp(acl.name, "*") == 0;
        if (covers && !state->is_closed)
            state->is_closed = !has_keep_entry(acls, acl.pattern, acl.name);
    }

    bus_acls_free(&acls);
    return CTL_OK;
}

enum default_clients
acl_defaults_fetch_clients(struct ctl *ctl)
{
    enum default_clients clients = CLIENTS_WITHOUT_LOGIN;
    struct bus_settings *settings;
    if (bus_settings_fetch(ctl->bus, NULL, &settings) < 0)
        return clients;

    struct bus_setting_state setting;
    for (size_t i = 0; bus_settings_get(settings, i, &setting) == 0; i++) {
        if (strcmp(setting.name, "allow.everyone.if.no.acl.found") != 0)
            continue;
        if (strcmp(setting.value, "false") == 0)
            clients = NO_CLIENTS;
        else if (strcmp(setting.value, "true") == 0)
            clients = ALL_CLIENTS;
    }

    bus_settings_free(&settings);
    return clients;
}

static void
print_loss(const struct acl_resource *resource, enum default_clients clients)
{
    static const struct {
        const char *local, *kafka;
    } rights[] = {
        [BUS_ACL_TOPIC] = {"see, read or write it", "see, read, write or manage it"},
        [BUS_ACL_GROUP] = {"see it or consume in it", "see it, consume in it or manage it"},
        [BUS_ACL_CLUSTER] = {"see its state, metrics or settings", "see or manage it"},
        [BUS_ACL_TRANSACTIONAL_ID] = {"run transactions with it", "run transactions with it"},
    };

    fprintf(stderr, "  %s %s%s\n", acl_resource_word(resource->type), resource->name,
        resource->pattern == BUS_ACL_PREFIXED ? "*" : "");
    fprintf(stderr, "    local programs, except those of administrators, could no longer %s\n",
        rights[resource->type].local);
    fprintf(stderr, "    Kafka clients%s could no longer %s\n",
        clients == ALL_CLIENTS ? "" : " without a login", rights[resource->type].kafka);
}

int
acl_defaults_check(struct ctl *ctl, const struct acl_args *plan)
{
    const struct acl_resource *closing[ACL_RESOURCES_MAX];
    int count = 0;

    for (int i = 0; i < plan->resource_count; i++) {
        struct resource_state state;
        int code = fetch_state(ctl, &plan->resources[i], &state);
        if (code != CTL_OK)
            return code;
        if (!state.is_closed && !state.keeps_defaults)
            closing[count++] = &plan->resources[i];
    }
    if (count == 0)
        return CTL_OK;

    enum default_clients clients = acl_defaults_fetch_clients(ctl);
    if (clients == NO_CLIENTS)
        return CTL_OK;

    ctl_fail(ctl, "nothing was changed, because the first ACL on a resource ends the rights that "
                  "clients have on it by default:");
    for (int i = 0; i < count; i++)
        print_loss(closing[i], clients);
    fputs("Repeat the command with one of these options:\n"
          "  --keep-defaults  these clients keep their rights\n"
          "  --exclusive      only administrators and clients with an ACL have access\n",
        stderr);
    return CTL_FAILED;
}

int
acl_defaults_keep(struct ctl *ctl, const struct acl_resource *resource)
{
    struct resource_state state;
    int code = fetch_state(ctl, resource, &state);
    if (code != CTL_OK || state.is_closed)
        return code;

    const struct bus_acl entry = keep_entry(resource);
    int rc = bus_acl_add(ctl->bus, &entry, 1);
    return rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;
}

int
acl_defaults_end(struct ctl *ctl, const struct acl_resource *resource)
{
    const struct bus_acl entry = keep_entry(resource);
    struct bus_acls *removed;

    int rc = bus_acl_remove(ctl->bus, &entry, &removed);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    bus_acls_free(&removed);
    return CTL_OK;
}

int
acl_defaults_prune(struct ctl *ctl, const struct acl_resource *resource)
{
    struct resource_state state;
    int code = fetch_state(ctl, resource, &state);
    if (code != CTL_OK || state.has_acls || !state.keeps_defaults)
        return code;

    return acl_defaults_end(ctl, resource);
}
