/* SPDX-License-Identifier: Apache-2.0
 * Finds the rights that clients would gain from a removal of ACLs. There are two ways to gain one:
 *
 * - A name or prefix loses its last ACL, and no wider pattern closes it. Clients then have their
 *   default rights again, and a topic of replies or dead letters has the rights of its origin.
 * - A deny ACL is removed, and an allow ACL or those same rights permit what it has denied.
 */
#include "busctl/security/acl_removal.h"

#include "busctl/security/acl_defaults.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct entry {
    struct bus_acl acl;
    bool is_removed;
    bool closes; /* its name or prefix has no entry that keeps the defaults */
    bool opens;  /* its name or prefix has been reported as losing its last ACL */
};

struct removal {
    struct ctl *ctl;
    struct entry *entries; /* all ACLs; those of one name or prefix are adjacent */
    size_t count;
    bool has_default_rights;
    bool has_gains;   /* one has been reported */
    bool ends_denial; /* one of them comes from a deny ACL */
};

/* ---- comparing ACLs -------------------------------------------------------------------------- */

static bool
has_same_pattern(const struct bus_acl *a, const struct bus_acl *b)
{
    return a->resource == b->resource && a->pattern == b->pattern && strcmp(a->name, b->name) == 0;
}

static bool
is_same_acl(const struct bus_acl *a, const struct bus_acl *b)
{
    if (!has_same_pattern(a, b) || a->operation != b->operation || a->permission != b->permission)
        return false;
    return strcmp(a->principal, b->principal) == 0 && strcmp(a->host, b->host) == 0;
}

/** Returns true if `wide` applies to every resource to which `narrow` applies. */
static bool
covers_resources(const struct bus_acl *wide, const struct bus_acl *narrow)
{
    if (wide->resource != narrow->resource)
        return false;
    if (wide->pattern == BUS_ACL_PREFIXED)
        return strncmp(narrow->name, wide->name, strlen(wide->name)) == 0;
    return strcmp(wide->name, "*") == 0 || has_same_pattern(wide, narrow);
}

static bool
covers_word(const char *wide, const char *narrow, const char *wildcard)
{
    return strcmp(wide, wildcard) == 0 || strcmp(wide, narrow) == 0;
}

/** Returns true if `wide` applies to every request to which `narrow` applies. */
static bool
covers_requests(const struct bus_acl *wide, const struct bus_acl *narrow)
{
    bool has_operation = wide->operation == BUS_ACL_ALL || wide->operation == narrow->operation;
    return has_operation && covers_resources(wide, narrow) &&
           covers_word(wide->principal, narrow->principal, "User:*") &&
           covers_word(wide->host, narrow->host, "*");
}

static bool
words_overlap(const char *a, const char *b, const char *wildcard)
{
    return covers_word(a, b, wildcard) || covers_word(b, a, wildcard);
}

/** Returns true if an allow ACL permits a denied operation, or implies the permission. */
static bool
operations_overlap(enum bus_acl_operation allowed, enum bus_acl_operation denied)
{
    if (allowed == denied || allowed == BUS_ACL_ALL || denied == BUS_ACL_ALL)
        return true;
    if (denied == BUS_ACL_DESCRIBE)
        return allowed == BUS_ACL_READ || allowed == BUS_ACL_WRITE || allowed == BUS_ACL_DELETE ||
               allowed == BUS_ACL_ALTER;
    return denied == BUS_ACL_DESCRIBE_CONFIGS && allowed == BUS_ACL_ALTER_CONFIGS;
}

/** Returns true if there is a request to which both an allow ACL and a deny ACL apply. */
static bool
contradicts(const struct bus_acl *allow, const struct bus_acl *deny)
{
    bool share_resource = covers_resources(allow, deny) || covers_resources(deny, allow);
    return share_resource && operations_overlap(allow->operation, deny->operation) &&
           words_overlap(allow->principal, deny->principal, "User:*") &&
           words_overlap(allow->host, deny->host, "*");
}

/* ---- the rights after the removal ------------------------------------------------------------ */

/** Returns true if the resources of `acl` are, or seem to be, topics that belong to another one. */
static bool
has_origin(const struct removal *r, const struct bus_acl *acl)
{
    if (acl->resource != BUS_ACL_TOPIC)
        return false;
    if (strstr(acl->name, ".replies") || strstr(acl->name, ".dead"))
        return true;

    struct bus_settings *settings;
    if (acl->pattern != BUS_ACL_LITERAL ||
        bus_settings_fetch(r->ctl->bus, acl->name, &settings) < 0)
        return false;

    bool has_parent = false;
    struct bus_setting_state setting;
    for (size_t i = 0; bus_settings_get(settings, i, &setting) == 0; i++)
        has_parent |= strcmp(setting.name, "access.parent") == 0 && *setting.value;
    bus_settings_free(&settings);
    return has_parent;
}

/** Returns true if clients without an ACL will have rights on some resource of `acl`. */
static bool
will_be_open(const struct removal *r, const struct bus_acl *acl)
{
    for (const struct entry *e = r->entries; e < r->entries + r->count; e++)
        if (!e->is_removed && e->closes && covers_resources(&e->acl, acl))
            return false;
    return r->has_default_rights || has_origin(r, acl);
}

/** Returns true if an ACL allows every client everything on the resources of `acl` already. */
static bool
is_open_to_all(const struct removal *r, const struct bus_acl *acl)
{
    struct bus_acl everything = *acl;
    everything.principal = "User:*";
    everything.host = "*";
    everything.operation = BUS_ACL_ALL;

    for (const struct entry *e = r->entries; e < r->entries + r->count; e++)
        if (e->acl.permission == BUS_ACL_ALLOW && covers_requests(&e->acl, &everything))
            return true;
    return false;
}

