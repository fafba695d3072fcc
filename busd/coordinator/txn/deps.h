/* SPDX-License-Identifier: Apache-2.0
 * What the modules of transactions have in common: the components that they use, and their calls.
 * kafka.messages describes the calls, from TxnAdmitCall on.
 *
 * Thread: event loop.
 */
#ifndef COORDINATOR_TXN_DEPS_H
#define COORDINATOR_TXN_DEPS_H

#include "coordinator/txn/transaction.h"
#include "replication/call.h"

struct clock_source;
struct log_cache;
struct offsets;
struct partition_info;
struct producer_trackers;
struct state_log;
struct task_queue;

enum {
    TXN_ID_BYTES_MAX = 1024,
    TXN_PARK_MS = 1000, /* how long a request waits where Kafka has the client back off */
};

/** The options of a leader's questions and markers. Each stands for a boolean of the named call. */
enum {
    TXN_FLAG_ADD = 1,    /* ADMIT: register the partition if necessary (V2) */
    TXN_FLAG_ABORT = 2,  /* QUERY: abort the transaction if it is undecided */
    TXN_FLAG_COMMIT = 4, /* MARK: the decision */
    TXN_FLAG_RAISE = 8,  /* MARK: the marker has the next epoch */
    TXN_FLAG_LAZY = 16,  /* MARK: the flush of the next transaction is expected to cover it */
    TXN_FLAG_OPEN =
        32, /* ADMIT: a transaction is open there; IsOrphan says that it is an earlier one */
    TXN_FLAG_LOADED = 64, /* MARK: an earlier coordinator has made the decision */
};

/** Everything is borrowed. */
struct txn_deps {
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct log_cache *cache;
    struct producer_trackers *trackers;
    struct replication *replication;
    struct peer_calls *calls;
    struct state_log *state_log;
    struct offsets *offsets;
};

/** The leader of a partition of the state log. Both fields are -1 if that topic does not exist. */
struct txn_route {
    int32_t node; /* -1 if it has none */
    int32_t epoch;
};

/** Returns a producer's coordinator: the id modulo their count is its state log partition. */
struct txn_route txn_route_of(const struct txn_deps *deps, int64_t producer_id);

/**
 * Returns 0, or COORDINATOR_NOT_AVAILABLE while the image may be older than one on which this
 * broker has acted before its restart.
 */
int txn_check_image(const struct txn_deps *deps);

/**
 * Returns 0 if `epoch` is that of the producer's coordinator in this broker's image, and otherwise
 * NOT_COORDINATOR or an error of txn_check_image(). This fences deposed coordinators.
 */
int txn_check_coordinator(const struct txn_deps *deps, int64_t producer_id, int32_t epoch);

/** Returns the metadata of a partition (borrowed), or NULL. */
const struct partition_info *txn_partition_info(
    const struct txn_deps *deps, const struct txn_partition *partition);

/** Returns true for a partition of the state log. */
bool txn_partition_has_offsets(const struct txn_deps *deps, const struct txn_partition *partition);

/** Returns the partition of the state log for a group. Its topic id is zero if there is none. */
struct txn_partition txn_partition_of_group(const struct txn_deps *deps, const char *group);

/** Returns the monotonic time in milliseconds. */
int64_t txn_now_ms(const struct txn_deps *deps);

/* An index by producer id is an array of lists. Unlike with uthash, adding to it cannot fail. */
enum { TXN_BUCKETS = 4096 };

/** Returns the list of a producer id, below TXN_BUCKETS. Clients cannot predict it. */
size_t txn_bucket_of(int64_t producer_id);

#endif
