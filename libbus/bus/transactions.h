/* SPDX-License-Identifier: Apache-2.0
 * libbus: administration of transactions (KIP-664). Lists the transactions of all producers, and
 * aborts them. A producer's own transactions are in <bus/producer.h>.
 *
 * See <bus/admin.h> for thread safety, blocking, and the behavior when busd is unreachable.
 */
#ifndef BUS_TRANSACTIONS_H
#define BUS_TRANSACTIONS_H

#include <bus/groups.h>

#ifdef __cplusplus
extern "C" {
#endif

/* ---- what the coordinators know ------------------------------------------------------------- */

/** A snapshot of transactional ids, each with its current or last transaction. */
struct bus_transactions;

/**
 * Fetches `transactional_id`, or with NULL all ids that the caller may describe, sorted by name.
 * For a single id, fails with TRANSACTIONAL_ID_NOT_FOUND or TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
 * The caller frees the result.
 */
int bus_transactions_fetch(
    struct bus *bus, const char *transactional_id, struct bus_transactions **transactions);

/** Frees a snapshot and its strings. Thread: owner. */
void bus_transactions_free(struct bus_transactions **transactions);

/** Returns the number of transactional ids in the snapshot. */
size_t bus_transactions_count(const struct bus_transactions *transactions);

/** One transactional id in a snapshot. The strings are borrowed from the snapshot. */
struct bus_transaction_state {
    const char *transactional_id;
    /* "Empty" or "Ongoing". From the decision until all markers are written, "PrepareCommit" or
     * "PrepareAbort"; then "CompleteCommit" or "CompleteAbort". */
    const char *state;
    int64_t producer_id;
    int64_t start_ms; /* when the transaction began, or -1 */
    int32_t producer_epoch;
    int32_t timeout_ms; /* the producer's transaction.timeout.ms */
    int32_t partitions; /* the number of those in the transaction that the caller may describe */
    uint64_t reserved[3];
};

/** Reads entry `index`. Fails with INVALID_ARGUMENT if the index is out of range. */
int bus_transactions_get(
    const struct bus_transactions *transactions, size_t index, struct bus_transaction_state *state);

/**
 * Reads partition `index` of the entry at index `transaction`. Fails with INVALID_ARGUMENT if an
 * index is out of range.
 */
int bus_transactions_partition(const struct bus_transactions *transactions, size_t transaction,
    size_t index, struct bus_topic_partition *partition);

/**
 * Fences the producer of a transactional id, as a successor would. Its transaction is aborted,
 * unless it is already committed. Needs the right to write the id. Fails like
 * bus_transactions_fetch(), or with CONCURRENT_TRANSACTIONS if the markers could not be written in
 * time; busd then continues to write them. For a super user, removes an id for which other calls
 * fail with UNUSABLE_STATE.
 */
int bus_transactional_id_fence(struct bus *bus, const char *transactional_id);

/* ---- what the partitions know --------------------------------------------------------------- */

/** A transaction that has records in a partition, but no marker yet. */
struct bus_open_transaction {
    int64_t producer_id;
    int64_t first_offset; /* read_committed consumers stop here */
    int32_t producer_epoch;
    int32_t coordinator_epoch; /* of the producer's coordinator, or -1 */
    uint64_t reserved[3];
};

/**
 * Stores the oldest `capacity` open transactions of a partition in `open`, ordered by their first
 * offset. Returns the number of all, which may exceed `capacity`. Needs the right to read the
 * topic. Fails with UNKNOWN_TOPIC_OR_PARTITION, TOPIC_AUTHORIZATION_FAILED or LEADER_NOT_AVAILABLE.
 */
int bus_open_transactions_find(struct bus *bus, const char *topic, int32_t partition,
    struct bus_open_transaction *open, size_t capacity);

/**
 * Aborts a transaction that bus_open_transactions_find() has found, in all of its partitions,
 * unless it is already committed. Fails with CLUSTER_AUTHORIZATION_FAILED unless the caller may
 * alter the cluster.
 */
int bus_open_transaction_abort(
    struct bus *bus, const char *topic, int32_t partition, const struct bus_open_transaction *open);

/**
 * Commits, or if `commits` is false aborts, the records that a transaction has in one partition,
 * when its marker there is corrupt and busd does not know its status. The health report of the
 * leader gives `first_offset`. Fails with INVALID_TXN_STATE for any other offset, and with
 * CLUSTER_AUTHORIZATION_FAILED unless the caller may alter the cluster.
 */
int bus_open_transaction_resolve(
    struct bus *bus, const char *topic, int32_t partition, int64_t first_offset, bool commits);

#ifdef __cplusplus
}
#endif

#endif