/** Returns true if a request that a removed ACL has denied will be allowed. */
static bool
will_be_allowed(const struct removal *r, const struct bus_acl *deny)
{
    bool has_allow = false;
    for (const struct entry *e = r->entries; e < r->entries + r->count; e++) {
        if (e->is_removed || acl_keeps_defaults(&e->acl))
            continue;
        if (e->acl.permission == BUS_ACL_DENY && covers_requests(&e->acl, deny))
            return false;
        has_allow |= e->acl.permission == BUS_ACL_ALLOW && contradicts(&e->acl, deny);
    }
    return has_allow || will_be_open(r, deny);
}

/* ---- the check ------------------------------------------------------------------------------- */

/** Starts the line for a gain on the resources of `acl`. */
static void
begin_gain(struct removal *r, const struct bus_acl *acl)
{
    if (!r->has_gains)
        ctl_fail(r->ctl, "nothing was removed, because clients would gain rights:");
    r->has_gains = true;

    fprintf(stderr, "  %s %s%s: ", acl_resource_word(acl->resource), acl->name,
        acl->pattern == BUS_ACL_PREFIXED ? "*" : "");
}

static void
report_gains(struct removal *r, bool ends_denials)
{
    const struct bus_acl *checked = NULL;

    for (struct entry *e = r->entries; e < r->entries + r->count; e++) {
        const struct bus_acl *acl = &e->acl;
        if (!e->is_removed)
            continue;

        if (acl->permission == BUS_ACL_DENY && !ends_denials && will_be_allowed(r, acl)) {
            begin_gain(r, acl);
            fprintf(stderr, "%s would no longer be denied the operation %s\n", acl->principal,
                acl_operation_word(acl->operation));
            r->ends_denial = true;
        }

        if (checked && has_same_pattern(checked, acl))
            continue;
        checked = acl;
        if (e->closes && will_be_open(r, acl) && !is_open_to_all(r, acl)) {
            begin_gain(r, acl);
            fputs("it would have no ACL left, and be open to clients without one\n", stderr);
            e->opens = true;
        }
    }
}

/** Prints the command that keeps the resources of `acl` closed. */
static void
print_closing_command(const struct removal *r, const struct bus_acl *acl)
{
    fprintf(stderr, "  %s acl add root --%s", r->ctl->program, acl_resource_word(acl->resource));

    /* The user may paste the command into a shell, and a name may have any characters. */
    if (acl->resource != BUS_ACL_CLUSTER)
        fprintf(stderr, " '%s%s'", strpbrk(acl->name, "'\\\n") ? "NAME" : acl->name,
            acl->pattern == BUS_ACL_PREFIXED ? "*" : "");
    fputs(" -o all --exclusive\n", stderr);
}

static void
print_hints(const struct removal *r)
{
    fputs("To allow that, repeat the command with --open.\n", stderr);
    if (r->ends_denial)
        fputs("To keep a deny ACL instead, name the resource of each ACL to remove.\n", stderr);

    bool has_heading = false;
    for (const struct entry *e = r->entries; e < r->entries + r->count; e++) {
        if (!e->opens)
            continue;
        if (!has_heading)
            fputs("To keep a resource closed instead, first give it another ACL:\n", stderr);
        has_heading = true;
        print_closing_command(r, &e->acl);
    }
}

static void
mark_closing(struct removal *r)
{
    for (size_t first = 0, end; first < r->count; first = end) {
        const struct bus_acl *acl = &r->entries[first].acl;
        bool keeps_defaults = false;
        for (end = first; end < r->count && has_same_pattern(&r->entries[end].acl, acl); end++)
            keeps_defaults |= acl_keeps_defaults(&r->entries[end].acl);

        for (size_t i = first; i < end; i++)
            r->entries[i].closes = !keeps_defaults;
    }
}

/** Fills in the entries, which borrow from `all`. Returns false if out of memory. */
static bool
load_entries(struct removal *r, const struct bus_acls *all, const struct bus_acls *matching)
{
    struct bus_acl acl;
    while (bus_acls_get(all, r->count, &acl) == 0)
        r->count++;
    if (!(r->entries = calloc(r->count + 1, sizeof *r->entries)))
        return false;

    for (size_t i = 0; i < r->count; i++)
        bus_acls_get(all, i, &r->entries[i].acl);
    mark_closing(r);

    for (size_t i = 0; bus_acls_get(matching, i, &acl) == 0; i++)
        for (struct entry *e = r->entries; e < r->entries + r->count; e++)
            e->is_removed |= is_same_acl(&e->acl, &acl);
    return true;
}

static int
check_acls(struct ctl *ctl, const struct bus_acl *filter, const struct bus_acls *all,
    const struct bus_acls *matching)
{
    struct removal r = {
        .ctl = ctl, .has_default_rights = acl_defaults_fetch_clients(ctl) != NO_CLIENTS};
    if (!load_entries(&r, all, matching))
        return ctl_fail(ctl, "out of memory");

    report_gains(&r, filter->permission == BUS_ACL_DENY);
    if (r.has_gains)
        print_hints(&r);
    free(r.entries);
    return r.has_gains ? CTL_FAILED : CTL_OK;
}

int
acl_removal_check(struct ctl *ctl, const struct bus_acl *filter)
{
    struct bus_acls *all = NULL, *matching = NULL;
    int rc = bus_acls_fetch(ctl->bus, filter, &matching);
    if (rc == 0)
        rc = bus_acls_fetch(ctl->bus, &(struct bus_acl){.resource = BUS_ACL_ANY_RESOURCE}, &all);

    int code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : check_acls(ctl, filter, all, matching);
    bus_acls_free(&all);
    bus_acls_free(&matching);
    return code;
}
