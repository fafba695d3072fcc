/* SPDX-License-Identifier: Apache-2.0
 * The state that the files of busd/replication share.
 *
 * A follower starts a *fetch* of a partition on its outbound connection to the leader. From then on
 * the leader sends new batches and watermarks as they appear, and the follower reports its
 * progress. Each replica has a task that brings it up to date. Whatever has to be sent is queued,
 * so that one message serves all partitions that changed meanwhile.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_INTERNAL_H
#define REPLICATION_INTERNAL_H

#include "base/buf.h"
#include "controller/controller.h"
#include "partition/log_cache.h"
#include "protocol/messages.h"
#include "quota/token_bucket.h"
#include "replication/divergence.h"
#include "replication/isr.h"
#include "replication/mirror/mirror_log.h"
#include "replication/replication.h"
#include "storage/log/log.h"
#include "storage/recovery/repair.h"

enum {
    REPLICATION_FLUSHERS = 4,
    REPLICATION_SLICE_MS = 10,     /* how long a task of the component runs before it yields */
    REPLICATION_BATCH_MAX = 1000,  /* partitions per message and per metadata record */
    REPLICATION_BUSY_RETRY_MS = 1, /* while maintenance holds a log */
    REPLICATION_ERROR_RETRY_MS = 1000,
};

/** Another broker. */
struct replication_peer {
    int32_t node;
    uint64_t inbound;          /* it fetches from this broker on this connection; 0 if none */
    uint64_t outbound;         /* this broker fetches from it; 0 if none */
    struct stream *streams;    /* queue of the streams that have something to send to it */
    struct replica *reports;   /* queue of the replicas that have something to tell it */
    int64_t rights_epoch;      /* that it enforces, as of its last fetch */
    int64_t sent_rights_epoch; /* in the last fetch from this broker */
};

/** The leader's side of a fetch. */
struct stream {
    struct replica *replica;
    struct replication_peer *peer; /* NULL if the follower is not fetching */
    int64_t fetch_id;
    int64_t next_offset;                                                  /* of the next batch */
    int64_t high_watermark, committed_offset, start_offset, flush_wanted; /* as last sent */
    unsigned sweep_count; /* of the component, at that time */
    /* The records below this offset are throttled. It is INT64_MAX until the first is sent. */
    int64_t throttled_offset;
    struct stream **queue; /* peer->streams, throttle.waiting or NULL */
    struct stream *prev, *next;
};

/** The limit on what this broker copies to new replicas. */
struct throttle {
    struct stream *waiting; /* queue; the first is served until it is no longer throttled */
    struct token_bucket bucket;
    int64_t rate;          /* the setting, as last seen */
    int64_t resume_ms;     /* nothing is sent before this time */
    int sender_count;      /* the brokers that share the cluster's rate */
    int64_t counted_index; /* of the image in which they were counted */
};

enum fetch_state {
    FETCH_NONE,      /* a fetch starts at retry_ms */
    FETCH_QUEUED,    /* its request is about to be sent */
    FETCH_REQUESTED, /* the leader has not answered yet */
    FETCH_ACCEPTED,  /* the log is a prefix of the leader's */
};

/** The follower's side of a fetch. */
struct fetcher {
    enum fetch_state state;
    int64_t fetch_id;
    int64_t retry_ms, backoff_ms;
    bool was_accepted;                                                    /* in this leader epoch */
    int64_t high_watermark, committed_offset, start_offset, flush_wanted; /* the leader's */
    struct follower_report report;                                        /* as last queued */
    struct buf backlog;              /* batches that wait for maintenance to release the log */
    struct replication_peer *queued; /* has the replica in its `reports`; may be NULL */
};

/** The reasons to verify a replica, in order of urgency. */
enum scan_kind {
    SCAN_CHECK, /* a reader has failed; its segment is read up to that offset, at full speed */
    SCAN_RETRY, /* a repair has failed */
    SCAN_PASS,  /* log.scrub.interval.ms has passed, or another replica has requested it */
    SCAN_KINDS
};

/** The verification of a range of offsets. */
struct scan {
    bool is_active;
    bool has_failed; /* it has left damage behind */
    int64_t due_ms;
    struct scrub_cursor cursor;
    int64_t end_offset; /* -1: the high watermark at the first step */
};

