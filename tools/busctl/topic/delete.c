/* SPDX-License-Identifier: Apache-2.0 */
#include "busctl/cli/command.h"

#include <string.h>

static const struct opt_def options[] = {
    {'y', "yes", NULL, "do not ask", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 topic delete orders",
    "$0 topic delete --yes old-orders older-orders",
    NULL,
};

/** With this one all groups forget where they are: nobody loses that by a slip in a script. */
static bool
includes_offsets_topic(char **topics)
{
    while (*topics && strcmp(*topics, "__consumer_offsets") != 0)
        topics++;
    return *topics != NULL;
}

static int
delete_all(struct ctl *ctl, char **topics)
{
    struct bus *bus;
    int code = ctl_connect(ctl, &bus);
    if (code != CTL_OK)
        return code;
    for (; *topics; topics++) {
        int rc = bus_topic_delete(bus, *topics);
        if (rc < 0)
            code = ctl_fail_bus(ctl, rc, *topics);
    }
    bus_close(&bus);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    bool yes = false;
    for (int key; (key = opts_next(opts)) != OPTS_END; yes = true)
        if (key == OPTS_EXIT)
            return opts->exit_code;
    int code = opts_expect(opts, 1, -1, "the name of a topic");
    if (code != CTL_OK)
        return code;
    if (!yes && includes_offsets_topic(opts_arguments(opts)))
        return ctl_fail(ctl,
            "nothing was deleted: __consumer_offsets has the committed offsets of all groups; give "
            "--yes if they are to begin anew");
    if (!yes && ctl_is_interactive() &&
        !ctl_confirm_names("Delete with all records:", opts_arguments(opts)))
        return ctl_fail(ctl, "nothing was deleted: answer y, or give --yes");
    return delete_all(ctl, opts_arguments(opts));
}

const struct command command_topic_delete = {
    .group = "topic",
    .name = "delete",
    .arguments = "TOPIC...",
    .text = "Deletes topics with all their records; asks first on a terminal.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
