/* SPDX-License-Identifier: Apache-2.0
 * `transaction abort`: aborts a transaction, by its transactional id or by its producer id.
 */
#include "busctl/cli/partition_list.h"
#include "busctl/transaction/transaction.h"

#include <inttypes.h>
#include <string.h>

static const struct opt_def options[] = {
    {'t', "topic", "TOPIC[:PARTITIONS]", "instead of ID: the transaction is open in this topic",
        OPT_TOPIC},
    {'P', "producer-id", "N", "with --topic: the producer of the transaction", OPT_NOTHING},
    {OPT_LONG, "force", NULL, "with --topic: write a marker even if busd knows no transaction",
        OPT_NOTHING},
    {0},
};

static const char *const examples[] = {
    "$0 transaction abort billing-1",
    "$0 transaction abort --topic invoices:0 --producer-id 4711",
    NULL,
};

static int
abort_by_id(struct ctl *ctl, struct bus *bus, const char *id)
{
    struct bus_transactions *found;
    struct bus_transaction_state state;
    int rc = bus_transactions_fetch(bus, id, &found), code;
    if (rc == -BUS_ERR_UNUSABLE_STATE && (rc = bus_transactional_id_fence(bus, id)) == 0)
        return ctl_done(ctl, "transaction", id, "removed, because its state was unusable");
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    /* Fencing aborts the open transaction, but also shuts out its producer. So fence only if there
     * is a transaction that can still be aborted. */
    bus_transactions_get(found, 0, &state);
    if (strncmp(state.state, "Prepare", strlen("Prepare")) == 0)
        code = ctl_fail(ctl,
            "the transaction of %s is already decided (%s): if it stays open, see %s health", id,
            state.state, ctl->program);
    else if (strcmp(state.state, "Ongoing") != 0)
        code = ctl_fail(ctl, "%s has no open transaction: its state is %s", id, state.state);
    else if ((rc = bus_transactional_id_fence(bus, id)) < 0)
        code = ctl_fail_bus(ctl, rc, NULL);
    else
        code = ctl_done(ctl, "transaction", id, "ended, and its producer fenced");

    bus_transactions_free(&found);
    return code;
}

/**
 * Aborts a producer's transaction in each of the named partitions. If a coordinator knows the
 * transaction, the first abort ends it everywhere. Otherwise each partition needs its own.
 */
static int
abort_by_producer(
    struct ctl *ctl, struct bus *bus, const char *topic, int64_t producer_id, bool is_forced)
{
    struct partition_list partitions = {0};
    int code = partition_list_add(ctl, bus, &partitions, topic);
    bool is_found = false;
    for (size_t i = 0; code == CTL_OK && i < partitions.count; i++) {
        struct bus_topic_partition at = partitions.items[i];
        struct bus_open_transaction open;
        int rc = transaction_find_open(bus, at, producer_id, &open);
        if (rc == 0 && is_forced) {
            open = (struct bus_open_transaction){.producer_id = producer_id};
            rc = 1;
        }

        is_found |= rc > 0;
        if (rc > 0)
            rc = bus_open_transaction_abort(bus, at.topic, at.partition, &open);
        if (rc < 0)
            code = ctl_fail_bus(ctl, rc, NULL);
    }
    partition_list_fini(&partitions);

    if (code != CTL_OK)
        return code;
    if (!is_found)
        return ctl_fail(ctl,
            "producer %" PRId64 " has no open transaction in %s: see %s transaction list %s",
            producer_id, topic, ctl->program, topic);
    return ctl_done(ctl, "topic", topic, "transaction of producer %" PRId64 " ended", producer_id);
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    const char *topic = NULL;
    int64_t producer_id = -1;
    bool is_forced = false;
    for (int key; (key = opts_next(opts)) != OPTS_END;) {
        if (key == 't')
            topic = opts->value;
        else if (key == OPT_LONG)
            is_forced = true;
        else if (opts_number(opts, "--producer-id", 0, INT64_MAX, &producer_id) != CTL_OK)
            return CTL_USAGE;
    }

    /* The command has two forms: a transactional id as its argument, or a topic and a producer id,
     * which is -1 if it was not given. Only the second has a check that --force overrides. */
    if ((topic != NULL) != (producer_id >= 0))
        return ctl_usage(ctl, "--topic and --producer-id must be used together");
    if (is_forced && !topic)
        return ctl_usage(ctl, "--force needs --topic and --producer-id");

    int id_count = topic ? 0 : 1;
    int code = opts_expect(opts, id_count, id_count, "transactional id");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    return topic ? abort_by_producer(ctl, ctl->bus, topic, producer_id, is_forced)
                 : abort_by_id(ctl, ctl->bus, opts_arguments(opts)[0]);
}

const struct command command_transaction_abort = {
    .group = "transaction",
    .name = "abort",
    .arguments = "[ID]",
    .text = "Abort an open transaction in all its partitions.",
    .options = options,
    .examples = examples,
    .first = OPT_TRANSACTIONAL_ID,
    .run = run,
};
