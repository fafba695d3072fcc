/* SPDX-License-Identifier: Apache-2.0
 * Code shared by the transaction commands.
 */
#ifndef BUSCTL_TRANSACTION_TRANSACTION_H
#define BUSCTL_TRANSACTION_TRANSACTION_H

#include "busctl/cli/command.h"

/** Adds the fields of a transactional id to the current object. */
void transaction_put_state(struct out *out, const struct bus_transaction_state *state);

/**
 * Fetches all open transactions of a partition. Returns their number, or an error of libbus. The
 * caller frees `*open`, also after a failure.
 */
int transaction_list_open(
    struct bus *bus, struct bus_topic_partition partition, struct bus_open_transaction **open);

/**
 * Finds the open transaction of a producer in a partition. Returns 1, 0 if there is none, or an
 * error of libbus.
 */
int transaction_find_open(struct bus *bus, struct bus_topic_partition partition,
    int64_t producer_id, struct bus_open_transaction *found);

#endif
