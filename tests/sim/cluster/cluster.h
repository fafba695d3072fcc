/* SPDX-License-Identifier: Apache-2.0
 * The model of a whole cluster.
 *
 * The rules are the real ones: the quorum with C-Raft, the metadata image, the ISR, divergence and
 * the outcome of batches in doubt. Logs, connections and clients are modeled, and so is the code of
 * busd/controller and busd/replication that connects the rules; a change there belongs here too.
 * Each topic has one partition, and each batch one record. Compaction is left out.
 */
#ifndef SIM_CLUSTER_CLUSTER_H
#define SIM_CLUSTER_CLUSTER_H

#include "protocol/messages.h"
#include "raft/quorum.h"
#include "replication/divergence.h"
#include "replication/isr.h"
#include "sim/sim.h"

enum {
    NODES = 6, /* the size of arrays that are indexed by node id, from 1 */
    CHANNELS = PEER_REPLICATION + 1,
    TOPICS = 4,
    WRITERS = 3, /* per topic; the last one uses acks=1 */
    WRITER_WINDOW = 8,
    MESSAGE_RECORDS = 8,
};

/* ---- logs and replicas ----------------------------------------------------------------------- */

struct sim_record {
    int32_t id;       /* from 1, and different for each append to a leader */
    int32_t previous; /* the id before it in that leader's log, or 0 */
    int32_t epoch, writer, sequence;
};

/** Since each record names the one before it, logs that agree at an offset agree below it. */
struct sim_records {
    struct sim_record *at;
    size_t capacity;
    int64_t end;
};

enum sim_role { SIM_IDLE, SIM_LEADING, SIM_FOLLOWING };
enum sim_log_role { SIM_LOG_CLOSED, SIM_LOG_UNREPLICATED, SIM_LOG_LEADER, SIM_LOG_FOLLOWER };

/** A log with its control page. It outlives busd. */
struct sim_log {
    struct sim_records records; /* also those below `start`, for the checks */
    int64_t start, leader_start;
    int64_t restart; /* it has never had the records below this offset, nor their epochs */
    int64_t durable, flush_target, flush_ms; /* a flush runs while flush_target > durable */
    int64_t high_watermark, saved_high_watermark, replicated;
    int64_t flush_wanted; /* by direct writers */
    enum sim_log_role role;
    int32_t epoch, generation;
    bool has_loss, is_below_min_isr;
    /* For the checks, until it is in sync again: it has reported a failure, or has lost records. */
    bool is_failed, is_damaged;
};

/** Mirrors struct replica of busd/replication/replica_state.h. */
struct sim_replica {
    struct sim_broker *broker;
    int number; /* of the topic */
    struct sim_log *log;
    const struct topic_image *topic; /* NULL unless this broker has a replica */
    enum sim_role role;
    int32_t leader, leader_epoch, led_epoch;
    int64_t cut_offset; /* or -1 */
    bool cut_restarts;
    int32_t cut_previous; /* see sim_records_copy_prefix() */
    enum { SIM_INTACT, SIM_LOSS_FOUND, SIM_LOSS_PROPOSED, SIM_LOSS_APPLIED } loss;
    int64_t loss_sequence, loss_deadline_ms;

    struct isr_state isr;
    int64_t flush_wanted;
    struct sim_stream {
        int64_t fetch_id; /* 0 if the follower is not fetching */
        int64_t next_offset, start, high_watermark, committed, flush_wanted;
    } streams[NODES];

    struct sim_fetcher {
        enum { SIM_FETCH_NONE, SIM_FETCH_REQUESTED, SIM_FETCH_ACCEPTED } state;
        int64_t fetch_id, retry_ms, high_watermark, committed, flush_wanted;
        struct follower_report report;
        bool was_accepted;
    } fetcher;
};

/* ---- the network ----------------------------------------------------------------------------- */

/** One partition's entry of a PeerReplicaFetch or a PeerReplicaData. */
struct sim_fetch {
    enum {
        SIM_START,
        SIM_REPORT,
        SIM_STOP,
        SIM_DATA,
        SIM_DIVERGING,
        SIM_RESTART,
        SIM_REFUSED
    } type;
    int topic;
    int64_t fetch_id;
    int32_t leader_epoch, last_epoch;
    struct follower_report report;
    struct epoch_end diverging;
    int64_t start, high_watermark, committed, flush_wanted;
    int32_t previous; /* for the checks: the id of the record before these */
    int count;
    struct sim_record records[MESSAGE_RECORDS];
};

