/* SPDX-License-Identifier: Apache-2.0
 * Sends the markers of a decided transaction to the leaders of its partitions, until each marker
 * is committed or its topic is deleted.
 *
 * Thread: event loop.
 */
#ifndef COORDINATOR_TXN_MARKER_SENDER_H
#define COORDINATOR_TXN_MARKER_SENDER_H

#include "coordinator/txn/deps.h"

/** The senders of a transactional id. The owner sets the borrowed members, and zeroes the rest. */
struct marker_senders {
    const struct txn_deps *deps;
    const char *transactional_id;
    struct txn *txn;
    struct task *owner;         /* woken when the last marker is committed */
    struct marker_sender *list; /* owned */
    size_t count;
    uint64_t urgent_version; /* the last decision whose markers were not to be lazy */
};

/** Starts to send the markers that are due. The decision must be stored. Returns 0 or NO_MEMORY. */
int marker_senders_start(struct marker_senders *senders);

/** Has the leaders flush the markers of the current decision at once, because a request waits. */
void marker_senders_request_flush(struct marker_senders *senders);

/** Cancels all senders. */
void marker_senders_fini(struct marker_senders *senders);

#endif
