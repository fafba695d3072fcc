/* SPDX-License-Identifier: Apache-2.0
 * The share-partitions that this broker leads. Each is loaded from the coordinator of its group on
 * first use, changes in memory, and is stored there again; see docs/design/queues.md. It is
 * unloaded when the leadership ends, and freed once it is unused and stored.
 *
 * Thread: event loop. No function blocks, except to open and read a log.
 */
#ifndef SHARE_LEADER_H
#define SHARE_LEADER_H

#include "quota/fair_quota.h"
#include "replication/call.h"
#include "share/deps.h"
#include "share/holder.h"
#include "share/partition.h"

struct log_read_options;
struct log_slice;
struct share_leader;
struct waiter;

/** The table of a broker. The owner sets the borrowed members, and zeroes the rest. */
struct share_leaders {
    const struct share_deps *deps;
    struct peer_calls *calls;
    struct share_leader *by_key; /* owned; hash table */
    uint64_t last_holder;
    struct fair_quota memory; /* bytes for unfinished records, by the user that loaded them */
    struct fair_quota pages;  /* take pages, likewise */
    bool is_stopping;         /* every acknowledgement waits for its Store */
};

/** One session's use of a share-partition. It is closed when zeroed. All members are private. */
struct share_handle {
    struct share_leader *leader;
    struct share_handle *prev, *next; /* in the leader's list */
    uint64_t holder;
    const char *member_id;    /* of its last struct share_origin */
    int64_t first_serial;     /* of the Store that its first acquisition awaits; 0: not yet known */
    int64_t ack_serial;       /* of the Store that includes its acknowledgements */
    int64_t confirmed_serial; /* the last `ack_serial` that the worker knows to be stored */
    uint64_t losses, reported_losses; /* times that an unload has dropped some of those */
    struct share_holder worker;
    uint32_t member_crc;
    uint8_t take_row;   /* in the current take page, or 0 */
    bool may_claim;     /* see struct share_origin */
    bool is_server;     /* likewise */
    bool has_slow_link; /* see struct share_origin */
    bool has_returned;  /* it is a worker of the previous load, and has no further claims */
};

/** Frees all share-partitions without storing them. All handles must be closed. */
void share_leaders_fini(struct share_leaders *leaders);

/**
 * Sets `is_stopping`, and has the acknowledgements from before that stored. Returns true once they
 * are, or cannot be; the caller repeats the call until then.
 */
bool share_leaders_prepare_stop(struct share_leaders *leaders);

/** Like share_leaders_prepare_stop(), for one partition that this broker is handing over. */
bool share_leaders_prepare_handover(
    struct share_leaders *leaders, const struct uuid *topic_id, int32_t partition);

/** Serves SHARE_CALL_DESCRIBE. Loads the share-partition if it has dead letters to write. */
void share_leaders_describe(struct share_leaders *leaders, struct peer_caller caller,
    const struct share_describe_call *request);

/** Serves SHARE_CALL_LIST_JOBS. Loads nothing. */
void share_leaders_list_jobs(struct share_leaders *leaders, struct peer_caller caller,
    const struct share_list_jobs_call *request);

/**
 * Returns true if the leader that wrote a stored state may have finished many more records, as that
 * of a service does. If the log has deleted records since, they then do not count as lost.
 */
bool share_may_be_outdated(const struct share_deps *deps, const struct share_key *key,
    const struct share_partition *stored);

/** How far the servers of a service have got in one partition of its requests. */
struct served_offsets {
    int64_t finished;  /* all requests before this one are finished */
    int64_t overtaken; /* likewise, except for running ones that a finished one has overtaken */
};

/**
 * Gets the progress of the slowest share group that has servers for a partition, whose log begins
 * at `start_offset`. Returns false if there is no such group.
 */
bool share_leaders_find_served(struct share_leaders *leaders, const struct uuid *topic_id,
    int32_t partition, int64_t start_offset, struct served_offsets *served);

/** Ends the reports of SHARE_PROBLEM_EXPIRED and SHARE_PROBLEM_DROPPED. */
void share_leaders_acknowledge_losses(struct share_leaders *leaders);

enum share_problem {
    SHARE_PROBLEM_UNSTORED,     /* a Load or a Store has not succeeded for 10 s, or was refused */
    SHARE_PROBLEM_DEAD_LETTERS, /* they cannot be written */
    SHARE_PROBLEM_EXPIRED,      /* unfinished records were deleted within the last hour */
    SHARE_PROBLEM_FULL,         /* delayed and dead records have reached the limit */
    SHARE_PROBLEM_UNUSABLE,     /* the stored state is invalid */
    SHARE_PROBLEM_DROPPED,      /* dead records got no dead letter within the last hour */
    SHARE_PROBLEM_OVERDUE,      /* a group without workers keeps records beyond their retention */
    SHARE_PROBLEM_STALLED,      /* locks have ended, and the workers no longer fetch */
    SHARE_PROBLEMS
};

/** Receives a problem of a share-partition, and its cause or NULL. The arguments are borrowed. */
typedef void share_problem_visitor(
    void *context, const struct share_key *key, enum share_problem problem, const char *why);

/** Calls `each` for the problems of all share-partitions that are in use. */
void share_leaders_each_problem(
    const struct share_leaders *leaders, share_problem_visitor *each, void *context);

/** Returns the memory that a handle may keep in use, without the state of its records. */
size_t share_handle_bytes(const struct share_key *key);

