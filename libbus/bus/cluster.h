/* SPDX-License-Identifier: Apache-2.0
 * libbus: operations on a cluster, backup and restore, and the validation of changes.
 *
 * UNSTABLE: any release may change or remove what this header declares, so <bus/bus.h> does not
 * include it. Such a release renames the symbol version of these functions, and a program that uses
 * them then does not start until it is rebuilt.
 *
 * See <bus/admin.h> for thread safety, blocking, and the behavior when busd is unreachable.
 */
#ifndef BUS_CLUSTER_H
#define BUS_CLUSTER_H

#include <bus/admin.h>

#ifdef __cplusplus
extern "C" {
#endif

/** A snapshot of the brokers and the health of the cluster. A single busd is a cluster of one. */
struct bus_cluster;

/**
 * Fetches what the local broker knows about its cluster. Also works without a quorum, but the
 * partition counts and `is_fenced` may then be out of date. The caller frees the result.
 */
int bus_cluster_fetch(struct bus *bus, struct bus_cluster **cluster);

/** Frees a snapshot and its strings. Thread: owner. */
void bus_cluster_free(struct bus_cluster **cluster);

/** The state of a cluster as a whole. */
struct bus_cluster_state {
    const char *cluster_id; /* borrowed from the snapshot */
    int32_t node_id;        /* of the local broker */
    int32_t controller;     /* node id; -1 if there is none */
    int32_t brokers;
    int32_t partitions;
    int32_t under_replicated_partitions; /* with a replica that is not in sync */
    int32_t under_min_isr_partitions;    /* with a leader, but rejecting acks=all */
    int32_t offline_partitions;          /* without a leader */
    int32_t metadata_version;            /* in effect; see bus_cluster_upgrade() */
    uint64_t reserved[8];
};

/** Reads the state of the cluster as a whole. */
void bus_cluster_summary(const struct bus_cluster *cluster, struct bus_cluster_state *state);

/** One broker of a cluster. */
struct bus_broker_state {
    int32_t id;
    const char *host;             /* of its cluster.listener, or ""; borrowed from the snapshot */
    int32_t port;                 /* 0 without a cluster.listener */
    bool is_fenced;               /* the controller has given its partitions other leaders */
    bool is_voter;                /* it takes part in electing the controller */
    bool is_reachable;            /* the local broker receives its heartbeats */
    int64_t silent_ms;            /* since its last heartbeat; -1 if unknown */
    int32_t leaders;              /* partitions that it leads */
    int32_t replicas;             /* partitions that it stores, including those that it leads */
    bool has_replica_role;        /* its node.roles include replica */
    bool has_voter_role;          /* its node.roles include voter */
    bool is_draining;             /* it gets no replicas, and those that it has are being moved */
    bool is_removing;             /* it leaves the cluster as soon as it has given up its vote */
    bool is_lost;                 /* it was given up, and must be replaced or removed */
    int32_t max_metadata_version; /* it supports those from 1 to this; -1 if it is unreachable */
    uint64_t reserved[6];
};

/** Reads broker `index`, in the order of ids. Fails with INVALID_ARGUMENT if out of range. */
int bus_cluster_get(
    const struct bus_cluster *cluster, size_t index, struct bus_broker_state *state);

/** An invitation to join the cluster. */
struct bus_invitation {
    char token[512];    /* one line for `busd --join`; its holder can become a broker */
    int64_t expires_ms; /* since the Unix epoch */
    uint64_t reserved[4];
};

/**
 * Creates a token with which `uses` brokers (1 to 63) may join through the local broker within an
 * hour. Fails with CLUSTER_AUTHORIZATION_FAILED unless the caller is a super user, and with
 * INVALID_CONFIG if busd has no cluster.listener.
 */
int bus_cluster_invite(struct bus *bus, int32_t uses, struct bus_invitation *invitation);

#define BUS_TOKENS_MAX 64   /* a cluster keeps this many; a further one replaces the oldest */
#define BUS_ALL_TOKENS (-1) /* for bus_cluster_revoke_token() */

/** Describes a token that can still be used. It does not contain the secret. */
struct bus_token {
    int32_t id; /* 0 or above */
    int32_t uses_left;
    int64_t expires_ms;    /* since the Unix epoch */
    int32_t node;          /* the broker on which it was issued */
    int32_t replaced_node; /* the broker that its holder replaces, or -1 */
    char issuer[264];      /* the principal that requested it, such as "User:anna" */
    uint64_t reserved[4];
};

/**
 * Stores up to `capacity` of the tokens that are not used up, expired or revoked, oldest first, and
 * returns the number stored. Fails with CLUSTER_AUTHORIZATION_FAILED unless the caller is a super
 * user.
 */
int bus_cluster_list_tokens(struct bus *bus, struct bus_token *tokens, size_t capacity);

/**
 * Revokes the token with this id, or all with BUS_ALL_TOKENS. Brokers that have joined with it
 * stay. Fails with RESOURCE_NOT_FOUND if it is unknown or used up, and with
 * CLUSTER_AUTHORIZATION_FAILED unless the caller is a super user.
 */
int bus_cluster_revoke_token(struct bus *bus, int32_t id);

/**
 * Raises metadata.version to the newest that the local broker supports, and returns that version.
 * This cannot be undone. Fails with INVALID_UPDATE_VERSION if a broker does not support it, or is
 * down and `force` is not set, and with CLUSTER_AUTHORIZATION_FAILED without Alter on the cluster.
 */
int bus_cluster_upgrade(struct bus *bus, bool force);

/* ---- backups --------------------------------------------------------------------------------- */

/** Why a backup lacks something. */
enum bus_backup_problem {
    BUS_BACKUP_OMITTED = 0, /* records could not be read when the backup was made */
    BUS_BACKUP_CORRUPT = 1, /* a file of the backup is missing, corrupt or unreadable */
};

/** The callbacks of a backup or a restore. They run on the calling thread, and may be NULL. */
struct bus_backup_options {
    /** Receives one line, borrowed for the call, that names the records or file, and the cause. */
    void (*on_problem)(void *context, enum bus_backup_problem problem, const char *text);
    /** Polled while files are written. If it returns true, the call fails with INTERRUPTED. */
    bool (*is_cancelled)(void *context);
    void *context;
};

/**
 * Returns the bytes that must stay free in the file system of `path`, an existing file or
 * directory, so that the local broker neither rejects records nor deletes any early. Returns 0 if
 * that broker keeps its data in another file system, or a negative error. Blocks: for a request.
 */
int64_t bus_disk_headroom(struct bus *bus, const char *path);

/**
 * Copies the topics, settings, ACLs, users and committed offsets of the whole bus into the
 * directory `dir`, which must be empty or missing. The copy has every record that was visible
 * before the call, except aborted ones and those that cannot be read. Each unreadable range is
 * passed to `on_problem`; without that, the call fails with CORRUPT_MESSAGE instead. `options` may
 * be NULL. Returns the number of bytes written.
 *
 * Fails with CLUSTER_AUTHORIZATION_FAILED unless the caller is a super user, and with PERMISSION if
 * a user other than the caller or root could modify or replace `dir`. Fails with DISK_FULL, before
 * or during the copy, if that would not leave bus_disk_headroom() free. After a failure, removes
 * the files and directories that it has created. Blocks: until the transactions that are open in
 * each partition have ended, and the copy is on stable storage.
 */
int64_t bus_backup(struct bus *bus, const char *dir, const struct bus_backup_options *options);

/**
 * Verifies the backup in `dir` and, unless `data_dir` is NULL, makes that empty or missing
 * directory the data directory of a new bus with one broker. Needs no busd: `bus` is NULL, or a
 * running bus of this host, whose bus_disk_headroom() then stays free. Passes what the backup lacks
 * to `on_problem`, and restores all else. `options` may be NULL. Returns the size of the backup in
 * bytes.
 *
 * Fails with CORRUPT_MESSAGE if the backup has no intact manifest or metadata, or if it lacks
 * anything and there is no `on_problem`. Fails with RESOURCE_NOT_FOUND if `dir` does not exist,
 * with PERMISSION if a user other than the caller or root could modify either directory, and with
 * DISK_FULL if the new bus would have no space for its reserve. After a failure, removes the files
 * and directories that it has created. Thread: any. Blocks: for the disk.
 */
int64_t bus_restore(struct bus *bus, const char *dir, const char *data_dir,
    const struct bus_backup_options *options);

/* ---- moving partitions ----------------------------------------------------------------------- */

/** A snapshot of reassignments, and of their effect on each broker. Thread: any. */
struct bus_moves;

/** What bus_cluster_rebalance() does, and which reassignments it returns. */
enum bus_rebalance_action {
    BUS_REBALANCE_STATUS = 0,    /* nothing; those in progress */
    BUS_REBALANCE_PLAN = 1,      /* nothing; those in progress and those that START would add */
    BUS_REBALANCE_START = 2,     /* starts the latter, and returns both */
    BUS_REBALANCE_CANCEL = 3,    /* cancels and returns those that the cluster does not require */
    BUS_REBALANCE_PLAN_ALL = 4,  /* like PLAN, but partitions with a single replica may move too */
    BUS_REBALANCE_START_ALL = 5, /* like START, with the plan of PLAN_ALL */
};

/**
 * Lists, plans, starts or cancels reassignments. Without a `topic`, a plan evens out the replicas
 * and leaders of all brokers, as far as it can without moving a partition that has a single
 * replica. With one, only that topic is concerned, and a plan gives it `factor` replicas. The moves
 * continue after the call. Records move only to a running broker that has the space for them. Free
 * `*moves` with bus_moves_free(). Fails with INVALID_REPLICATION_FACTOR, with DISK_FULL if the
 * replicas of `topic` or of a draining broker are not known to fit, or with
 * CLUSTER_AUTHORIZATION_FAILED unless the caller may alter the cluster.
 */
int bus_cluster_rebalance(struct bus *bus, enum bus_rebalance_action action, const char *topic,
    int32_t factor, struct bus_moves **moves);

/** Frees `*moves`, which may be NULL, and sets it to NULL. */
void bus_moves_free(struct bus_moves **moves);

/** The reassignment of one partition. The pointers are borrowed from the snapshot. */
struct bus_move {
    const char *topic;
    int32_t partition;
    int32_t old_count;
    int32_t new_count;
    const int32_t *old_replicas; /* node ids, preferred leader first */
    const int32_t *new_replicas; /* likewise */
    int64_t bytes;               /* to copy to all new replicas together; 0 if the leader is down */
    int64_t copied_bytes;        /* at most `bytes` */
    uint64_t reserved[4];
};

/** Reads move `index`, by topic and partition. Fails with INVALID_ARGUMENT past the end. */
int bus_moves_get(const struct bus_moves *moves, size_t index, struct bus_move *move);

/** The load of one broker before and after the moves of a snapshot. */
struct bus_broker_load {
    int32_t id;
    const char *rack; /* its broker.rack, or ""; borrowed from the snapshot */
    bool is_fenced;
    /* In a plan, the broker gets fewer replicas than the others, because no more are known to fit.
     * With BUS_REBALANCE_STATUS, its disk or its shared memory is full. */
    bool lacks_space;
    int32_t old_replicas;
    int32_t new_replicas;
    int32_t old_leaders;
    int32_t new_leaders;
    uint64_t reserved[4];
};

/** Reads broker `index`, in the order of ids. Fails with INVALID_ARGUMENT past the end. */
int bus_moves_get_broker(const struct bus_moves *moves, size_t index, struct bus_broker_load *load);

/** Flags of bus_cluster_drain() and bus_cluster_replace(). */
enum bus_departure_flag {
    /* Gives up a broker that is down: revokes its key, and accepts the loss of the records that no
     * other broker has. This cannot be undone. */
    BUS_DEPARTURE_FORCE = 1,
    /* Lowers the replication factor of the topics for which too few brokers remain. Only for
     * bus_cluster_drain(). */
    BUS_DEPARTURE_REDUCE_REPLICAS = 2,
};

/**
 * Like bus_cluster_invite(), for one broker that takes over the id and the replicas of `node`,
 * which must be down. Fails with ELIGIBLE_LEADERS_NOT_AVAILABLE if records would be lost.
 */
int bus_cluster_replace(
    struct bus *bus, int32_t node, uint32_t flags, struct bus_invitation *invitation);

/**
 * Starts to move all replicas off a broker, which gets no new ones. The cluster continues by
 * itself; bus_cluster_fetch() shows the progress. Fails with INVALID_REPLICATION_FACTOR if too few
 * brokers remain, DISK_FULL if they lack the space, and ELIGIBLE_LEADERS_NOT_AVAILABLE if the
 * broker is down and records would be lost.
 */
int bus_cluster_drain(struct bus *bus, int32_t node, uint32_t flags);

/** Lets a broker take replicas again. Moves that have begun are completed. */
int bus_cluster_cancel_drain(struct bus *bus, int32_t node);

/**
 * Removes a broker without replicas and revokes its key, whereupon it stops. Waits until it has
 * left, unless it is the local broker. Fails with INVALID_REQUEST if it has replicas or its vote is
 * needed, and with BROKER_ID_NOT_REGISTERED.
 */
int bus_cluster_remove(struct bus *bus, int32_t node);

/** A plan to go on without the brokers that are down, after the loss of the quorum. */
struct bus_recovery;

/**
 * Fetches the plan, and changes nothing. The caller frees the result. Fails with INVALID_REQUEST if
 * there is a quorum, or if another broker must be asked, and with CLUSTER_AUTHORIZATION_FAILED
 * unless the caller is a super user.
 */
int bus_recovery_fetch(struct bus *bus, struct bus_recovery **recovery);

/** Frees a plan and its strings. Thread: owner. */
void bus_recovery_free(struct bus_recovery **recovery);

/** Returns the number of brokers that are given up, and their ids, borrowed from the plan. */
size_t bus_recovery_lost_brokers(const struct bus_recovery *recovery, const int32_t **nodes);

/**
 * Returns true if those brokers may have committed changes to the metadata that no survivor has.
 * Any partition with a replica on them may then lose its latest records.
 */
bool bus_recovery_may_lose_metadata(const struct bus_recovery *recovery);

/**
 * Reads partition `index` of those for which no survivor is known to have all committed records.
 * Returns 1 if a survivor has an incomplete replica, 0 if none has any, or INVALID_ARGUMENT if the
 * index is out of range. `*topic` is borrowed from the plan.
 */
int bus_recovery_get(
    const struct bus_recovery *recovery, size_t index, const char **topic, int32_t *partition);

/**
 * Carries out a plan: makes the local broker the only voter, and gives up the lost brokers as
 * BUS_DEPARTURE_FORCE does. Fails like bus_recovery_fetch(), also if other brokers are down now.
 */
int bus_cluster_recover(struct bus *bus, const struct bus_recovery *recovery);

/* ---- validation ------------------------------------------------------------------------------ */

/*
 * Each of these functions has busd check a change, including the caller's right to make it, and
 * changes nothing. It returns 0, or the error that the named function would return now.
 */

/** Validates bus_topic_create(). `options` must not be NULL. */
int bus_validate_topic(struct bus *bus, const char *topic, const struct bus_topic_options *options);

/** Validates bus_topic_add_partitions(). */
int bus_validate_partitions(struct bus *bus, const char *topic, int32_t partitions);

/** Validates bus_topic_alter(). */
int bus_validate_topic_settings(
    struct bus *bus, const char *topic, const struct bus_setting *settings, size_t setting_count);

/** Validates bus_group_settings_alter(). */
int bus_validate_group_settings(
    struct bus *bus, const char *group, const struct bus_setting *settings, size_t setting_count);

#ifdef __cplusplus
}
#endif
#endif
