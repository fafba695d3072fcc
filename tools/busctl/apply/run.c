/* SPDX-License-Identifier: Apache-2.0
 * The messages of `apply`; see run.h.
 */
#include "busctl/apply/run.h"

#include "base/err.h"
#include "busctl/apply/value.h"

#include <grp.h>
#include <pwd.h>
#include <string.h>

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

    /* --boot may end the process at any time, and the journal must have each change. */
    if (ctl_done(run->ctl, kind, topic, "%s", text) != CTL_OK)
        run->has_failed = true;
    fflush(stdout);
}

static bool
is_unknown(const char *kind, const char *name)
{
    if (name[strspn(name, "0123456789")] == '\0')
        return false;
    return strcmp(kind, "user") == 0 ? !getpwnam(name) : !getgrnam(name);
}

/* This is no error, because the user of a unit with DynamicUser= exists only while that runs. */
void
apply_warn_of_unknown_names(const struct apply_run *run)
{
    const struct section *section = run->definition->section;

    for (size_t i = 0; i < section->entry_count; i++) {
        const struct section_entry *entry = &section->entries[i];
        bool is_role = !definition_find(run->definition, entry->key);
        char list[VALUE_BYTES], *remaining = list;
        snprintf(list, sizeof list, "%s", is_role ? entry->value : "");

        for (char *name; (name = strsep(&remaining, ", \t"));) {
            const char *kind = strsep(&name, ":");
            if (name && is_unknown(kind, name))
                ctl_note(run->ctl,
                    "%s:%u: warning: this host has no %s %s; it gets its rights once it exists",
                    run->path, entry->line, kind, name);
        }
    }
}
