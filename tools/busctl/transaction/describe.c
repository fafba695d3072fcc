/* SPDX-License-Identifier: Apache-2.0
 * `transaction describe`: shows the transaction of a transactional id, and its partitions.
 */
#include "busctl/transaction/transaction.h"

static const char *const examples[] = {
    "$0 transaction describe billing-1",
    NULL,
};

static int
describe(struct ctl *ctl, struct bus *bus, const char *id)
{
    struct bus_transactions *found;
    struct bus_transaction_state state;
    struct bus_topic_partition partition;
    int rc = bus_transactions_fetch(bus, id, &found);
    if (rc < 0)
        return ctl_fail_bus(ctl, rc, NULL);

    bus_transactions_get(found, 0, &state);
    out_object(ctl->out, NULL);
    transaction_put_state(ctl->out, &state);
    out_integer(ctl->out, "timeout_ms", state.timeout_ms);

    out_list(ctl->out, "partitions");
    for (size_t i = 0; bus_transactions_partition(found, 0, i, &partition) == 0; i++) {
        struct bus_open_transaction open = {.first_offset = -1};
        rc = transaction_find_open(bus, partition, state.producer_id, &open);
        out_object(ctl->out, NULL);
        out_text(ctl->out, "topic", partition.topic);
        out_integer(ctl->out, "partition", partition.partition);
        out_offset(ctl->out, "first_offset", open.first_offset);
        out_text(ctl->out, "error", rc < 0 ? bus_err_name(-rc) : NULL);
        out_end(ctl->out);
    }
    out_end(ctl->out);
    out_end(ctl->out);

    bus_transactions_free(&found);
    return CTL_OK;
}

static int
run(struct ctl *ctl, struct opts *opts)
{
    int code = opts_expect(opts, 1, 1, "transactional id");
    if (code == CTL_OK)
        code = ctl_connect(ctl);
    return code == CTL_OK ? describe(ctl, ctl->bus, opts_arguments(opts)[0]) : code;
}

const struct command command_transaction_describe = {
    .group = "transaction",
    .name = "describe",
    .arguments = "ID",
    .text = "Show the transaction of a transactional id, and its partitions.",
    .examples = examples,
    .first = OPT_TRANSACTIONAL_ID,
    .run = run,
};
