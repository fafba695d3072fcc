/* SPDX-License-Identifier: Apache-2.0
 * `group delete`: deletes consumer groups and their committed offsets.
 */
#include "busctl/cli/command.h"
#include "busctl/group/group.h"

static const struct opt_def options[] = {
    {'y', "yes", NULL, "do not ask for confirmation", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 group delete billing",
    "$0 group delete --yes old-billing reports",
    NULL,
};

static int
delete_all(struct ctl *ctl, char **groups)
{
    int code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    for (; *groups; groups++) {
        int rc = bus_group_delete(ctl->bus, *groups);
        int one = rc < 0 ? group_fail(ctl, ctl->bus, rc, *groups, "delete the group")
                         : ctl_done(ctl, "group", *groups, "deleted");
        code = one == CTL_OK ? code : one;
    }
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    bool yes = false;
    while (opts_next(opts) != OPTS_END)
        yes = true;
    int code = opts_expect(opts, 1, -1, "group name");
    if (code != CTL_OK)
        return code;

    if (!yes && ctl_is_interactive() &&
        !ctl_confirm_names(
            "Delete these groups and all their committed offsets:", opts_arguments(opts)))
        return ctl_fail(ctl, "cancelled; nothing was deleted (confirm with y, or use --yes)");
    return delete_all(ctl, opts_arguments(opts));
}

const struct command command_group_delete = {
    .group = "group",
    .name = "delete",
    .arguments = "GROUP...",
    .text = "Delete consumer groups and their committed offsets.",
    .options = options,
    .examples = examples,
    .first = OPT_GROUP,
    .others = OPT_GROUP,
    .run = run,
};
