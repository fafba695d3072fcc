/* SPDX-License-Identifier: Apache-2.0
 * `transaction list`: lists the transactional ids, or the open transactions of partitions.
 */
#include "busctl/cli/partition_list.h"
#include "busctl/transaction/transaction.h"

#include <stdlib.h>

static const char *const examples[] = {
    "$0 transaction list",
    "$0 transaction list invoices",
    NULL,
};

static int
list_ids(struct ctl *ctl, struct bus *bus)
{
    struct bus_transactions *all;
    struct bus_transaction_state state;
    int rc = bus_transactions_fetch(bus, NULL, &all);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    out_list(ctl->out, NULL);
    for (size_t i = 0; bus_transactions_get(all, i, &state) == 0; i++) {
        out_object(ctl->out, NULL);
        transaction_put_state(ctl->out, &state);
        out_integer(ctl->out, "partitions", state.partitions);
        out_end(ctl->out);
    }
    out_end(ctl->out);

    bus_transactions_free(&all);
    return CTL_OK;
}

/** Returns the entry of a producer id in `all`, which may be NULL, or an entry without a name. */
static struct bus_transaction_state
find_producer(const struct bus_transactions *all, int64_t producer_id)
{
    struct bus_transaction_state state;
    for (size_t i = 0; all && bus_transactions_get(all, i, &state) == 0; i++)
        if (state.producer_id == producer_id)
            return state;
    return (struct bus_transaction_state){.producer_id = producer_id, .start_ms = -1};
}

static int
put_partition(struct ctl *ctl, struct bus *bus, const struct bus_transactions *all,
    struct bus_topic_partition partition)
{
    struct bus_open_transaction *open;
    int count = transaction_list_open(bus, partition, &open);
    for (int i = 0; i < count; i++) {
        struct bus_transaction_state state = find_producer(all, open[i].producer_id);
        state.producer_epoch = open[i].producer_epoch;
        out_object(ctl->out, NULL);
        out_text(ctl->out, "topic", partition.topic);
        out_integer(ctl->out, "partition", partition.partition);
        out_integer(ctl->out, "first_offset", open[i].first_offset);
        transaction_put_state(ctl->out, &state);
        out_end(ctl->out);
    }

    free(open);
    return count < 0 ? ctl_fail_bus(ctl, count, NULL) : CTL_OK;
}

/**
 * Lists the open transactions of partitions. A coordinator or leader that is unavailable is
 * reported, but does not end the list: it may be the very problem that the user is investigating.
 */
static int
list_open(struct ctl *ctl, struct bus *bus, const struct partition_list *partitions)
{
    struct bus_transactions *all;
    int rc = bus_transactions_fetch(bus, NULL, &all);
    int code = rc < 0 ? ctl_fail_bus(ctl, rc, NULL) : CTL_OK;

    out_list(ctl->out, NULL);
    for (size_t i = 0; i < partitions->count; i++)
        if (put_partition(ctl, bus, all, partitions->items[i]) != CTL_OK)
            code = CTL_FAILED;
    out_end(ctl->out);

    bus_transactions_free(&all);
    return code;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    struct partition_list partitions = {0};
    int code = ctl_connect(ctl);
    if (code != CTL_OK)
        return code;

    char **topics = opts_arguments(opts);
    for (size_t i = 0; code == CTL_OK && topics[i]; i++)
        code = partition_list_add(ctl, ctl->bus, &partitions, topics[i]);
    if (code == CTL_OK)
        code = *topics ? list_open(ctl, ctl->bus, &partitions) : list_ids(ctl, ctl->bus);

    partition_list_fini(&partitions);
    return code;
}

const struct command command_transaction_list = {
    .group = "transaction",
    .name = "list",
    .arguments = "[TOPIC[:PARTITIONS]]...",
    .text = "List the transactional ids, or the open transactions of topics.",
    .examples = examples,
    .first = OPT_TOPIC,
    .others = OPT_TOPIC,
    .run = run,
};
