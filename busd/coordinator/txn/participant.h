/* SPDX-License-Identifier: Apache-2.0
 * This broker's part in transactions as the leader of partitions: it admits batches and offsets,
 * appends markers, and aborts orphans. See docs/design/transactions.md.
 *
 * Thread: event loop. Blocks: to open a log, and like log_append().
 */
#ifndef COORDINATOR_TXN_PARTICIPANT_H
#define COORDINATOR_TXN_PARTICIPANT_H

#include "coordinator/txn/deps.h"
#include "coordinator/txn/history.h"

struct cached_log;
struct pending_offsets;

/** The last admission of a producer to a partition. Without it, the leader calls once more. */
struct txn_admission {
    struct txn_partition partition;
    int64_t producer_id;
    int32_t leader_epoch, coordinator_epoch;
    struct txn_position history_end; /* as the coordinator had it before the first batch */
};

enum {
    TXN_ADMISSIONS_KEPT = 1024,
    TXN_OWNER_BYTES = 100, /* a longer principal is truncated */
};

/** The owner sets the borrowed members, and zeroes the rest. */
struct txn_participant {
    const struct txn_deps *deps;
    struct pending_offsets *offsets;
    struct txn_question *admissions; /* list */
    struct txn_question *queries;    /* list */
    struct marker_write *writes;     /* owned; list of the markers that are not committed yet */
    struct txn_admission admitted[TXN_ADMISSIONS_KEPT]; /* by a hash; a collision replaces one */
};

/**
 * A call to the coordinator about a transaction in one partition. The answer is void if that
 * transaction changes here meanwhile. The caller sets the first
 * members, zeroes the rest, and must not move it before txn_question_end().
 */
struct txn_question {
    struct txn_partition partition;
    struct txn_producer producer;
    int flags;                              /* TXN_FLAG_ADD or TXN_FLAG_ABORT */
    const char *transactional_id, *account; /* borrowed; only for an admission */
    struct task *task;                      /* woken when the caller should call again */
    char *owner; /* NULL, or TXN_OWNER_BYTES for the principal that a query may find */

    int64_t number; /* set by an admission of offsets; see pending_offsets.h */
    struct txn_question **list, *prev, *next;
    struct peer_call call;
    int32_t leader_epoch; /* when the call started */
    int64_t admitted_end; /* for a batch of V1 */
    int64_t retry_ms, expires_ms;
};

enum { TXN_RETRY_MS = 10 }; /* after TXN_WAIT, call again within this time */

/** Cancels a question, if it has started. */
void txn_question_end(struct txn_question *question);

/**
 * Checks that a transaction may write to a partition that this broker leads: the coordinator has
 * registered the partition, and no earlier transaction of the producer is open there.
 * `log` is that of the partition, or NULL for offsets. Returns:
 * - 0, which holds only until control returns to the event loop;
 * - TXN_WAIT;
 * - COORDINATOR_NOT_AVAILABLE, which the client may retry;
 * - INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING, TRANSACTION_ABORTABLE or POLICY_VIOLATION.
 */
int txn_participant_admit(
    struct txn_participant *participant, struct txn_question *question, struct cached_log *log);

enum { TXN_NOT_ORPHAN = 2 };

/**
 * Appends a marker if the coordinator will send none for the transaction: ABORT, unless the
 * coordinator remembers a commit. With
 * TXN_FLAG_ABORT, the coordinator first aborts a transaction that it knows. Returns 0 after the
 * append, TXN_WAIT, TXN_NOT_ORPHAN, also if the answer is void, or a negative error. A further call
 * queries again.
 */
int txn_participant_abort_orphan(
    struct txn_participant *participant, struct txn_question *question);

/** Serves TXN_CALL_MARK, if both the coordinator's epoch and the leader epoch are current. */
void txn_participant_serve_mark(struct txn_participant *participant, struct peer_caller caller,
    const struct txn_mark_call *request);

/** Serves TXN_CALL_FLUSH. */
void txn_participant_serve_flush(struct txn_participant *participant, struct peer_caller caller,
    const struct txn_flush_call *request);

/** Frees the markers that wait for their commit, without responses. No question may remain. */
void txn_participant_fini(struct txn_participant *participant);

#endif
