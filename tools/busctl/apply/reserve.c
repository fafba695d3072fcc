/* SPDX-License-Identifier: Apache-2.0
 * Turns the members of a group into ACLs; see reserve.h.
 */
#include "busctl/apply/reserve.h"

#include "base/array.h"
#include "base/err.h"
#include "busctl/apply/role.h"
#include "busctl/apply/value.h"
#include "text/lock_names.h"

#include <bus/security.h>
#include <stdlib.h>
#include <string.h>

/* What a reader of its topics may do with a group that has no ACLs. Read includes Describe. */
static const enum bus_acl_operation operations[] = {
    BUS_ACL_READ, BUS_ACL_DELETE, BUS_ACL_DESCRIBE_CONFIGS};
enum { OPERATIONS = sizeof operations / sizeof *operations };

struct principal {
    char text[sizeof "User:" + ROLE_NAME_BYTES];
};

/** The ACLs that a group should have: each operation for each principal. */
struct reservation {
    struct bus *bus;
    struct bus_acl filter;        /* matches the ACLs that the role replaces */
    struct principal *principals; /* owned */
    size_t count, capacity;
    bool is_open; /* the role has the entry * */
};

static int
add_principal(struct reservation *r, const char *name)
{
    if (!ARRAY_RESERVE(r->principals, r->capacity, r->count + 1))
        return -BUS_ERR_NO_MEMORY;
    snprintf(r->principals[r->count++].text, sizeof r->principals->text, "User:%s", name);
    return 0;
}

static int
find_principals(struct reservation *r, const char *role)
{
    struct role_entry entry;
    int rc = 0;
    for (int found; rc == 0 && (found = role_next(&role, &entry)) != 0;) {
        /* Without ACLs, a group is open to all users that may read its topics. */
        if (found > 0 && entry.kind == ENTRY_ALL) {
            r->count = 0;
            r->is_open = true;
            return 0;
        }

        /* An ACL for User:* would admit every client. Invalid entries have been reported. */
        if (found < 0 || entry.kind != ENTRY_USER || strcmp(entry.name, "*") == 0)
            continue;

        /* A principal has a number only if its uid has no name. */
        rc = add_principal(r, role_entry_user_name(&entry));
    }
    return rc;
}

static bool
has_principal(const struct bus_acls *acls, const char *principal)
{
    struct bus_acl acl;
    for (size_t i = 0; bus_acls_get(acls, i, &acl) == 0; i++)
        if (strcmp(acl.principal, principal) == 0)
            return true;
    return false;
}

/** Removes the principals that have no ACL yet. */
static void
drop_new_principals(struct reservation *r, const struct bus_acls *current)
{
    size_t count = 0;
    for (size_t i = 0; i < r->count; i++)
        if (has_principal(current, r->principals[i].text))
            r->principals[count++] = r->principals[i];
    r->count = count;
    r->is_open = false;
}

/** Turns the principals that the role names into those that the group should have. */
static int
adjust_principals(
    struct reservation *r, const struct apply_run *run, const struct bus_acls *current)
{
    const struct definition *definition = run->definition;
    if (run->only_revokes)
        drop_new_principals(r, current);

    /* Such a section revokes an earlier reservation, but makes none. */
    struct bus_acl any;
    bool has_own_topic = definition->kind == KIND_QUEUE && !definition->foreign_topic;
    if (definition->omits_members || has_own_topic)
        r->is_open = bus_acls_get(current, 0, &any) < 0;

    /* A group is closed only while it has an ACL, and root has all rights anyway. */
    if (r->count == 0 && !r->is_open)
        return add_principal(r, "root");
    return 0;
}

static struct bus_acl
get_acl(const struct reservation *r, size_t index)
{
    struct bus_acl acl = r->filter;
    acl.principal = r->principals[index / OPERATIONS].text;
    acl.host = "*";
    acl.operation = operations[index % OPERATIONS];
    return acl;
}

static bool
is_same(const struct bus_acl *a, struct bus_acl b)
{
    return a->operation == b.operation && strcmp(a->principal, b.principal) == 0 &&
           strcmp(a->host, b.host) == 0;
}