/** A message, or with a `size` of 0, the news that a connection has opened or closed. */
struct sim_message {
    int64_t due_ms;
    int64_t connection; /* of the news; 0 if it has closed */
    struct sim_message *prev, *next;
    size_t size;
    uint8_t data[];
};

/** One direction of the connection between two brokers. */
struct sim_link {
    int64_t connection; /* 0 if there is none */
    int64_t blocked_ms; /* since when nothing gets through, or -1 */
    struct sim_message *queue;
};

/* ---- brokers --------------------------------------------------------------------------------- */

/** What a broker loses when busd ends. */
struct sim_process {
    struct quorum *quorum; /* NULL while busd is down */
    struct metadata_image image;
    int64_t applied_index, last_sequence, register_sequence, last_fetch_id;
    int64_t connections[CHANNELS][NODES]; /* as far as it knows */
    struct quorum_item *items;            /* delivered, but not applied */
    int64_t tick_ms, view_ms;             /* when the quorum is due for each */
    int64_t lease_ms, stop_deadline_ms;
    int64_t stopped_until_ms, stalled_until_ms, writing_until_ms; /* all, the loop, the quorum */
    bool is_open, is_registered, is_stopping, is_leaving, has_left, wants_snapshot;
    bool is_dying; /* it was killed inside a write, and has no more effects */
    struct running_clock clock;
    struct sim_replica replicas[TOPICS];
};

struct sim_broker {
    struct sim_cluster *cluster;
    int32_t node;
    struct settings static_settings;
    struct sim_process process;
    int32_t runs, boots;
    int64_t raft_id; /* 0 until its first start; stays that of the lost disk while `is_wiped` */
    bool is_wiped;   /* it has lost its disk, and has not been replaced */
    uint32_t seen_members; /* see sim_controller_changing_members() */
    bool is_retiring;      /* the operator wants to remove it */
    bool knows_revocation;
    bool is_powered;
    int64_t start_ms, slow_until_ms, failing_until_ms, dies_in_write_until_ms;
    int64_t page_lease_ms;
    int64_t last_applied_index; /* by the previous run */

    /* On disk. */
    struct sim_value {
        int64_t key;
        struct buf value;
    } * values; /* Raft's store */
    size_t value_count, value_capacity;
    struct buf saved_image;
    int64_t saved_index;
    struct sim_log logs[TOPICS];
};

/* ---- topics and the cluster ------------------------------------------------------------------ */

struct sim_writer {
    struct sim_broker *broker; /* to which it last appended; may be NULL */
    bool is_direct, is_in_doubt;
    int32_t epoch, generation, run; /* in which it did */
    int32_t done, sent, created;    /* sequence numbers */
    int32_t goal;                   /* once the faults have ended: the last batch, plus 1 */
    int64_t offsets[WRITER_WINDOW]; /* by sequence number */
};

struct sim_topic {
    char name[2];
    int32_t first_factor, factor, min_isr; /* min_isr is 0 for the default */
    bool flushes, allows_unclean;
    struct sim_writer writers[WRITERS];

    /* For the checks. */
    struct sim_records committed, consumed;
    int32_t next_sequences[WRITERS]; /* after `committed` */
    struct sim_epoch {
        int32_t leader;
        int64_t end_offset, ended_ms; /* ended_ms is 0 while it lasts */
    } * epochs;
    size_t epoch_count, epoch_capacity;
    int32_t lowest_min_isr;
    bool may_lose_committed, may_lose_consumed; /* the faults have exceeded what is promised */
};

struct sim_cluster {
    struct sim *sim;
    int32_t size;
    int64_t step_ms, session_ms;
    unsigned faults; /* the kinds that this seed uses, as bits */
    bool is_calm;    /* the faults have ended */
    struct sim_broker brokers[NODES];
    struct sim_topic topics[TOPICS];
    struct sim_records appended; /* all records, by id */
    bool has_retention;
    unsigned retire_permille;      /* how readily the operator drains a broker, or cancels that */
    uint32_t member_fault_percent; /* the changes of the members that a fault interrupts */
    int32_t special_node;          /* a broker that joins without `omitted_roles`, or 0 */
    uint8_t omitted_roles;
    int64_t controller_ms; /* when there last was a controller, or a fault could strike */
    unsigned move_percent; /* how readily the operator starts a reassignment */