/** What is known about the integrity of a replica. */
struct replica_health {
    struct scan scans[SCAN_KINDS];
    int64_t since_ms; /* when the last pass was due or, before the first, the replica was created */
    bool has_passed;
    bool is_pass_requested;
    int64_t intact_until_ms; /* a requested pass has left no damage, which counts until then */
    struct scrub_cursor failed_at; /* all known damage lies between here and failed_end_offset */
    int64_t failed_end_offset;     /* 0 if there is none */
    int64_t backoff_ms;
    bool has_misfit; /* another replica stores damaged offsets differently */
    bool wants_copy; /* the next fetch asks the leader to let it start again, empty */
};

/** The attempt to repair one range. */
struct repair {
    struct log_damage damage; /* what is left */
    int64_t first_offset;
    int source;             /* the index, among the replicas, of the one that is asked */
    int64_t request_id;     /* 0 if no request is pending */
    int64_t due_ms;         /* the timeout of that request, or the time of the next */
    const char *reason;     /* why it has not succeeded; static */
    bool has_intact_source; /* the whole replica could be copied again */
};

/** The scrubber works on `replica`: it reads with `job` or, if that is NULL, repairs. */
struct scrubber {
    struct task task;
    struct worker *worker;   /* started on first use */
    struct replica *replica; /* NULL if it is idle */
    enum scan_kind kind;
    struct scrub_job *job;
    struct repair repair;
    int64_t resume_ms; /* throttled scans pause until then */
};

enum replica_role {
    REPLICA_IDLE, /* not open, not registered, failed, or without a leader */
    REPLICA_LEADING,
    REPLICA_FOLLOWING,
};

/** A change to the log that must be made before the replica does anything else. */
enum replica_cut { CUT_NONE, CUT_TRUNCATE, CUT_RESTART };

/** The progress of a METADATA_REPLICA_LOST. The replica is idle until it is LOSS_NONE again. */
enum replica_loss { LOSS_NONE, LOSS_FOUND, LOSS_PROPOSED, LOSS_APPLIED };

/** This broker's replica of a replicated partition. It also exists while its log is becoming
 * unreplicated. */
struct replica {
    struct replication *owner;
    const struct topic_image *topic;
    int32_t index;
    struct cached_log *log; /* pinned; NULL until it is opened */
    struct task task;
    struct waiter flush_waiter;
    bool is_busy; /* it may change without notice, so every sweep runs it */

    enum replica_role role;
    int32_t leader, leader_epoch; /* for which it took that role */
    int32_t led_epoch;            /* the last epoch that this or an earlier run may have led */
    enum replica_cut cut;
    int64_t cut_offset;
    enum replica_loss loss;
    int64_t failing_ms; /* since when the log has been unusable; -1 if it is usable */
    int64_t retry_ms;   /* the next attempt to reconcile it */
    bool logged_error;  /* since the last success */
    bool blocks_lease;  /* direct writers may still append in a role that has ended */
    bool is_queued;
    struct replica *prev, *next; /* in owner->unreconciled */

    struct replica_health health;
    int64_t committed_offset;
    int64_t in_sync_wall_ms; /* when the log last lacked nothing; -1 if not yet determined */

    /* As the leader. `isr` stays valid afterwards, for the producers that are still waiting. */
    struct isr_state isr;
    struct stream streams[CLUSTER_REPLICAS_MAX]; /* indexed like isr.followers */
    int64_t epoch_start_offset;
    int64_t sole_offset; /* this was the only replica of the records below it */
    /* All that it has skipped while it was the only one lies in this range, which may be empty. */
    int64_t skipped_offset, skipped_end_offset;
    int64_t flush_wanted; /* by requests that busd serves */
    int overtaken_count;  /* throttled copies that retention has overtaken in this epoch */
    bool is_below_min_isr;
    bool is_epoch_committed;

    /* As a follower. */
    struct fetcher fetcher;
    struct replica *report_prev, *report_next;

    uint8_t key[PARTITION_KEY_BYTES];
    UT_hash_handle hh; /* in owner->replicas */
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
    struct running_clock clock;
    struct worker *flushers[REPLICATION_FLUSHERS]; /* started on first use */
    unsigned opened_count;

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
    bool has_loss;                /* a replica may be in LOSS_FOUND */
    struct proposal *loss_report; /* at most one is pending */
    int64_t next_loss_report_ms;

    int64_t rights_epoch; /* the image's, as of the last time that no revocation was pending */
    bool is_revoking;     /* see replication_set_revoking() */

