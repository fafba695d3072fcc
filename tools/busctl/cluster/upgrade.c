/* SPDX-License-Identifier: Apache-2.0
 * `cluster upgrade`: raises metadata.version once all brokers run a newer busd.
 */
#include "busctl/cli/command.h"

#include <bus/cluster.h>

static const struct opt_def options[] = {
    {OPT_LONG, "force", NULL, "disregard the brokers that are down", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {"$0 cluster upgrade", NULL};

static int
run(struct ctl *ctl, struct opts *opts)
{
    bool force = false;
    while (opts_next(opts) != OPTS_END)
        force = true;
    int code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    int version = bus_cluster_upgrade(ctl->bus, force);
    if (version < 0)
        return ctl_fail_bus(ctl, version, NULL);

    out_object(ctl->out, NULL);
    out_integer(ctl->out, "metadata_version", version);
    out_end(ctl->out);
    return CTL_OK;
}

const struct command command_cluster_upgrade = {
    .group = "cluster",
    .name = "upgrade",
    .arguments = "",
    .text = "Raise metadata.version after all brokers have been updated.",
    .options = options,
    .examples = examples,
    .run = run,
};
