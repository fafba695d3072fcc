/* SPDX-License-Identifier: Apache-2.0
 * The transaction coordinator. It keeps a state log entry for each transactional id, applies
 * operations to it in their order of arrival, and ends the transactions that time out.
 *
 * Thread: event loop. Blocks: like state_log_open().
 */
#ifndef COORDINATOR_TXN_COORDINATOR_H
#define COORDINATOR_TXN_COORDINATOR_H

#include "base/err.h"
#include "coordinator/state_log/object.h"
#include "coordinator/txn/marker_sender.h"
#include "runtime/task.h"

/** A transactional id. Other modules only read it, and skip it while its state is TXN_DEAD. */
struct txn_entry {
    struct txn txn;
    char *owner;           /* the principal that first used the id; NULL while it is dead */
    int32_t timeout_ms;    /* transaction.timeout.ms */
    int64_t start_time_ms; /* wall clock, of the last transaction or InitProducerId */
    int64_t opened_ms;     /* monotonic; when the open transaction began, or was loaded */
    int64_t decided_ms;    /* the same for the last decision */
    uint64_t connection;   /* the latest one that has changed the id, or 0 */
    bool has_disconnected; /* the producer has closed that connection */
    struct uuid boot;      /* as in the last txn_op of that connection */
    /* Earlier connections are older than the load, so the producer may have left them. */
    uint64_t min_connection;
    int32_t recovery_epoch; /* the cluster's, when the entry was created or last fenced */
    uint64_t touched_version;
    uint64_t abandon_version;    /* of the last txn_abandon() */
    uint64_t offsets_admissions; /* how often a group's coordinator has requested one */
    struct txn_coordinator *coordinator;
    struct state_log_object *object;
    struct marker_senders markers;
    struct txn_op *ops; /* list of those in progress, oldest first */
    struct task task;
    struct txn_entry *prev, *next;                         /* in txn_coordinator.active */
    struct txn_entry **bucket, *bucket_prev, *bucket_next; /* `bucket` is NULL unless active */
    UT_hash_handle hh;
    char id[];
};

struct txn_coordinator {
    const struct txn_deps *deps;
    struct state_log_owner owner;
    struct txn_entry *entries;              /* owned; hash table by id */
    struct txn_entry *active;               /* list of those that have registered partitions */
    struct txn_entry *buckets[TXN_BUCKETS]; /* the active ones by txn.producer.id */
    uint64_t last_connection;               /* see txn_coordinator_on_connect() */
    bool has_unloaded;                      /* an entry, since busd started */
};

/** Initializes a coordinator. The caller adds its `owner` to the state log. */
void txn_coordinator_init(struct txn_coordinator *coordinator, const struct txn_deps *deps);

/** Fails all operations, and frees the entries without storing them. */
void txn_coordinator_fini(struct txn_coordinator *coordinator);

/** Returns the entry of a transactional id (borrowed), or NULL if it is dead or not loaded. */
const struct txn_entry *txn_coordinator_find(
    const struct txn_coordinator *coordinator, const char *id);

enum txn_op_type { TXN_OP_INIT, TXN_OP_ADD, TXN_OP_END, TXN_OP_ADMIT };

/** A request for a transactional id. What it points to must stay valid until it ends. */
struct txn_op {
    enum txn_op_type type;
    struct txn_producer producer; /* of the request, and then of the response */
    uint64_t connection;          /* from txn_coordinator_on_connect(); 0 for TXN_OP_ADMIT */
    const char *account;          /* pays for the entry; see quota/fair_quota.h */
    struct uuid boot; /* of the client (metadata/boot.h) with AbortOnDisconnect; otherwise zero */
    /* TXN_OP_INIT */
    const char *principal;
    int64_t new_id; /* a random producer id of that principal, in case one is needed */
    int32_t timeout_ms;
    /* TXN_OP_ADD, and TXN_OP_ADMIT with one partition */
    const struct txn_partition *partitions;
    size_t partition_count;
    bool may_add;
    /* TXN_OP_END */
    bool commits;
    enum txn_ending ending;

    /**
     * Called once with the result and its text in err_text(), possibly during the submission. It
     * may free the operation, but must not call the coordinator. The errors are those of
     * transaction.h and of state_log_ready(), CONCURRENT_TRANSACTIONS, POLICY_VIOLATION if the
     * entry has no space, and NETWORK_EXCEPTION if the request may be a delayed one from an earlier
     * transaction, so that its connection must be closed.
     */
    void (*done)(struct txn_op *op, int rc);

    /* Private. */
    struct txn_entry *entry; /* NULL unless it is in progress */
    struct txn_op *prev, *next;
    int rc;           /* TXN_WAIT until it is applied */
    uint64_t version; /* that must be stored before the response */
    int64_t expires_ms;
    char error[ERR_TEXT_BYTES_MAX];
};

/** Starts an operation. The caller has authorized it. */
void txn_coordinator_submit(struct txn_coordinator *coordinator, const char *id, struct txn_op *op);

/** Ends an operation, if it is in progress, without its callback. It may still take effect. */
void txn_op_cancel(struct txn_op *op);

/** Returns the number of a new connection of any client. It is higher than all earlier ones. */
uint64_t txn_coordinator_on_connect(struct txn_coordinator *coordinator);

/** Reports that a producer has ended. Aborts its transaction unless it has a later connection. */
void txn_coordinator_on_disconnect(
    struct txn_coordinator *coordinator, const char *id, uint64_t connection);

/** Schedules the aborts that follow from a reboot of a producer's host, or a forced recovery. */
void txn_coordinator_check_producers(struct txn_coordinator *coordinator);

/** Serves TXN_CALL_ADMIT. */
void txn_coordinator_serve_admit(struct txn_coordinator *coordinator, struct peer_caller caller,
    const struct txn_admit_call *request);

/** Serves TXN_CALL_QUERY. */
void txn_coordinator_serve_query(struct txn_coordinator *coordinator, struct peer_caller caller,
    const struct txn_query_call *request);

#endif
