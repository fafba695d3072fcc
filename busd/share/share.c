/* SPDX-License-Identifier: Apache-2.0
 * The life cycle of the component of share groups.
 */
#include "share/share.h"

#include "base/err.h"
#include "record/crc32c.h"
#include "shm/control.h"

#include <stdlib.h>
#include <string.h>

int
shares_new(const struct share_deps *deps, struct shares **shares)
{
    struct shares *s = *shares = calloc(1, sizeof *s);
    if (!s)
        return err_no_memory();

    s->deps = *deps;
    struct uuid boot_id;
    s->deps.boot =
        shm_boot_id(boot_id.b) == 0 ? (int32_t)crc32c_extend(0, &boot_id, sizeof boot_id) : 0;

    s->leaders = (struct share_leaders){.deps = &s->deps, .calls = deps->calls};
    s->appends = (struct share_appends){.deps = &s->deps, .calls = deps->calls};
    share_groups_init(&s->groups, &s->deps);
    s->monitors = (struct share_monitors){.deps = &s->deps, .calls = deps->calls};
    s->groups.monitors = &s->monitors;
    share_entries_init(&s->entries, &s->groups, deps->calls);

    int rc = state_log_add_owner(deps->state_log, &s->groups.owner);
    if (rc == 0)
        rc = state_log_add_owner(deps->state_log, &s->entries.owner);
    if (rc == 0)
        rc = share_retention_start(&s->retention, &s->deps);
    if (rc == 0)
        share_entries_start_added(&s->entries);
    if (rc < 0)
        shares_free(shares);
    return err_prefix(rc, "cannot load share groups");
}

void
shares_free(struct shares **shares)
{
    struct shares *s = *shares;
    if (!s)
        return;
    share_retention_stop(&s->retention);
    share_leaders_fini(&s->leaders);
    share_appends_fini(&s->appends);
    share_entries_fini(&s->entries);
    state_log_remove_owner(s->deps.state_log, &s->entries.owner);
    state_log_remove_owner(s->deps.state_log, &s->groups.owner);
    free(s);
    *shares = NULL;
}