    struct task receive_task, send_task;
    struct replication_peer peers[CLUSTER_NODES_MAX];
    int peer_count;
    struct throttle throttle;
    struct scrubber scrubber;
    struct mirror *mirrors;             /* owned; hash table by partition key */
    struct held_segments held_segments; /* of the mirrors */
    struct task held_task;
    struct mirror_request *mirror_requests; /* owned; hash table; from other brokers */
    struct wait_list writable_waiters;      /* woken when a connection can take more */
    int64_t last_fetch_id;
    size_t backlog_bytes; /* in all fetchers */
    struct buf records;   /* of the message that is being built */
    /* Owned; REPLICATION_BATCH_MAX entries each, allocated with the first connection. */
    struct peer_replica_data_partition *data_entries;
    struct peer_replica_fetch_partition *fetch_entries;
};

/* ---- replication.c --------------------------------------------------------------------------- */

/** Returns the monotonic time in milliseconds. */
int64_t replication_now_ms(const struct replication *r);

/** Returns the replica of a partition, or NULL. */
struct replica *replication_find(
    const struct replication *r, const struct uuid *topic_id, int32_t partition);

/** Ends the role of a replica and frees it. Its log stays in the cache. */
void replication_remove(struct replica *replica);

/** Returns a thread for the flushes of a log that was just opened, or NULL for the common one. */
struct worker *replication_assign_flusher(struct replication *r);

/** Updates the broker page, and renews its lease if every replica allows that. */
void replication_publish(struct replication *r);

/** Returns the current metadata of a replica's partition. */
static inline const struct partition_info *
replica_partition(const struct replica *replica)
{
    return &replica->topic->partitions[replica->index];
}

/* ---- roles.c --------------------------------------------------------------------------------- */

/** Brings a replica up to date, as far as that needs no slow disk I/O. This is its task. */
void role_run(void *context);

/**
 * Opens the log, cuts it and changes its role, as needed. Frees the replica once its log is
 * unreplicated. Blocks: for the disk.
 */
void role_reconcile(struct replica *replica);

/** Reconciles the queued replicas for one time slice. This is reconcile_task. */
void role_reconcile_queued(void *context);

/** Notes that the metadata of a replica may have changed. */
void role_on_metadata_change(struct replica *replica);

/** Ends the role of a replica that is about to be freed, and releases its log. */
void role_close(struct replica *replica);

/** Returns true if the replica has `role`, the metadata agrees, and its log has lost nothing. */
bool role_is(const struct replica *replica, enum replica_role role);

/** Makes the replica idle until it has left the ISR and the eligible replicas. */
void role_report_loss(struct replica *replica);

/** Logs err_text() as the reason why the replica cannot do `what`, once until it succeeds. */
void role_log_error(struct replica *replica, const char *what);

/* ---- proposals.c ----------------------------------------------------------------------------- */

/** Queues the proposal of a leader's isr_state. If that fails, the leader repeats it later. */
void proposals_add(struct replica *replica);

/** Proposes the queued changes and the losses. This is propose_task. */
void proposals_run(void *context);

/* ---- peers.c --------------------------------------------------------------------------------- */

/** Returns a broker that has been connected, or NULL. */
struct replication_peer *peers_find(struct replication *r, int32_t node);

/** Handles the events of the transport for one time slice. This is receive_task. */
void peers_receive(void *context);

/** Sends what is queued, as far as the connections allow. This is send_task. */
void peers_send(void *context);

/* ---- leader.c -------------------------------------------------------------------------------- */

/** Begins to lead. The log has that role already. */
void leader_start(struct replica *replica, const struct log_bounds *bounds);

/** Ends all streams. */
void leader_stop(struct replica *replica);

/** Runs the rules of isr.h on the current bounds, and acts on their outputs. */
void leader_run(struct replica *replica, const struct log_bounds *bounds);

/** Handles a follower's message, whose entries number at most REPLICATION_BATCH_MAX. */
void leader_on_fetch(
    struct replication *r, struct replication_peer *peer, const struct peer_replica_fetch *fetch);

/** Ends the stream to a follower whose connection has closed, if there is one. */
void leader_on_disconnect(struct replica *replica, const struct replication_peer *peer);

/** Sends one message from the peer's queue of streams. */
void leader_send(struct replication *r, struct replication_peer *peer);