    struct sim_link links[CHANNELS][NODES][NODES];                   /* from, to */
    int64_t cut_until_ms[NODES][NODES], slow_until_ms[NODES][NODES]; /* from, to */
    int64_t last_connection;

    /* For the checks: the committed metadata, and its history. */
    struct metadata_image image;
    int64_t index;
    struct sim_entry {
        uint32_t record_crc, image_crc;
        int64_t incarnation, sequence;
    } * entries; /* by index */
    size_t entry_capacity;
    int64_t *term_leaders; /* Raft ids */
    size_t term_count, term_capacity;
};

/* ---- network.c ------------------------------------------------------------------------------- */

/** Sends bytes, or drops them if the connection that the sender knows has closed. */
void sim_net_send(struct sim_broker *from, int32_t to, int channel, const void *data, size_t size);

/** Returns the next message that is due from a node, which the caller must free, or NULL. */
struct sim_message *sim_net_receive(struct sim_broker *to, int32_t from, int channel);

/** Closes a connection. Each side still receives a prefix of what was sent. */
void sim_net_reset(struct sim_cluster *c, int channel, int32_t a, int32_t b);

/** Discards the messages for a broker that has ended. Without power, it closes no connection. */
void sim_net_on_exit(struct sim_broker *broker);

/** Opens connections, and closes those that have been silent. */
void sim_net_step(struct sim_cluster *c);

/* ---- broker.c -------------------------------------------------------------------------------- */

/** Applies a committed entry. An invalid record changes nothing. */
void sim_apply_entry(struct metadata_image *image, const struct quorum_item *item);

/** Returns the interface to a broker's Raft store. */
struct log_store sim_broker_store(struct sim_broker *broker);

/** Creates the metadata of the first broker, which is also the start of cluster->image. */
void sim_broker_bootstrap(struct sim_broker *broker);

/** Ends busd at once, if it runs, and starts it again after `down_ms`. */
void sim_broker_kill(struct sim_broker *broker, int64_t down_ms);

/** Returns true if the event loop of a broker turns. */
bool sim_broker_is_serving(const struct sim_broker *broker);

/** Proposes a record. Returns its sequence number. */
int64_t sim_broker_propose(
    struct sim_broker *broker, const struct metadata_record *record, int64_t deadline_ms);

/** Runs the disk, the consensus thread and the event loop of a broker, or starts it. */
void sim_broker_step(struct sim_broker *broker);

/* ---- log.c ----------------------------------------------------------------------------------- */

/** Appends a record. */
void sim_records_add(struct sim_records *records, struct sim_record record);

/** Returns the id of the record before `offset`: 0 at the start, and -1 past the end. */
int32_t sim_records_id_before(const struct sim_records *records, int64_t offset);

/** Returns the epoch of the record before `offset`, or -1 if the log has never had it. */
int32_t sim_log_epoch_before(const struct sim_log *log, int64_t offset);

/** Works like log_find_epoch_end(), for an epoch that is not above the log's. */
struct epoch_end sim_log_epoch_end(const struct sim_log *log, int32_t epoch);

/** Works like log_set_role(). */
void sim_log_set_role(struct sim_log *log, enum sim_log_role role, int32_t epoch);

/** Works like log_set_watermarks(). */
void sim_log_set_watermarks(struct sim_log *log, int64_t high_watermark, int64_t replicated);

/** Removes the records from `offset` on, and starts a new generation. */
void sim_log_truncate(struct sim_log *log, int64_t offset);

/**
 * Overwrites the records of an empty log with the history that ends in record `id`. This is for the
 * checks: such a log stands for what its leader has deleted.
 */
void sim_records_copy_prefix(struct sim_records *records, const struct sim_cluster *c, int32_t id);

/** Works like log_restart_at(). */
void sim_log_restart(struct sim_log *log, int64_t offset);

/** Works like log_remove_moved(). */
void sim_log_remove(struct sim_log *log);

/** Starts to flush a log, unless it is durable up to `offset` or is being flushed. */
void sim_log_flush(struct sim_broker *broker, struct sim_log *log, int64_t offset);

/** Completes the flushes that are due. Sometimes flushes in the background, or deletes records. */
void sim_logs_step(struct sim_broker *broker);

/** Loses the control pages of a broker, and some or all of its unflushed records. */
void sim_logs_lose_power(struct sim_broker *broker);

/* ---- replica.c, leader.c and follower.c ------------------------------------------------------ */

