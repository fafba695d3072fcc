/* SPDX-License-Identifier: Apache-2.0
 * The messages of `apply`; see run.h.
 */
#include "busctl/apply/run.h"

#include "base/err.h"
#include "busctl/apply/role.h"
#include "busctl/sandbox/directory.h"

#include <bus/security.h>
#include <grp.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>

int32_t
apply_get_replicas(struct apply_run *run)
{
    int32_t replicas = (int32_t)definition_number(run->definition, KEY_REPLICAS);
    const char *socket = run->ctl->socket ? run->ctl->socket : getenv("BUS_SOCKET");
    if (replicas <= 1 || !socket || !sandbox_owns_socket(socket))
        return replicas;

    if (!run->logged_replicas)
        ctl_note(run->ctl, "ignoring replicas = %d, because a sandbox has one broker", replicas);
    run->logged_replicas = true;
    return 1;
}

void
apply_report_error(struct apply_run *run, unsigned line, int rc)
{
    if (rc >= 0)
        return;

    ctl_fail(run->ctl, "%s:%u: %s", run->path, line, err_text());
    run->has_failed = true;
    run->has_lost_busd |= rc == -BUS_ERR_DAEMON_UNAVAILABLE || rc == -BUS_ERR_REQUEST_TIMED_OUT;
}

void
apply_report_change(struct apply_run *run, const char *topic, const char *text)
{
    const struct section *section = run->definition->section;
    const char *kind = strcmp(topic, section->name) == 0 ? section->kind : "topic";

    if (run->only_compares) {
        ctl_fail(
            run->ctl, "%s:%u: not applied: %s %s: %s", run->path, section->line, kind, topic, text);
        run->has_failed = true;
        return;
    }

    /* --boot may end the process at any time, and the journal must have each change. */
    if (ctl_done(run->ctl, kind, topic, "%s", text) != CTL_OK)
        run->has_failed = true;
    fflush(stdout);
}

static bool
has_password(struct bus *bus, const char *name)
{
    struct bus_users *users = NULL;
    struct bus_user user;
    bool exists = bus_users_fetch(bus, name, &users) >= 0 && bus_users_get(users, 0, &user) == 0;
    bus_users_free(&users);
    return exists;
}

static bool
is_unknown(struct bus *bus, const struct role_entry *entry)
{
    if (role_entry_is_numeric(entry))
        return false;
    if (entry->kind == ENTRY_GROUP)
        return !getgrnam(entry->name);

    bool is_subject = strchr(entry->name, '=') != NULL; /* of a certificate */
    return entry->kind == ENTRY_USER && !is_subject && !getpwnam(entry->name) &&
           !has_password(bus, entry->name);
}

/* This is no error, because the user of a unit with DynamicUser= exists only while that runs. */
void
apply_warn_of_unknown_names(const struct apply_run *run)
{
    const struct section *section = run->definition->section;

    for (size_t i = 0; i < section->entry_count && !run->has_lost_busd; i++) {
        const struct section_entry *entry = &section->entries[i];
        const char *remaining = definition_is_role(run->definition, entry->key) ? entry->value : "";

        struct role_entry item;
        for (int rc; (rc = role_next(&remaining, &item)) != 0;)
            if (rc > 0 && is_unknown(run->ctl->bus, &item))
                ctl_note(run->ctl,
                    "%s:%u: warning: this host has no %s %s; it gets its rights once it exists",
                    run->path, entry->line, item.kind == ENTRY_USER ? "user" : "group", item.name);
    }
}
