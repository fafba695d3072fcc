/* SPDX-License-Identifier: Apache-2.0
 * Warns of ACLs that override a section, and of roles that have no effect; see warn.h.
 */
#include "busctl/apply/warn.h"

#include "base/programs.h"
#include "busctl/apply/files.h"
#include "busctl/apply/role.h"
#include "text/lock_names.h"

#include <bus/security.h>
#include <string.h>

static const char principal_prefix[] = "User:";

/* ---- ACLs ------------------------------------------------------------------------------------ */

static bool
keeps_defaults(const struct bus_acl *acl)
{
    return strcmp(acl->principal, BUS_ACL_KEEP_DEFAULTS) == 0;
}

static bool
names_user(const struct bus_acl *acl, const struct role_entry *entry)
{
    size_t length = strlen(principal_prefix);
    return entry->kind == ENTRY_USER && strncmp(acl->principal, principal_prefix, length) == 0 &&
           strcmp(acl->principal + length, role_entry_user_name(entry)) == 0;
}

static bool
applies_to(
    const struct bus_acl *acl, const struct role_entry *entry, enum bus_acl_operation operation)
{
    if (acl->operation != operation && acl->operation != BUS_ACL_ALL)
        return false;
    return strcmp(acl->principal, "User:*") == 0 || names_user(acl, entry);
}

/** Returns true if `acl`, which is one of `all`, denies an entry of a role its operation. */
static bool
shuts_out(const struct bus_acl *acl, const struct bus_acls *all, const struct role_entry *entry,
    enum bus_acl_operation operation)
{
    if (acl->permission == BUS_ACL_DENY && applies_to(acl, entry, operation))
        return true;

    /* Any ACL ends the default rights of the users that no other one allows. */
    struct bus_acl other;
    for (size_t i = 0; bus_acls_get(all, i, &other) == 0; i++) {
        bool is_beside = other.pattern == acl->pattern && strcmp(other.name, acl->name) == 0;
        bool allows = other.permission == BUS_ACL_ALLOW && applies_to(&other, entry, operation);
        if (allows || (is_beside && keeps_defaults(&other)))
            return false;
    }
    return true;
}

/** Finds the first entry of the definition's roles that `acl` denies. Returns false if none is. */
static bool
find_shut_out(const struct definition *definition, const struct bus_acl *acl,
    const struct bus_acls *all, struct role_entry *found)
{
    for (size_t i = 0; i < definition->section->entry_count; i++) {
        const struct section_entry *role = &definition->section->entries[i];
        const char *remaining = definition_is_role(definition, role->key) ? role->value : "";
        bool reads = strcmp(role->key, definition_members_key(definition)) == 0;

        for (int rc; (rc = role_next(&remaining, found)) != 0;) {
            bool is_ordinary =
                rc > 0 && found->kind != ENTRY_SELF && strcmp(found->listed, "user:root") != 0;
            if (is_ordinary && shuts_out(acl, all, found, reads ? BUS_ACL_READ : BUS_ACL_WRITE))
                return true;
        }
    }
    return false;
}

/** Returns true if a role of the definition names the user of `acl`. */
static bool
is_listed(const struct definition *definition, const struct bus_acl *acl)
{
    for (int role = 0; role <= USERS_DIRECT; role++) {
        const char *remaining = definition->users[role];
        struct role_entry entry;
        for (int rc; (rc = role_next(&remaining, &entry)) != 0;)
            if (rc > 0 && names_user(acl, &entry))
                return true;
    }
    return false;
}

/** The access lists still limit reads and writes that an ACL allows, but not these operations. */
static bool
exceeds_roles(const struct bus_acl *acl)
{
    bool administers = acl->operation == BUS_ACL_ALL || acl->operation == BUS_ACL_DELETE ||
                       acl->operation == BUS_ACL_ALTER || acl->operation == BUS_ACL_ALTER_CONFIGS;
    return administers && acl->permission == BUS_ACL_ALLOW && !keeps_defaults(acl);
}

void
warn_of_acls(const struct apply_run *run)
{
    const struct definition *definition = run->definition;
    const struct section *section = definition->section;
    const struct bus_acl filter = {
        .resource = BUS_ACL_TOPIC, .pattern = BUS_ACL_MATCH, .name = section->name};

    /* A user that may apply the section need not be allowed to list ACLs. */
    struct bus_acls *all = NULL;
    if (!definition->users[USERS_DIRECT] || bus_acls_fetch(run->ctl->bus, &filter, &all) < 0)
        return;

    struct bus_acl acl;
    for (size_t i = 0; bus_acls_get(all, i, &acl) == 0; i++) {
        struct role_entry entry;
        if (exceeds_roles(&acl) && !is_listed(definition, &acl))
            ctl_note(run->ctl,
                "%s:%u: warning: an ACL lets %s change or delete topic %s, without a role: "
                "see '" BUSCTL " acl list'",
                run->path, section->line, acl.principal, section->name);
        if (find_shut_out(definition, &acl, all, &entry))
            ctl_note(run->ctl,
                "%s:%u: warning: an ACL for %s closes topic %s to %s, despite its role: see "
                "'" BUSCTL " acl list'",
                run->path, section->line, acl.principal, section->name, entry.listed);
    }
    bus_acls_free(&all);
}

/* ---- roles ----------------------------------------------------------------------------------- */

/** Returns false only if an access list cannot admit a user. Unix groups are not looked up. */
static bool
may_admit(const char *list, const struct role_entry *user)
{
    if (list_has_item(list, user->listed) || list_has_item(list, "*") || strstr(list, "group:"))
        return true;

    char name[ROLE_NAME_BYTES];
    snprintf(name, sizeof name, "%s", role_entry_user_name(user));

    struct role_entry item;
    for (int rc; (rc = role_next(&list, &item)) != 0;)
        if (rc > 0 && item.kind == ENTRY_USER && strcmp(role_entry_user_name(&item), name) == 0)
            return true;
    return strcmp(name, "root") == 0;
}

void
warn_of_missing_roles(const struct apply_run *run)
{
    const struct definition *definition = run->definition;
    bool is_lock = definition->kind == KIND_LOCK;
    const struct section *section =
        is_lock ? definition_files_find(run->files, "table", LOCK_TABLE) : run->topic_section;
    if (!section)
        return;

    struct definition topic;
    unsigned line;
    bool has_roles = definition_init(&topic, section, &line) == 0 && topic.users[USERS_DIRECT];
    const char *needed = topic.users[is_lock ? USERS_SENDING : USERS_RECEIVING];

    struct role_entry user;
    const char *remaining = has_roles ? definition->members : "";
    for (int rc; (rc = role_next(&remaining, &user)) != 0;)
        if (rc > 0 && user.kind == ENTRY_USER && !may_admit(needed, &user) &&
            !may_admit(topic.users[USERS_DIRECT], &user))
            ctl_note(run->ctl, "%s:%u: warning: %s is denied until it is among the %s of [%s %s]",
                run->path, definition->section->line, user.listed,
                is_lock ? "writers" : definition_members_key(&topic), section->kind, section->name);
    definition_fini(&topic);
}