/** Moves a stream to the end of a queue, or with NULL, out of any. */
void leader_move_stream(struct stream *stream, struct stream **queue);

/* ---- throttle.c ------------------------------------------------------------------------------ */

/** Decides whether a stream that starts with the leader's log at `end_offset` is throttled. */
void throttle_start(struct stream *stream, int64_t end_offset);

/** Returns true if the next batches of a stream count against the rate. */
bool throttle_applies(const struct stream *stream);

/** Returns how many bytes a throttled stream may send in one turn, at most `bytes_max`. */
size_t throttle_turn_bytes(struct replication *r, size_t bytes_max);

/** Counts the bytes that a throttled stream has sent while the log ended at `end_offset`. */
void throttle_charge(struct stream *stream, size_t bytes, int64_t end_offset);

/** Forgives the debt if the rate has changed, so that a higher one takes effect at once. */
void throttle_on_configure(struct replication *r);

/** Gives a waiting stream its turn, or has send_task run when one is due. */
void throttle_release(struct replication *r);

/* ---- scrub.c --------------------------------------------------------------------------------- */

/** Finishes and starts steps and repairs. This is the scrubber's task; full sweeps wake it. */
void scrub_run(void *context);

/** Abandons the current step or repair if it concerns `replica`. Its scan repeats that later. */
void scrub_abort(struct replica *replica);

/** Forgets all about the integrity of a replica that is new or has been emptied. */
void scrub_reset(struct replica *replica);

/** Ends the current repair. With `has_failed`, the scan skips the damage, which is retried. */
void scrub_end_repair(struct replication *r, bool has_failed);

/** Verifies the whole replica for scrub_is_intact(), unless that is under way or true. */
void scrub_request_pass(struct replica *replica);

/** Returns true if a requested pass has recently ended, and has left no damage. */
bool scrub_is_intact(const struct replica *replica);

/** Returns true if `offset` lies in the range in which repairs have failed. */
static inline bool
scrub_has_failed_at(const struct replica *replica, int64_t offset)
{
    return offset >= replica->health.failed_at.offset && offset < replica->health.failed_end_offset;
}

/* ---- repair.c -------------------------------------------------------------------------------- */

/** Returns true if the replica may exchange batches: its log is a prefix of the leader's. */
bool repair_is_possible(const struct replica *replica);

/** Begins to repair the scrubber's replica. */
void repair_start(struct replication *r, const struct log_damage *damage);

/** Sends the next request of the current repair if it is due, or ends the repair. */
void repair_run(struct replication *r);

/** Sends another replica the batches that it has asked for. Blocks: for the disk. */
void repair_on_request(struct replication *r, struct replication_peer *peer,
    const struct peer_repair_request *request);

/** Writes the batches of a response to the damaged range. Blocks: for the disk. */
void repair_on_response(struct replication *r, struct replication_peer *peer,
    const struct peer_repair_response *response);

/* ---- mirror.c -------------------------------------------------------------------------------- */

/** Handles a leader's response to a mirror. */
void mirrors_on_data(struct replication *r, const struct peer_mirror_data *data);

/** Ends the mirrors whose topic is gone, whose leader has changed, or that a replica replaces. */
void mirrors_on_metadata_change(struct replication *r, const struct metadata_delta *delta);

/** Ends the mirrors of a leader whose connection has closed. */
void mirrors_on_disconnect(struct replication *r, int32_t node);

/* ---- mirror_requests.c ----------------------------------------------------------------------- */

/** Takes the request of another broker's mirror, and responds when there are records. */
void mirror_requests_add(
    struct replication *r, struct replication_peer *peer, const struct peer_mirror_fetch *fetch);

/** Drops the requests of a broker, or with -1 of all, without a response. */
void mirror_requests_drop(struct replication *r, int32_t node);

/* ---- follower.c ------------------------------------------------------------------------------ */

/** Abandons the current fetch. With `forget`, also resets what it knew about the leader. */
void follower_stop(struct replica *replica, bool forget);

/** Starts a fetch if it is due, applies what the leader has sent, and queues a report. */
void follower_run(struct replica *replica);

/** Handles a leader's message, whose entries number at most REPLICATION_BATCH_MAX. */
void follower_on_data(
    struct replication *r, struct replication_peer *peer, const struct peer_replica_data *data);

/** Sends one message from the peer's queue of reports. */
void follower_send(struct replication *r, struct replication_peer *peer);

#endif
