/* SPDX-License-Identifier: Apache-2.0
 * `group remove-member`: removes members from a consumer group.
 */
#include "busctl/cli/command.h"
#include "busctl/group/group.h"

static const char *const examples[] = {
    "$0 group remove-member tills till-3",
    NULL,
};

static int
remove_all(struct ctl *ctl, struct bus *bus, const char *group, char **members)
{
    int code = CTL_OK;
    for (; *members; members++) {
        int rc = bus_group_remove_member(bus, group, *members);
        int one = rc < 0 ? ctl_fail_bus(ctl, rc, NULL)
                         : ctl_done(ctl, "group", group, "member %s removed", *members);
        code = one == CTL_OK ? code : one;
    }
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    int code = opts_expect(opts, 2, -1, "group or member name");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;
    char **arguments = opts_arguments(opts);
    return remove_all(ctl, ctl->bus, arguments[0], arguments + 1);
}

const struct command command_group_remove_member = {
    .group = "group",
    .name = "remove-member",
    .arguments = "GROUP MEMBER...",
    .text = "Remove members from a group without waiting for their sessions to expire.",
    .examples = examples,
    .first = OPT_GROUP,
    .run = run,
};
