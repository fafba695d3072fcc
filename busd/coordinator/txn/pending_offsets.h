/* SPDX-License-Identifier: Apache-2.0
 * The offsets that transactions commit (TxnOffsetCommit), at the coordinator of their group. They
 * are pending in a state log entry for each group and transaction. The marker is one atomic write:
 * the tombstone of that entry and, for a commit, ordinary commit records.
 *
 * In the history of this partition, a position is a producer epoch and a transaction's number,
 * which each marker of V1 increments. An entry has the number that was current at its admission,
 * so an entry whose marker was lost cannot join the next transaction of the same epoch.
 *
 * Thread: event loop.
 */
#ifndef COORDINATOR_TXN_PENDING_OFFSETS_H
#define COORDINATOR_TXN_PENDING_OFFSETS_H

#include "coordinator/state_log/object.h"
#include "coordinator/txn/deps.h"
#include "coordinator/txn/history.h"

struct offsets_commit;
struct wait_list;

struct pending_offsets {
    const struct txn_deps *deps;
    struct state_log_owner owner;
    struct pending_group *groups; /* owned; hash table by name */
    uint64_t serial;              /* of the last change of any entry */
    uint64_t unload_count;        /* entries that were dropped without being deleted */
    struct pending_entry *buckets[TXN_BUCKETS]; /* the entries by producer id */
};

/** Initializes an empty table. The caller adds its `owner` to the state log. */
void pending_offsets_init(struct pending_offsets *table, const struct txn_deps *deps);

/** Frees the entries without storing them. */
void pending_offsets_fini(struct pending_offsets *table);

/**
 * Adds offsets to a transaction that has just been admitted, as the change table->serial. Returns
 * 0, CONCURRENT_TRANSACTIONS, or an error of state_log_open() or state_log_reserve().
 */
int pending_offsets_put(struct pending_offsets *table, struct txn_producer producer, int64_t number,
    const struct offsets_commit *commit);

/**
 * Checks the change `serial`. Returns 0 if it is stored, TXN_WAIT with the list to wait in, or
 * NOT_COORDINATOR if the entry has been unloaded or decided since.
 */
int pending_offsets_check_stored(const struct pending_offsets *table, const char *group,
    uint64_t serial, struct txn_producer producer, struct wait_list **list);

/** Returns true if any transaction has offsets of the group. */
bool pending_offsets_has_group(const struct pending_offsets *table, const char *group);

/** Returns a list to wait in if a transaction has an offset for this partition, or else NULL. */
struct wait_list *pending_offsets_find_unstable(
    const struct pending_offsets *table, const char *group, const char *topic, int32_t partition);

/**
 * Returns a list to wait in if the group has offsets whose commit marker has arrived by the change
 * `serial` but is not stored yet, or else NULL. Their producer may already have its response.
 */
struct wait_list *pending_offsets_find_committing(
    const struct pending_offsets *table, const char *group, uint64_t serial);

/** Returns the transaction number of a producer epoch's undecided entries in a partition, or -1. */
int64_t pending_offsets_find_number(
    struct pending_offsets *table, int32_t partition, struct txn_producer producer);

/**
 * Decides the entries of a transaction in a partition of the state log. Earlier ones are aborted,
 * unless `history` has their commit. Writes nothing yet. Returns true if the producer has an entry
 * of a later epoch.
 */
bool pending_offsets_decide(struct pending_offsets *table, int32_t partition,
    struct txn_producer producer, bool commits, const struct txn_history *history);

/**
 * Returns a list to wait in if a producer's decided entries in a partition are not all deleted yet,
 * or else NULL. With `writes`, starts their writes; otherwise its next offsets do.
 */
struct wait_list *pending_offsets_find_decided(
    struct pending_offsets *table, int32_t partition, int64_t producer_id, bool writes);

/** Receives an undecided entry. No other entry has had its `serial`. */
typedef void pending_offsets_visit(
    void *context, const char *group, struct txn_producer producer, uint64_t serial);

/** Calls `visit`, which must not change the table, for each undecided entry. */
void pending_offsets_each(
    const struct pending_offsets *table, pending_offsets_visit *visit, void *context);

#endif
