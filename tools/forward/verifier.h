/* SPDX-License-Identifier: Apache-2.0
 * Finds out whether a remote transaction has committed, after a failure during its commit. The
 * store has the offset that each partition's last record got at the target. A consumer of committed
 * records either receives that record, or passes it. In that case, the transaction was aborted if
 * the record is still in the log, and is otherwise reported. The partition waits meanwhile.
 *
 * Also finds out whether the positions are from a restored copy of the local files, which has no
 * local trace. If the first batch of a process does not follow the last stored one at the target,
 * the verifier searches the offsets between them for a committed record of this cluster.
 */
#ifndef FORWARD_VERIFIER_H
#define FORWARD_VERIFIER_H

#include "forward/partition.h"

/** Ends the doubt about p->batch, whose commit has succeeded. */
void verifier_confirm(struct link *link, struct partition *p);

/** Continues to resolve the partitions that are in doubt, and the searches, if there are any. */
int verifier_serve(struct link *link);

/** Frees link->verifier, which may be NULL. */
void verifier_close(struct link *link);

#endif