/** Returns true if a replica has `role`, the metadata agrees, and its log has lost nothing. */
bool sim_replica_is(const struct sim_replica *replica, enum sim_role role);

/** Makes a replica idle until it has left the ISR and the eligible replicas. */
void sim_replica_report_loss(struct sim_replica *replica);

/** Brings a replica up to date. Returns false if writers could append in a role that has ended. */
bool sim_replica_step(struct sim_replica *replica);

/** Sends a replication message about a replica. */
void sim_replica_send(const struct sim_replica *replica, int32_t to, struct sim_fetch message);

/** Begins to lead. */
void sim_leader_start(struct sim_replica *replica);

/** Ends the stream to a node, if there is one. With `tells`, sends it a refusal. */
void sim_leader_close_stream(struct sim_replica *replica, int32_t node, bool tells);

/** Runs the rules of isr.h, and sends the news to the followers. */
void sim_leader_step(struct sim_replica *replica);

/** Handles a follower's message. */
void sim_leader_receive(struct sim_replica *replica, int32_t from, const struct sim_fetch *in);

/** Abandons the current fetch, and starts another soon. */
void sim_follower_retry(struct sim_replica *replica);

/** Starts a fetch if it is due, follows the leader's watermarks, and reports. */
void sim_follower_step(struct sim_replica *replica);

/** Handles a leader's message. */
void sim_follower_receive(struct sim_replica *replica, int32_t from, const struct sim_fetch *in);

/* ---- moves.c --------------------------------------------------------------------------------- */

/** Proposes the automatic reassignments, if the broker believes that it is the controller. */
void sim_balancer_step(struct sim_broker *broker);

/** Proposes to give a topic `factor` replicas, or with a `topic` of -1, to balance the cluster. */
void sim_plan(struct sim_broker *broker, int topic, int32_t factor);

/** Sometimes starts, changes or cancels a reassignment of a topic. */
void sim_operate_moves(struct sim_broker *broker, int topic);

/** Returns the controller while replicas are moving or about to; otherwise NULL. */
struct sim_broker *sim_controller_during_move(struct sim_cluster *c);

/* ---- members.c ------------------------------------------------------------------------------- */

/** Returns true if an image says that the key of a broker is revoked. */
bool sim_is_revoked(const struct metadata_image *image, const struct sim_broker *broker);

/** Ends a broker and empties its disk, unless that would lose committed metadata. */
void sim_lose_disk(struct sim_broker *broker);

/** Returns true if a broker that is down can start, and gives one that joins its Raft id. */
bool sim_may_start(struct sim_broker *broker);

/** Proposes, through `via`, the next step in replacing, draining or removing some broker. */
void sim_operate_members(struct sim_broker *via);

/** Recovers the quorum if it has been lost with a disk. */
void sim_recover_quorum(struct sim_cluster *c);

/** Returns a controller whose members or voters have changed since the last call, or NULL. */
struct sim_broker *sim_controller_changing_members(struct sim_cluster *c);

/** Returns what is still wrong with the members and the voters, or NULL. */
const char *sim_members_problem(const struct sim_cluster *c);

/* ---- clients.c ------------------------------------------------------------------------------- */

/** Runs the producers and the consumers of a topic. */
void sim_clients_step(struct sim_cluster *c, int topic);

/* ---- checks.c -------------------------------------------------------------------------------- */

/** Returns a topic's partition in the committed metadata, or NULL if it does not exist yet. */
const struct partition_info *sim_partition(const struct sim_cluster *c, int topic);

/** Checks a Raft message against the sender's store, and against those of other leaders. */
void sim_check_raft_message(struct sim_broker *from, int32_t to, const struct peer_raft *message);

/** Checks an entry that the quorum delivers, and adds a new one to the committed metadata. */
void sim_check_entry(struct sim_broker *broker, const struct quorum_item *item);

/** Checks that a broker's image is the one that belongs to its applied index. */
void sim_check_image(struct sim_broker *broker);

/** Checks a record that is about to be appended to a leader's log. */
void sim_check_append(struct sim_broker *broker, int topic);

/** Checks and notes the claim that a broker's log is committed below `offset`. */
void sim_check_commit(struct sim_broker *broker, int topic, int64_t offset);

/** Checks and notes that a consumer has read a broker's log below `offset`. */
void sim_check_read(struct sim_broker *broker, int topic, int64_t offset);

/** Checks that every replica that can be elected has the committed records. */
void sim_check_electable(struct sim_cluster *c, int topic);

#endif
