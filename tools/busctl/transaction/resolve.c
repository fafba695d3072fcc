/* SPDX-License-Identifier: Apache-2.0
 * `transaction resolve`: decides a transaction whose marker is corrupt.
 */
#include "busctl/cli/partition_list.h"
#include "busctl/transaction/transaction.h"

#include <inttypes.h>

enum { KEY_COMMIT = OPT_LONG, KEY_ABORT };

static const struct opt_def options[] = {
    {'o', "offset", "N", "the transaction's first offset, from the health report", OPT_NOTHING},
    {KEY_COMMIT, "commit", NULL, "deliver its records to read_committed consumers", OPT_NOTHING},
    {KEY_ABORT, "abort", NULL, "hide its records from them", OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 transaction resolve invoices:0 --offset 1200 --commit",
    NULL,
};

static int
resolve(struct ctl *ctl, struct bus *bus, const char *name, int64_t offset, bool commits)
{
    struct partition_list partitions = {0};
    int code = partition_list_add(ctl, bus, &partitions, name);
    if (code == CTL_OK && partitions.count != 1)
        code = ctl_usage(ctl, "name one partition, as TOPIC:PARTITION");

    if (code == CTL_OK) {
        struct bus_topic_partition at = partitions.items[0];
        int rc = bus_open_transaction_resolve(bus, at.topic, at.partition, offset, commits);
        if (rc < 0)
            code = ctl_fail_bus(ctl, rc, NULL);
        else
            code = ctl_done(ctl, "topic", name, "transaction at offset %" PRId64 " %s", offset,
                commits ? "committed" : "aborted");
    }

    partition_list_fini(&partitions);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    int64_t offset = -1;
    bool commits = false, aborts = false;
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        if (key == KEY_COMMIT)
            commits = true;
        else if (key == KEY_ABORT)
            aborts = true;
        else if (opts_number(opts, "--offset", 0, INT64_MAX, &offset) != CTL_OK)
            return CTL_USAGE;
    }

    int code = opts_expect(opts, 1, 1, "partition");
    if (code == CTL_OK && (offset < 0 || commits == aborts))
        code = ctl_usage(ctl, "give --offset, and either --commit or --abort");

    if (code == CTL_OK)
        code = ctl_connect(ctl);
    return code == CTL_OK ? resolve(ctl, ctl->bus, opts_arguments(opts)[0], offset, commits) : code;
}

const struct command command_transaction_resolve = {
    .group = "transaction",
    .name = "resolve",
    .arguments = "TOPIC:PARTITION",
    .text = "Decide a transaction whose marker is corrupt.",
    .options = options,
    .examples = examples,
    .first = OPT_TOPIC,
    .run = run,
};
