/* SPDX-License-Identifier: Apache-2.0
 * The state of one transactional id, as a pure state machine. V1 is the protocol of KIP-98; V2
 * (KIP-890) raises the producer's epoch with each transaction. See docs/design/transactions.md.
 *
 * Each change raises `version`. The caller stores the state, and acts on a result only once the
 * version that has produced it is stored.
 *
 * Thread: one at a time.
 */
#ifndef COORDINATOR_TXN_TRANSACTION_H
#define COORDINATOR_TXN_TRANSACTION_H

#include "base/buf.h"
#include "base/hash.h"
#include "protocol/schema.h"

/** Kafka's states. These values and those of enum txn_ending are stored. */
enum txn_state {
    TXN_EMPTY = 0,
    TXN_ONGOING = 1,
    TXN_PREPARE_COMMIT = 2,
    TXN_PREPARE_ABORT = 3,
    TXN_COMPLETE_COMMIT = 4,
    TXN_COMPLETE_ABORT = 5,
    TXN_DEAD = 6, /* the id does not exist */
};

/** How the last transaction was decided. All but the first raise the epoch. */
enum txn_ending {
    TXN_ENDING_V1 = 0,
    TXN_ENDING_V2 = 1,
    TXN_ENDING_CHAINED = 2, /* V2, and its partitions stay registered for the next epoch */
    TXN_ENDING_FORCED = 3,  /* the coordinator has aborted it, or abandoned the next one */
};

struct txn_producer {
    int64_t id;
    int16_t epoch;
};

/** A partition of a topic, or of the state log for the offsets of its groups. It has no padding. */
struct txn_partition {
    struct uuid topic_id;
    int32_t index;
};

enum txn_marker_state { TXN_MARKER_NONE, TXN_MARKER_DUE, TXN_MARKER_SENDING };

/** A partition that is registered in the state. */
struct txn_registration {
    struct txn_partition partition;
    uint64_t version;     /* that has added it */
    bool is_admitted;     /* it may have batches of the open transaction */
    bool is_unwritten;    /* this coordinator has added it, and has admitted no first batch since */
    int64_t admitted_end; /* 1 + the highest log end offset at an admission; 0 if unknown */
    enum txn_marker_state marker; /* of the decided transaction */
    UT_hash_handle hh;
};

struct txn {
    enum txn_state state;
    enum txn_ending ending;
    struct txn_producer producer;
    struct txn_producer previous; /* may repeat its last request; its epoch is -1 if it is fenced */
    struct txn_producer decided;  /* as in the batches of the last decided transaction */
    struct txn_registration *partitions; /* owned; hash table */
    struct buf history;                  /* the table of history.h */

    /* The rest is not stored. */
    int32_t id_step;       /* the next producer id is this much higher, to keep its coordinator */
    size_t admitted_count; /* a transaction is open if this is not 0 */
    size_t marker_count;   /* markers that are not committed; no registration is freed before 0 */
    uint64_t version;
    uint64_t decision_version;
};

enum {
    TXN_WAIT = 1,                  /* a result: repeat the call when marker_count is 0 */
    TXN_EPOCH_MAX = INT16_MAX - 1, /* of a producer; its last marker has one more */
};

/** Frees the registrations, and makes the state TXN_DEAD. Also initializes a zeroed state. */
void txn_reset(struct txn *txn);

/** Adds a partition of a stored state whose other fields are set. Returns 0 or NO_MEMORY. */
int txn_restore_partition(struct txn *txn, const struct txn_partition *partition);

/** Returns the registration of a partition (borrowed), or NULL. */
struct txn_registration *txn_find(const struct txn *txn, const struct txn_partition *partition);

/** Returns true in the two Prepare states. */
bool txn_is_prepared(const struct txn *txn);

/** Returns true while a transaction is open, or a decided one lacks a marker. */
bool txn_is_unfinished(const struct txn *txn);

/** Returns the state as Kafka would report it, which has neither chains nor a lazy completion. */
enum txn_state txn_visible_state(const struct txn *txn);

/** Returns Kafka's name of a state, such as "PrepareCommit". */
const char *txn_state_name(enum txn_state state);

/** Returns 0 if `producer` is the current one, INVALID_PRODUCER_ID_MAPPING or PRODUCER_FENCED. */
int txn_check_producer(const struct txn *txn, struct txn_producer producer);

/**
 * Handles InitProducerId, which aborts an open transaction. `claimed` has the id -1 for a new
 * producer, which fences the others, and is otherwise a producer that recovers (KIP-360). Unless
 * it is -1, `new_id` replaces the producer id; a dead state needs one. Returns 0, after which
 * txn->producer is the response, TXN_WAIT or PRODUCER_FENCED.
 */
int txn_init_producer(struct txn *txn, struct txn_producer claimed, int64_t new_id);

/**
 * Admits a partition to the current producer's transaction, and registers it first if `may_add`.
 * Returns 0, TXN_WAIT, TRANSACTION_ABORTABLE or NO_MEMORY.
 */
int txn_admit(struct txn *txn, const struct txn_partition *partition, bool may_add);

/**
 * Handles EndTxn, or a repetition of it. Returns 0, after which txn->producer is the response;
 * TXN_WAIT; INVALID_TXN_STATE; TRANSACTION_ABORTABLE; or an error of txn_check_producer().
 */
int txn_end(struct txn *txn, struct txn_producer producer, bool commits, enum txn_ending ending);

/** Aborts the open transaction, and lets its producer recover. marker_count must be 0. */
void txn_abort(struct txn *txn);

/**
 * Like txn_abort(), for the open transaction of a chain while marker_count is not 0. The state
 * holds one decision, so it only raises the epoch. The leaders then abort it as an orphan.
 */
void txn_abandon(struct txn *txn);

/**
 * Aborts an open transaction, and fences every producer of the id, also one with a later epoch than
 * this state knows, as after a forced recovery. A decision that was made stands. The state must not
 * be TXN_DEAD.
 */
void txn_fence_all(struct txn *txn);

/**
 * Records that a partition's marker is committed. `has_next` says that the next transaction of a
 * chain has written there already, which a new coordinator learns in no other way.
 */
void txn_on_marker_committed(struct txn *txn, struct txn_registration *partition, bool has_next);

/** Leaves a Prepare state, which ends a chain. marker_count and admitted_count must be 0. */
void txn_complete(struct txn *txn);

#endif
