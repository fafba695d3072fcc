/* SPDX-License-Identifier: Apache-2.0
 * Queries and output for the transaction commands.
 */
#include "busctl/transaction/transaction.h"

#include "base/err.h"

#include <stdlib.h>

void
transaction_put_state(struct out *out, const struct bus_transaction_state *state)
{
    out_text(out, "transactional_id", state->transactional_id);
    out_text(out, "state", state->state);
    out_integer(out, "producer_id", state->producer_id);
    out_integer(out, "epoch", state->producer_epoch);
    out_time(out, "started", state->start_ms);
}

int
transaction_list_open(
    struct bus *bus, struct bus_topic_partition partition, struct bus_open_transaction **open)
{
    for (size_t capacity = 16;;) {
        if (!(*open = calloc(capacity, sizeof **open)))
            return err_no_memory();
        int count =
            bus_open_transactions_find(bus, partition.topic, partition.partition, *open, capacity);
        if (count < 0 || (size_t)count <= capacity)
            return count;

        /* The array was too small. More transactions may begin before the next attempt. */
        free(*open);
        capacity = 2 * (size_t)count;
    }
}

int
transaction_find_open(struct bus *bus, struct bus_topic_partition partition, int64_t producer_id,
    struct bus_open_transaction *found)
{
    struct bus_open_transaction *open;
    int count = transaction_list_open(bus, partition, &open), at = 0;
    while (at < count && open[at].producer_id != producer_id)
        at++;
    if (at < count)
        *found = open[at];
    free(open);
    return count < 0 ? count : at < count;
}