static bool
is_declared(const struct reservation *r, const struct bus_acl *acl)
{
    for (size_t i = 0; i < r->count * OPERATIONS; i++)
        if (is_same(acl, get_acl(r, i)))
            return true;
    return false;
}

static bool
matches(const struct reservation *r, const struct bus_acls *current)
{
    struct bus_acl acl;
    for (size_t i = 0; bus_acls_get(current, i, &acl) == 0; i++)
        if (!is_declared(r, &acl))
            return false;

    for (size_t i = 0; i < r->count * OPERATIONS; i++) {
        bool exists = false;
        for (size_t j = 0; !exists && bus_acls_get(current, j, &acl) == 0; j++)
            exists = is_same(&acl, get_acl(r, i));
        if (!exists)
            return false;
    }
    return true;
}

static int
add_declared(const struct reservation *r, const struct bus_acls *current)
{
    if (r->count == 0)
        return 0;

    /* The first ACL would close the group to the listed users whose own are not added yet, and end
     * their programs. This entry keeps it open until remove_undeclared() deletes it. */
    struct bus_acl acl, keep = get_acl(r, 0);
    keep.principal = BUS_ACL_KEEP_DEFAULTS;
    keep.operation = BUS_ACL_ALL;
    int rc = bus_acls_get(current, 0, &acl) < 0 ? bus_acl_add(r->bus, &keep, 1) : 0;

    for (size_t i = 0; rc >= 0 && i < r->count * OPERATIONS; i++) {
        acl = get_acl(r, i);
        rc = bus_acl_add(r->bus, &acl, 1);
    }
    return rc;
}

static int
remove_undeclared(const struct reservation *r)
{
    struct bus_acls *current = NULL, *removed = NULL;
    struct bus_acl acl;
    int rc = bus_acls_fetch(r->bus, &r->filter, &current);

    for (size_t i = 0; rc >= 0 && bus_acls_get(current, i, &acl) == 0; i++) {
        if (!is_declared(r, &acl))
            rc = bus_acl_remove(r->bus, &acl, &removed);
        bus_acls_free(&removed);
    }
    bus_acls_free(&current);
    return rc;
}

static int
replace_acls(const struct reservation *r, const struct bus_acls *current)
{
    int rc = add_declared(r, current);
    return rc < 0 ? rc : remove_undeclared(r);
}

void
reserved_group_name(const struct definition *definition, char name[VALUE_BYTES])
{
    snprintf(name, VALUE_BYTES, "%s%s", definition->kind == KIND_LOCK ? LOCK_GROUP_PREFIX : "",
        definition->section->name);
}

int
reserve_group(struct apply_run *run)
{
    const struct definition *definition = run->definition;
    const char *key = definition_members_key(definition);
    const char *role = definition->members ? definition->members : "";

    char group[VALUE_BYTES], text[VALUE_BYTES];
    reserved_group_name(definition, group);
    struct reservation r = {.bus = run->ctl->bus,
        .filter = {.resource = BUS_ACL_GROUP,
            .pattern = BUS_ACL_LITERAL,
            .name = group,
            .permission = BUS_ACL_ALLOW}};

    struct bus_acls *current = NULL;
    int rc = find_principals(&r, role);
    if (rc == 0)
        rc = bus_acls_fetch(r.bus, &r.filter, &current);
    if (rc >= 0)
        rc = adjust_principals(&r, run, current);

    bool differs = rc >= 0 && !matches(&r, current);
    if (differs && !run->is_dry)
        rc = replace_acls(&r, current);
    bus_acls_free(&current);
    free(r.principals);

    if (rc < 0)
        return err_prefix(rc, "cannot set the %s", key);
    if (differs) {
        snprintf(text, sizeof text, "%s set to %s%s", key, *role ? role : "''",
            run->only_revokes ? ", except for new users" : "");
        apply_report_change(run, definition->section->name, text);
        run->has_set_rights = true;
    }
    return 0;
}
