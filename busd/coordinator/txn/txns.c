/* SPDX-License-Identifier: Apache-2.0
 * The life cycle of the component of transactions.
 */
#include "coordinator/txn/txns.h"

#include <stdlib.h>

int
txn_component_new(const struct txn_deps *deps, struct txns **txns)
{
    struct txns *t = *txns = calloc(1, sizeof *t);
    if (!t)
        return err_no_memory();

    t->deps = *deps;
    t->participant = (struct txn_participant){.deps = &t->deps, .offsets = &t->offsets};
    txn_coordinator_init(&t->coordinator, &t->deps);
    pending_offsets_init(&t->offsets, &t->deps);

    int rc = txn_orphans_init(&t->orphans, &t->participant);
    if (rc == 0)
        rc = state_log_add_owner(deps->state_log, &t->coordinator.owner);
    if (rc == 0)
        rc = state_log_add_owner(deps->state_log, &t->offsets.owner);
    if (rc < 0)
        txn_component_free(txns);
    return err_prefix(rc, "cannot load transactions");
}

void
txn_component_free(struct txns **txns)
{
    struct txns *t = *txns;
    if (!t)
        return;

    txn_orphans_fini(&t->orphans);
    txn_participant_fini(&t->participant);
    txn_coordinator_fini(&t->coordinator);
    pending_offsets_fini(&t->offsets);
    state_log_remove_owner(t->deps.state_log, &t->offsets.owner);
    state_log_remove_owner(t->deps.state_log, &t->coordinator.owner);
    free(t);
    *txns = NULL;
}
