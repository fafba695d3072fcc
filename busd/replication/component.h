/* SPDX-License-Identifier: Apache-2.0
 * The state of the replication component, which only busd/replication uses.
 *
 * A follower starts a *fetch* of a partition on its outbound connection to the leader. From then on
 * the leader sends new batches and watermarks as they appear, and the follower reports its
 * progress. Each replica has a task that brings it up to date. Whatever has to be sent is queued,
 * so that one message serves all partitions that changed meanwhile.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_COMPONENT_H
#define REPLICATION_COMPONENT_H

#include "base/buf.h"
#include "controller/controller.h"
#include "partition/log_cache.h"
#include "protocol/messages.h"
#include "replication/isr.h"
#include "replication/mirror/mirror.h"
#include "replication/mirror/mirror_requests.h"
#include "replication/peers.h"
#include "replication/replication.h"
#include "replication/scrub/scrub.h"
#include "replication/self_check.h"
#include "replication/throttle.h"

enum {
    REPLICATION_SLICE_MS = 10,     /* how long a task of the component runs before it yields */
    REPLICATION_BATCH_MAX = 1000,  /* partitions per message and per metadata record */
    REPLICATION_BUSY_RETRY_MS = 1, /* while maintenance holds a log */
    REPLICATION_ERROR_RETRY_MS = 1000,
};

struct replication {
    struct replication_options options;
    const struct metadata_image *image;
    struct transport *transport; /* NULL without a cluster.listener */
    struct replica *replicas;    /* owned; hash table by partition key */
    bool needs_scan;             /* a replica could not be allocated */
    bool may_have_strays;        /* files of replicas that have moved away may remain */
    bool is_registered;          /* as the replicas last saw it */
    bool is_stopping;
    bool is_surveying_space; /* see moves/space_survey.h */
    struct running_clock clock;

    struct task reconcile_task;
    struct replica *unreconciled; /* queue */
    int lease_blockers;           /* replicas with blocks_lease */

    struct task sweep_task;
    int64_t next_sweep_ms;
    unsigned sweep_count;
    struct waiter apply_waiter, lease_waiter; /* for sweep_task */
    struct shm_broker_page *page;             /* NULL until a client requests it */
    int page_fd;

    struct task propose_task;
    struct partition_change *changes; /* owned; not yet proposed */
    size_t change_count, change_capacity;
    bool has_loss;                /* a replica may be in LOSS_FOUND, or have a report due */
    struct proposal *loss_report; /* a REPLICA_LOST or REPLICA_REPORT; at most one is pending */
    int64_t next_loss_report_ms;

    int64_t rights_epoch; /* the image's, as of the last time that no revocation was pending */
    bool is_revoking;     /* see replication_set_revoking() */

    struct task receive_task, send_task;
    struct replication_peer peers[CLUSTER_NODES_MAX];
    int peer_count;
    void (*receive_call)(void *context, const struct transport_event *event); /* may be NULL */
    void *call_context;
    struct throttle throttle;
    struct scrubber scrubber;
    struct self_check self_check;
    struct mirrors mirrors;
    struct mirror_requests mirror_requests;
    struct epoch_query *epoch_queries; /* owned; hash table; see epoch_ends.h */
    int64_t last_fetch_id;
    size_t backlog_bytes; /* in all fetchers */
    struct buf records;   /* of the message that is being built */
    /* Owned; REPLICATION_BATCH_MAX entries each, allocated with the first connection. */
    struct peer_replica_data_partition *data_entries;
    struct peer_replica_fetch_partition *fetch_entries;
};

/** Returns the monotonic time in milliseconds. */
int64_t replication_now_ms(const struct replication *r);

/** Returns the replica of a partition, or NULL. */
struct replica *replication_find(
    const struct replication *r, const struct uuid *topic_id, int32_t partition);

/** Returns a broker that has been connected, or NULL. */
struct replication_peer *replication_find_peer(struct replication *r, int32_t node);

#endif
