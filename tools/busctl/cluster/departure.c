/* SPDX-License-Identifier: Apache-2.0
 * `cluster drain` and `cluster remove`: take a broker out of the cluster.
 */
#include "busctl/cli/command.h"
#include "busctl/cli/number.h"
#include "busctl/output/progress.h"

#include <bus/cluster.h>
#include <time.h>
#include <unistd.h>

enum { POLL_NS = 100 * 1000 * 1000, POLLS_PER_SPACE_CHECK = 50 };

/** Parses the broker's id, which is the only argument, and connects. Returns an exit code. */
static int
connect_for_broker(struct ctl *ctl, struct opts *opts, int32_t *node)
{
    int64_t number;
    int code = opts_expect(opts, 1, 1, "ID");
    if (code != CTL_OK)
        return code;

    if (number_parse(opts_arguments(opts)[0], 0, INT32_MAX, &number) < 0)
        return ctl_usage(ctl, "\"%s\" is not the id of a broker; '%s cluster status' lists them",
            opts_arguments(opts)[0], ctl->program);
    *node = (int32_t)number;
    return ctl_connect(ctl);
}

/** Reports the new state of a broker: as JSON, or in a line that ends with `advice`. */
static int
print_state(struct ctl *ctl, int32_t node, const char *state, const char *advice)
{
    if (!ctl->json) {
        printf("broker %d: %s%s\n", node, state, advice);
        return CTL_OK;
    }
    out_object(ctl->out, NULL);
    out_integer(ctl->out, "id", node);
    out_text(ctl->out, "state", state);
    out_end(ctl->out);
    return CTL_OK;
}

/* ---- cluster drain --------------------------------------------------------------------------- */

enum { OPT_CANCEL = OPT_LONG, OPT_NO_WAIT, OPT_REDUCE, OPT_FORCE };

static const struct opt_def drain_options[] = {
    {OPT_CANCEL, "cancel", NULL, "let the broker take replicas again", OPT_NOTHING},
    {OPT_NO_WAIT, "no-wait", NULL, "return when the drain has begun", OPT_NOTHING},
    {OPT_REDUCE, "reduce-replicas", NULL, "keep fewer copies if too few brokers remain",
        OPT_NOTHING},
    {OPT_FORCE, "force", NULL, "give up a broker that is down, and the records that only it has",
        OPT_NOTHING},
    {0},
};

static const char *const drain_examples[] = {
    "$0 cluster drain 4",
    "$0 cluster drain --cancel 4",
    "$0 cluster drain --reduce-replicas 3",
    NULL,
};

/** The state of a drain. */
struct drain {
    int32_t replicas;  /* that the broker still has */
    int32_t down_node; /* another broker that takes replicas but is down, or -1 */
    bool is_cancelled;
};

static int
fetch_drain(struct bus *bus, int32_t node, struct drain *drain)
{
    struct bus_cluster *cluster;
    struct bus_broker_state broker;
    *drain = (struct drain){.down_node = -1};
    int rc = bus_cluster_fetch(bus, &cluster);
    for (size_t i = 0; rc == 0 && bus_cluster_get(cluster, i, &broker) == 0; i++) {
        if (broker.id == node) {
            drain->replicas = broker.replicas;
            drain->is_cancelled = !broker.is_draining;
        } else if (broker.has_replica_role && !broker.is_reachable && broker.is_fenced) {
            drain->down_node = broker.id;
        }
    }
    bus_cluster_free(&cluster);
    return rc;
}

/** Reports if the remaining replicas do not fit, which a plan shows. Returns true in that case. */
static bool
report_lack_of_space(struct ctl *ctl, struct bus *bus)
{
    struct bus_moves *plan;
    bool lacks_space =
        bus_cluster_rebalance(bus, BUS_REBALANCE_PLAN, NULL, 0, &plan) == -BUS_ERR_DISK_FULL;
    if (lacks_space)
        ctl_note(ctl, "the drain waits for space: %s", bus_error());
    bus_moves_free(&plan);
    return lacks_space;
}

static int
await_drain(struct ctl *ctl, struct bus *bus, int32_t node)
{
    int32_t noted_node = -1;
    bool noted_space = false;
    struct drain drain;
    int rc, polls = 0;
    while (
        (rc = fetch_drain(bus, node, &drain)) == 0 && drain.replicas > 0 && !drain.is_cancelled) {
        if (drain.down_node >= 0 && drain.down_node != noted_node)
            ctl_note(ctl, "broker %d is down, and the drain may have to wait for it",
                noted_node = drain.down_node);
        if (++polls % POLLS_PER_SPACE_CHECK == 0 && !noted_space)
            noted_space = report_lack_of_space(ctl, bus);

        if (progress_may_draw())
            fprintf(stderr, "%d replica%s left; the drain continues if you press Ctrl-C",
                drain.replicas, drain.replicas == 1 ? "" : "s");
        nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL);
        if (progress_may_draw())
            fputs("\r\033[K", stderr);
    }

    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);
    if (drain.is_cancelled)
        return ctl_fail(ctl, "the drain of broker %d has been cancelled", node);
    return print_state(ctl, node, "drained", ", and can be removed");
}

static int
run_drain(struct ctl *ctl, struct opts *opts)
{
    bool cancels = false, waits = true;
    uint32_t flags = 0;
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        cancels |= key == OPT_CANCEL;
        waits &= key != OPT_NO_WAIT;
        flags |= key == OPT_REDUCE ? BUS_DEPARTURE_REDUCE_REPLICAS : 0U;
        flags |= key == OPT_FORCE ? BUS_DEPARTURE_FORCE : 0U;
    }
    if (cancels && flags != 0)
        return ctl_usage(ctl, "--cancel cannot be combined with --reduce-replicas or --force");

    int32_t node = -1;
    int code = connect_for_broker(ctl, opts, &node);
    if (code != CTL_OK)
        return code;

    int rc = cancels ? bus_cluster_cancel_drain(ctl->bus, node)
                     : bus_cluster_drain(ctl->bus, node, flags);
    if (rc < 0)
        code = ctl_fail_bus(ctl, rc, NULL);
    else if (cancels)
        code = print_state(
            ctl, node, "not draining", "; replicas that have moved stay where they are");
    else
        code = waits ? await_drain(ctl, ctl->bus, node) : print_state(ctl, node, "draining", "");
    return code;
}

const struct command command_cluster_drain = {
    .group = "cluster",
    .name = "drain",
    .arguments = "ID",
    .text = "Move all replicas off a broker.",
    .options = drain_options,
    .examples = drain_examples,
    .run = run_drain,
};

/* ---- cluster remove -------------------------------------------------------------------------- */

static const char *const remove_examples[] = {
    "$0 cluster remove 4",
    NULL,
};

static int
run_remove(struct ctl *ctl, struct opts *opts)
{
    int32_t node = -1;
    int code = connect_for_broker(ctl, opts, &node);
    if (code != CTL_OK)
        return code;
    int rc = bus_cluster_remove(ctl->bus, node);
    code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL)
                  : print_state(ctl, node, "removed",
                        "; its busd stops, and its data directory can be deleted");
    return code;
}

const struct command command_cluster_remove = {
    .group = "cluster",
    .name = "remove",
    .arguments = "ID",
    .text = "Remove a drained broker from the cluster, and revoke its key.",
    .examples = remove_examples,
    .run = run_remove,
};
