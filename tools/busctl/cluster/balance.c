/* SPDX-License-Identifier: Apache-2.0
 * `cluster rebalance`: evens out the replicas and leaders of the brokers.
 */
#include "busctl/cli/command.h"
#include "busctl/cli/moves.h"

#include <bus/cluster.h>

enum { OPT_STATUS = OPT_LONG, OPT_CANCEL, OPT_NO_WAIT };

static const struct opt_def options[] = {
    {'a', "all", NULL, "also move partitions that have a single replica", OPT_NOTHING},
    {'n', "dry-run", NULL, "only show the plan", OPT_NOTHING},
    {OPT_NO_WAIT, "no-wait", NULL, "start the moves, but do not wait for them", OPT_NOTHING},
    {OPT_STATUS, "status", NULL, "only show the moves in progress", OPT_NOTHING},
    {OPT_CANCEL, "cancel", NULL, "cancel the moves in progress, except those of a drain",
        OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 cluster rebalance --dry-run",
    "$0 cluster rebalance",
    "$0 cluster rebalance --all",
    "$0 cluster rebalance --cancel",
    NULL,
};

/** Names the brokers that a plan leaves with too few replicas. Returns true if there are any. */
static bool
report_lack_of_space(struct ctl *ctl, const struct bus_moves *plan)
{
    struct bus_broker_load load;
    bool is_any = false;
    for (size_t i = 0; bus_moves_get_broker(plan, i, &load) == 0; i++) {
        if (load.lacks_space)
            ctl_note(ctl,
                "broker %d gets fewer replicas than the others, because it has not reported "
                "enough free space for more",
                load.id);
        is_any |= load.lacks_space;
    }
    return is_any;
}

static int
rebalance(struct ctl *ctl, struct bus *bus, enum bus_rebalance_action action, bool waits)
{
    static const char without_all[] =
        "the cluster is balanced, except that only --all moves partitions with a single replica";
    static const char *const if_none[] = {
        [BUS_REBALANCE_STATUS] = "no partition is being moved",
        [BUS_REBALANCE_PLAN] = without_all,
        [BUS_REBALANCE_START] = without_all,
        [BUS_REBALANCE_CANCEL] = "there is no move to cancel",
        [BUS_REBALANCE_PLAN_ALL] = "the cluster is balanced",
        [BUS_REBALANCE_START_ALL] = "the cluster is balanced",
    };

    struct bus_moves *moves;
    int rc = bus_cluster_rebalance(bus, action, NULL, 0, &moves);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    int code = moves_print(ctl, moves);
    bool lacks_space = action != BUS_REBALANCE_STATUS && report_lack_of_space(ctl, moves);
    if (code == CTL_OK && moves_count(moves) == 0 && !ctl->json && !lacks_space)
        ctl_note(ctl, "%s", if_none[action]);
    if (code == CTL_OK && moves_count(moves) > 0 && waits)
        code = moves_wait(ctl, bus, moves,
            action == BUS_REBALANCE_START ? BUS_REBALANCE_PLAN : BUS_REBALANCE_PLAN_ALL, NULL, 0);
    bus_moves_free(&moves);
    return code;
}

static enum bus_rebalance_action
action_of_option(int key)
{
    switch (key) {
    case 'n':
        return BUS_REBALANCE_PLAN;
    case OPT_STATUS:
        return BUS_REBALANCE_STATUS;
    case OPT_CANCEL:
        return BUS_REBALANCE_CANCEL;
    default: /* --no-wait */
        return BUS_REBALANCE_START;
    }
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    enum bus_rebalance_action action = BUS_REBALANCE_START;
    int given = 0;
    bool all = false;
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        if (key == 'a') {
            all = true;
            continue;
        }
        given++;
        action = action_of_option(key);
    }

    if (all && action == BUS_REBALANCE_PLAN)
        action = BUS_REBALANCE_PLAN_ALL;
    else if (all && action == BUS_REBALANCE_START)
        action = BUS_REBALANCE_START_ALL;

    int code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK && given > 1)
        code = ctl_usage(ctl, "specify only one of --dry-run, --no-wait, --status and --cancel");
    if (code == CTL_OK)
        code = ctl_connect(ctl);

    /* Each option other than --all means that the command does not wait for the moves. */
    return code == CTL_OK ? rebalance(ctl, ctl->bus, action, given == 0) : code;
}

const struct command command_cluster_rebalance = {
    .group = "cluster",
    .name = "rebalance",
    .arguments = "",
    .text = "Move replicas and leaders until the brokers have an even load.",
    .options = options,
    .examples = examples,
    .run = run,
};
