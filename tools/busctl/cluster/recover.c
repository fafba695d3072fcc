/* SPDX-License-Identifier: Apache-2.0
 * `cluster recover`: says what may be lost by going on without the brokers that are down, after the
 * loss of the quorum, and with --force does so.
 */
#include "busctl/cli/command.h"

#include <bus/cluster.h>

enum { OPT_FORCE = OPT_LONG };

static const struct opt_def options[] = {
    {OPT_FORCE, "force", NULL, "recover; without this, only show what may be lost", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 cluster recover",
    "$0 cluster recover --force",
    NULL,
};

static void
print_json(struct out *out, const struct bus_recovery *recovery)
{
    const int32_t *nodes;
    const char *topic;
    int32_t partition;
    size_t count = bus_recovery_lost_brokers(recovery, &nodes);

    out_object(out, NULL);
    out_integers(out, "lost_brokers", nodes, count);
    out_boolean(out, "may_lose_metadata", bus_recovery_may_lose_metadata(recovery));

    out_list(out, "partitions");
    int has_replica;
    for (size_t i = 0; (has_replica = bus_recovery_get(recovery, i, &topic, &partition)) >= 0;
         i++) {
        out_object(out, NULL);
        out_text(out, "topic", topic);
        out_integer(out, "partition", partition);
        out_text(out, "loses", has_replica ? "latest records" : "all records");
        out_end(out);
    }
    out_end(out);
    out_end(out);
}

static void
print_text(const struct bus_recovery *recovery)
{
    const int32_t *nodes;
    const char *topic;
    int32_t partition;
    size_t count = bus_recovery_lost_brokers(recovery, &nodes), index = 0;

    printf("The recovery gives up broker%s", count == 1 ? "" : "s");
    for (size_t i = 0; i < count; i++)
        printf("%s %d", i == 0 ? "" : ",", nodes[i]);
    printf(" for good. Make sure that %s not running\n"
           "behind a broken network, or there will be two clusters.\n\n",
        count == 1 ? "it is" : "they are");

    if (bus_recovery_may_lose_metadata(recovery))
        puts("They were a majority of the voters, and may have gone on after this broker last\n"
             "heard from them. Changes to topics, settings and ACLs from that time are lost,\n"
             "and so are the records that they acknowledged then.\n");
    else
        puts("As far as this broker knows, no change to topics, settings or ACLs is lost.\n");

    for (int rc; (rc = bus_recovery_get(recovery, index, &topic, &partition)) >= 0; index++)
        printf("%s-%d %s\n", topic, partition,
            rc ? "may lose its latest records: the surviving replicas were not in sync"
               : "loses all its records: no replica survives");
    if (index == 0)
        puts("Every partition has a surviving replica that was in sync.");

    puts("\nOpen transactions are aborted, and every transactional producer must be restarted.");
}

static int
recover(struct ctl *ctl, struct bus *bus, const struct bus_recovery *recovery, bool is_forced)
{
    if (ctl->json)
        print_json(ctl->out, recovery);
    else
        print_text(recovery);
    int code = ctl_flush(ctl);
    if (code != CTL_OK)
        return code;

    if (!is_forced)
        return ctl_fail(ctl, "nothing was changed: if those brokers cannot return, add --force");
    if (ctl_is_interactive()) {
        fputs("Recover the cluster", stderr);
        if (!ctl_confirm())
            return ctl_fail(ctl, "nothing was changed");
    }

    int rc = bus_cluster_recover(bus, recovery);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);
    ctl_note(ctl,
        "the cluster has a quorum again; now replace each lost broker with '%s cluster invite "
        "--replace ID', or drain and remove it",
        ctl->program);
    return CTL_OK;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct bus_recovery *recovery;
    bool is_forced = false;
    while (opts_next(opts) != OPTS_END)
        is_forced = true;
    int code = opts_expect(opts, 0, 0, "");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    int rc = bus_recovery_fetch(ctl->bus, &recovery);
    code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : recover(ctl, ctl->bus, recovery, is_forced);
    bus_recovery_free(&recovery);
    return code;
}

const struct command command_cluster_recover = {
    .group = "cluster",
    .name = "recover",
    .arguments = "",
    .text = "Go on without a majority of the voters that is lost for good.",
    .options = options,
    .examples = examples,
    .run = run,
};
