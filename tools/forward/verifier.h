/* SPDX-License-Identifier: Apache-2.0
 * Finds out whether a remote transaction has committed, after a failure during its commit. The
 * store has the offset that each partition's last record got at the target. A consumer of committed
 * records either receives that record, or passes it. In that case, the transaction was aborted if
 * the record is still in the log, and is otherwise reported. The partition waits meanwhile.
 *
 * Also audits the source of --from, since librdkafka hides that a topic was recreated between two
 * fetches. An audit reads the sample of each partition again, which is the last record before the
 * previous audit. If that is unchanged, all records since then were from the same topic.
 */
#ifndef FORWARD_VERIFIER_H
#define FORWARD_VERIFIER_H

#include "forward/partition.h"

/** Continues to resolve the partitions that are in doubt, or an audit if one is due. */
int verifier_serve(struct link *link);

/** Frees link->verifier, which may be NULL. */
void verifier_close(struct link *link);

#endif
