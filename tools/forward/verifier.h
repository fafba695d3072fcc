/* SPDX-License-Identifier: Apache-2.0
 * Finds out whether a remote transaction has committed, after a failure during its commit. The
 * store has the offset that each partition's last record got at the target. A consumer of committed
 * records either receives that record, or passes it. In that case, the transaction was aborted if
 * the record is still in the log, and is otherwise reported. The partition waits meanwhile.
 */
#ifndef FORWARD_VERIFIER_H
#define FORWARD_VERIFIER_H

#include "forward/link.h"

/** Continues to resolve the partitions that are in doubt, if there are any. */
int verifier_serve(struct link *link);

/** Frees link->verifier, which may be NULL. */
void verifier_close(struct link *link);

#endif
