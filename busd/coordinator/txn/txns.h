/* SPDX-License-Identifier: Apache-2.0
 * Transactions: the component that creates the modules of this directory, and connects them to the
 * state log and to the other brokers. docs/design/transactions.md has the design.
 *
 * Thread: event loop.
 */
#ifndef COORDINATOR_TXN_TXNS_H
#define COORDINATOR_TXN_TXNS_H

#include "coordinator/txn/coordinator.h"
#include "coordinator/txn/orphans.h"
#include "coordinator/txn/pending_offsets.h"

struct txns {
    struct txn_deps deps;
    struct txn_coordinator coordinator; /* of transactional ids */
    struct pending_offsets offsets;     /* as the coordinator of groups */
    struct txn_participant participant; /* as the leader of partitions */
    struct txn_orphans orphans;
};

/** Creates the component in `*txns`, and loads the stored entries. Returns 0 or an error. */
int txn_component_new(const struct txn_deps *deps, struct txns **txns);

/** Frees `*txns`, which may be NULL, without storing anything. All sessions must have ended. */
void txn_component_free(struct txns **txns);

#endif
