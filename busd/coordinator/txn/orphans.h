/* SPDX-License-Identifier: Apache-2.0
 * The search for orphans: open transactions that no coordinator knows. An unclean election
 * or a power loss on a topic that does not flush can leave one. A periodic scan lists the
 * open transactions of the partitions that this broker leads, and queries the coordinator about
 * those that the previous scan has found too.
 *
 * Thread: event loop.
 */
#ifndef COORDINATOR_TXN_ORPHANS_H
#define COORDINATOR_TXN_ORPHANS_H

#include "coordinator/txn/participant.h"
#include "runtime/task.h"

enum { TXN_SCAN_INTERVAL_MS = 4000 };

/** A transaction that was open at the last scan. Other modules only read it. */
struct scanned_txn {
    struct scanned_txn_key { /* it has no padding */
        struct txn_partition partition;
        int32_t producer_epoch;
        int64_t producer_id;
        int64_t first_offset; /* for pending offsets, a negative number that identifies them */
    } key;
    int64_t first_seen_ms, last_seen_ms; /* monotonic */
    char owner[TXN_OWNER_BYTES];         /* a principal; empty until the coordinator has named it */
    bool is_querying;
    struct txn_question question;
    UT_hash_handle hh;
};

struct txn_orphans {
    struct txn_participant *participant;
    struct scanned_txn *open; /* owned; hash table by key, oldest first */
    int64_t scan_ms;          /* of the last scan */
    struct task task;
};

/** Schedules the first scan. Returns 0 or NO_MEMORY. */
int txn_orphans_init(struct txn_orphans *orphans, struct txn_participant *participant);

/** Ends the scans and queries. Accepts a zeroed struct. */
void txn_orphans_fini(struct txn_orphans *orphans);

#endif
