/* SPDX-License-Identifier: Apache-2.0
 * What the producers have written, and what is known about the end of each transaction. The model
 * "transaction" checks these rules:
 *
 * - Isolation: a read_committed reader gets every committed record, and no other. Compaction
 *   removes a committed record only if a later committed one has its key, and a tombstone only with
 *   the earlier records of its key. On a topic that flushes, a Kafka client gets only durable
 *   batches.
 * - Atomicity: a transaction ends in one way: in every partition, in its offsets, and in the
 *   response to its producer. It commits only on request, and no fault of a broker aborts it.
 * - Ordering: no batch follows the marker of its transaction. A fenced producer commits nothing.
 *   The last stable offset (LSO) is the start of the oldest transaction that has no visible marker.
 * - Exactly once: each committed input of a transformer is in exactly one committed output.
 * - Termination: once the cluster has recovered, no transaction outlasts its timeout by more than
 *   10 s.
 * - Abort index: the index of each replica has the aborted ranges of its log.
 *
 * Once the faults may have cost committed records, only termination, the abort index and the LSO
 * are checked. In a log with a gap, only termination is.
 */
#ifndef SIM_CLUSTER_TRANSACTION_LEDGER_H
#define SIM_CLUSTER_TRANSACTION_LEDGER_H

#include "record/batch_header.h"
#include "sim/cluster/run.h"

enum {
    /* Stage N reads the records of stage N in topic N, and writes to the next topic. */
    STAGES = TOPICS,
    STAGE_NONE = -1,
    INPUTS_MAX = 16,
    KEY_UNIQUE = -1,
};

enum sim_txn_status { SIM_TXN_UNKNOWN, SIM_TXN_COMMITTED, SIM_TXN_ABORTED };

struct sim_txn {
    int32_t number;
    int64_t producer_id;
    int64_t began_ms, timeout_ms;
    int16_t registered_epoch;
    bool is_registered;   /* AddPartitionsToTxn has succeeded, so earlier markers are committed */
    bool requests_commit; /* its producer has sent that request */
    bool is_fenced;       /* a successor had been initialized before then */
    /* Of a transformer: what it has read, in order. It commits the offset after the last. */
    struct sim_record *inputs[INPUTS_MAX];
    int input_count;
    /* Set by ledger_decide(). */
    enum sim_txn_status status;
    const char *witness;
};

/** A record, which has a batch of its own. */
struct sim_record {
    int32_t number;
    struct sim_txn *txn;
    int topic, stage;
    int32_t key;
    int64_t offset;                 /* -1 until it is acknowledged */
    const struct sim_txn *consumer; /* the committed transaction that has it as an input */
    bool is_tombstone;
};

/** Returns true unless the faults may have cost committed records. */
bool ledger_is_strict(void);

/** Adds a transaction, which lasts as long as the run. */
struct sim_txn *ledger_add_txn(int64_t producer_id, int64_t timeout_ms);

/** Adds a record, which lasts as long as the run. */
struct sim_record *ledger_add_record(struct sim_txn *txn, int topic, int stage, int32_t key);

/** Records the offset with which a record was acknowledged. */
void ledger_acknowledge(struct sim_record *record, int64_t offset);

/** Returns the transaction with this number. */
struct sim_txn *ledger_txn(int32_t number);

/** Returns the last transaction of a producer id that is registered, or NULL. */
const struct sim_txn *ledger_registered_txn(int64_t producer_id);

/** Returns the record in a batch, or NULL if the batch has no transactional record. */
struct sim_record *ledger_record_in(const uint8_t *batch, const struct batch_header *header);

/** Checks and records how a transaction has ended according to `witness`, a string literal. */
void ledger_decide(struct sim_txn *txn, bool commits, const char *witness);

/** Checks and records that a node has given a record at `offset` to a read_committed client. */
void ledger_deliver(struct sim_record *record, int32_t node, int64_t offset);

/** Returns the record at `offset` if its transaction is known to have committed, or else NULL. */
const struct sim_record *ledger_committed_at(int topic, int64_t offset);

/** Returns true if a committed record of a compacted topic has a successor with its key. */
bool ledger_is_replaced(const struct sim_record *record);

/** Returns true if `offset` has a committed record that compaction may not remove. */
bool ledger_must_remain(int topic, int64_t offset);

/** Checks that a node may omit the offsets of a topic in [offset, end_offset). */
void ledger_check_gap(int topic, int32_t node, int64_t offset, int64_t end_offset);

/** Returns the offset after the last record of a topic that is known to be committed. */
int64_t ledger_committed_end(int topic);

/** Returns the highest offset that the group of a stage is known to have committed, or -1. */
int64_t ledger_group_offset(int stage);

/** Returns true if a committed input is in no committed output yet, although it has to be. */
bool ledger_lacks_output(void);

/** Traces the number of transactions. */
void ledger_trace(void);

#endif