/** Opens a handle unless it is open. It must not move from then on. Returns 0 or NO_MEMORY. */
int share_handle_open(
    struct share_leaders *leaders, const struct share_key *key, struct share_handle *handle);

/** Releases the handle's records and closes it. Does nothing if it is closed. */
void share_handle_close(struct share_handle *handle);

/** Returns true if the handle has no records, take page or unconfirmed acknowledgements. */
bool share_handle_is_idle(const struct share_handle *handle);

/* ---- acquiring ------------------------------------------------------------------------------- */

/** What a request says about a share-partition that may be new. */
struct share_origin {
    enum share_start start; /* unless share.auto.offset.reset is set */
    const char *user;       /* charged for the stored state; see quota/fair_quota.h */
    bool may_claim;         /* the next load is to wait for this worker's claims */
    const char *member_id;  /* must be valid until the handle is closed */
    bool is_server;         /* the worker skips the requests that have been answered */
    bool has_slow_link;     /* its claims are awaited for SHARE_FORWARDED_GRACE_MS */
};

/**
 * Loads the share-partition if necessary. `log` is the partition's, and this broker leads it.
 * Returns 0 if the handle may acquire; PEER_CALL_PENDING, see share_await_store(); or the error
 * with which the coordinator has recently refused to load or store it.
 */
int share_prepare(
    struct share_handle *handle, struct cached_log *log, const struct share_origin *origin);

/** Returns the current leader epoch, after share_prepare(). */
int32_t share_leader_epoch(const struct share_handle *handle);

/**
 * Locks a record that the worker has got in `leader_epoch` again, after share_prepare(). Sets the
 * holder of `claim`. Returns false if the worker has lost the record.
 */
bool share_claim(struct share_handle *handle, struct cached_log *log, struct share_claim *claim,
    int32_t leader_epoch);

/** Reports, after share_prepare(), that a worker of an earlier load has made all its claims. */
void share_end_claims(struct share_handle *handle);

/**
 * Returns the monotonic time before which the handle must not acquire, after share_prepare():
 * because other workers may still claim their records, or because this one keeps failing. The
 * caller waits with share_await_store(), and calls this again.
 */
int64_t share_resume_ms(struct share_handle *handle);

enum { SHARE_ACQUIRE_AGAIN = 1 };

/**
 * Acquires records after share_prepare(), and sets `*slice` to their batches, which the caller must
 * release. Of `limits`, only max_bytes, at_least_one and verify_budget are used. Sets the holder of
 * `acquisition`.
 *
 * Returns 0; SHARE_ACQUIRE_AGAIN if it has found only offsets without records, and should be called
 * again; or an error of share_read(), with nothing acquired. The records of a batch that is corrupt
 * and cannot be repaired are rejected, so CORRUPT_MESSAGE persists only at a transaction whose
 * marker may be corrupt.
 */
int share_acquire(struct share_handle *handle, struct cached_log *log,
    struct share_acquisition *acquisition, const struct log_read_options *limits,
    struct log_slice *slice);

/**
 * Makes `task` wait for records. Only the task that has waited longest is woken, and it keeps its
 * place until share_end_wait(). The caller must have the log watched; see partition/log_cache.h.
 */
void share_await_records(struct share_handle *handle, struct waiter *waiter, struct task *task);

/** Makes `task` wait for the end of a call to the coordinator. */
void share_await_store(struct share_handle *handle, struct waiter *waiter, struct task *task);

/** Ends either wait, if there is one, and lets the next task have its turn. */
void share_end_wait(struct share_handle *handle, struct waiter *waiter);

/* ---- acknowledging --------------------------------------------------------------------------- */

/**
 * Applies acknowledgements, which ascend and do not overlap. Returns like
 * share_partition_acknowledge().
 */
int share_acknowledge(struct share_handle *handle, struct share_ack *acks, size_t count);

/**
 * Finishes a record that no worker holds, after share_prepare(). share_confirm() waits until that
 * is stored. Returns like share_partition_cancel(); OFFSET_OUT_OF_RANGE if the group cannot see the
 * offset yet; or PEER_CALL_PENDING while workers may claim records, see share_await_store().
 */
int share_cancel(struct share_handle *handle, struct cached_log *log, int64_t offset);

/** Releases the handle's records. Does nothing if it is closed. */
void share_release(struct share_handle *handle);

/**
 * Takes the records from the handle, but keeps them locked for a grace period, since their worker
 * may still run them. Does nothing unless that worker can claim them.
 */
void share_await_claims(struct share_handle *handle);

/**
 * Returns true if even a request with NoWait must wait for share_confirm(). During a stop or a
 * handover, the worker must keep its acknowledgements for the successor until they are stored.
 */
bool share_must_confirm(const struct share_handle *handle);

/**
 * Returns the argument for share_confirm(). Call it before applying a request's acknowledgements.
 */
uint64_t share_begin_confirm(const struct share_handle *handle);

/**
 * Returns 0 if the handle's acknowledgements are stored; PEER_CALL_PENDING after starting to store
 * them, see share_await_store(); KAFKA_STORAGE_ERROR if the coordinator has no space for them; or
 * NOT_LEADER_OR_FOLLOWER if some may be lost, which no request had reported at the time of
 * share_begin_confirm().
 */
int share_confirm(struct share_handle *handle, uint64_t begun);

#endif
