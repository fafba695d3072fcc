/* SPDX-License-Identifier: Apache-2.0
 * `topic delete`: deletes topics.
 */
#include "busctl/cli/command.h"

#include <string.h>

static const struct opt_def options[] = {
    {'y', "yes", NULL, "do not ask for confirmation", OPT_NOTHING},
    {OPT_LONG, "if-exists", NULL, "do not fail if a topic does not exist", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic delete orders",
    "$0 topic delete --yes old-orders older-orders",
    NULL,
};

/**
 * Returns true if `topics` includes __consumer_offsets. Deleting it loses the offsets of all
 * groups, so it requires --yes even in a script.
 */
static bool
includes_offsets_topic(char **topics)
{
    while (*topics && strcmp(*topics, "__consumer_offsets") != 0)
        topics++;
    return *topics != NULL;
}

static int
delete_all(struct ctl *ctl, char **topics, bool if_exists)
{
    int code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    for (; *topics; topics++) {
        int rc = bus_topic_delete(ctl->bus, *topics);
        int one;
        if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION && if_exists)
            one = ctl_done(ctl, "topic", *topics, "does not exist");
        else
            one = rc < 0 ? ctl_fail_bus(ctl, rc, *topics)
                         : ctl_done(ctl, "topic", *topics, "deleted");
        code = one == CTL_OK ? code : one;
    }
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    bool yes = false, if_exists = false;
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        yes |= key == 'y';
        if_exists |= key == OPT_LONG;
    }
    int code = opts_expect(opts, 1, -1, "topic name");
    if (code != CTL_OK)
        return code;

    if (!yes && includes_offsets_topic(opts_arguments(opts)))
        return ctl_fail(ctl, "nothing was deleted: __consumer_offsets holds the committed offsets "
                             "of all groups; use --yes to delete it anyway");
    if (!yes && ctl_is_interactive() &&
        !ctl_confirm_names("Delete these topics and all their records:", opts_arguments(opts)))
        return ctl_fail(ctl, "cancelled; nothing was deleted (confirm with y, or use --yes)");
    return delete_all(ctl, opts_arguments(opts), if_exists);
}

const struct command command_topic_delete = {
    .group = "topic",
    .name = "delete",
    .arguments = "TOPIC...",
    .text = "Delete topics and all their records.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
