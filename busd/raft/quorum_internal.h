/* SPDX-License-Identifier: Apache-2.0
 * The state of the quorum, and what its files offer each other. Internal to raft/.
 */
#ifndef RAFT_QUORUM_INTERNAL_H
#define RAFT_QUORUM_INTERNAL_H

#include "protocol/messages.h"
#include "raft/delay.h"
#include "raft/quorum.h"
#include "raft/raft_node.h"

/** The Role of a heartbeat. */
enum quorum_role {
    ROLE_FOLLOWER = 0,
    ROLE_LEADER = 1,
    ROLE_CONTROLLER = 2, /* a leader that has committed in its term and hears from a majority */
};

/** The State of a heartbeat. */
enum broker_state {
    BROKER_STARTING = 0, /* not registered: it is neither fenced nor unfenced */
    BROKER_READY = 1,
    BROKER_UNAVAILABLE = 2, /* it is stopping, or cannot apply entries: it asks to be fenced */
};

/** What the heartbeats have shown to be wrong with the current run of a broker. */
struct suspicion {
    bool is_active;          /* they show a fault now, */
    int64_t since_ms;        /* and have without interruption since then */
    enum broker_fault fault; /* the last one, or FAULT_NONE */
    int64_t last_ms;         /* when they last showed it */
};

/** A broker of the cluster. The entry for this broker has only the members from `fenced_ms` on. */
struct quorum_peer {
    int32_t node;
    bool is_connected;
    int64_t connected_ms;       /* when its connections last changed */
    struct peer_heartbeat last; /* zero until the first one arrives; without its lists */
    struct fault_report report; /* from that heartbeat */
    int64_t run_ms;             /* when the first heartbeat of its current run arrived */
    bool has_wall;
    struct wall_offset wall; /* from the last heartbeat with an echo */
    int64_t echo_ms;     /* the real time at which we sent the last heartbeat that it got, or -1 */
    int64_t heard_ms;    /* when echo_ms last rose, which takes contact in both directions */
    int64_t received_ms; /* when its last heartbeat arrived, with any echo, or -1 */
    int64_t heard_sent_ms; /* when it sent that heartbeat, on its clock, or 0 */
    int64_t contact_ms; /* the real time from which it counts our silence at the earliest, or -1 */
    struct delay_history lateness; /* of its echoes */
    int64_t closed_ms; /* when its connections closed, or -1 if it has been heard since */
    int64_t fenced_ms; /* when it was fenced, or -1 */
    bool lacks_roles;  /* as in the view */
    int64_t fence_index, fence_term; /* of this broker's last decision to fence it */
    int64_t led_real_ms;             /* when it was last heard as the leader */
    int64_t catch_up_index;          /* what it must apply to be unfenced, or 0 if not yet chosen */
    struct suspicion suspicion;
};

/** The last proposal that a leader has appended for a run of a broker. */
struct accepted_proposal {
    int64_t incarnation, sequence;
};

/** A real time that a controller has confirmed. A later one counts once its index is applied. */
struct lease_time {
    int64_t ms;                      /* or 0 */
    int64_t offered_ms, offer_index; /* 0 if none waits */
};

struct quorum {
    struct quorum_options options;
    struct quorum_view view;
    struct raft_node raft;

    /* The caller's time is `real_ms`. Timeouts use `now_ms`, which leaves out the time in which
     * this process stood still, because it could not have heard anything then. */
    int64_t real_ms, now_ms, paused_ms;
    int64_t due_real_ms; /* what quorum_tick() returned */
    int64_t view_ms;     /* of the last view */

    /* After a failure, Raft is started again from the store. */
    int64_t restart_ms;
    int64_t first_failure_ms, last_failure_ms; /* of a series; -1 if there has been none */

    /* Since when the log has lacked committed entries and has not grown, or -1. */
    int64_t missing_since_ms;
    int64_t missing_after_index; /* its last index at that time */

    int64_t delivered_index, delivered_term;
    int64_t delivered_bytes;  /* since the last snapshot */
    int64_t next_snapshot_ms; /* no snapshot is requested before this time */

    struct quorum_item *proposals;    /* not yet delivered, in order */
    int64_t sent_sequence, sent_term; /* the end of the last batch, and the term it was sent in */
    int64_t resend_ms;
    struct accepted_proposal *accepted; /* in `accepted_term` */
    size_t accepted_count, accepted_capacity;
    int64_t accepted_term;

    struct quorum_peer peers[QUORUM_NODES_MAX];
    size_t peer_count;
    struct peer_heartbeat announced; /* the last one sent to all */
    int64_t announced_ms;
    int64_t leaderless_real_ms; /* when the election was last hurried, or -1 with a leader */
    bool has_new_connection;
    struct lease_time lease_start, answered;
    struct slow_node late; /* the broker whose heartbeats are much later than the others' */
    struct slow_node slow; /* by the reports of all brokers */

    int64_t round;                   /* see rollback.c */
    enum rollback reported_rollback; /* this broker's, once another one has stored it */
    int64_t save_revisions_ms;       /* when those of the other brokers get a write of their own */

    int64_t decided_index; /* of the leader's last decision */
};

/* ---- heartbeat.c ----------------------------------------------------------------------------- */

/** Returns the entry for a node (borrowed), or NULL. */
const struct quorum_peer *quorum_find_peer(const struct quorum *q, int32_t node);

/** Returns the entry for a node, which is added if necessary, or NULL if there are too many. */
struct quorum_peer *quorum_get_peer(struct quorum *q, int32_t node);

/** Returns true if any heartbeat of another broker has arrived within the session timeout. */
bool heartbeat_is_received(const struct quorum *q, const struct quorum_peer *peer);

/** Returns the number of brokers for which heartbeat_is_received() is true. */
int32_t heartbeat_receives_count(const struct quorum *q);

/** Returns true if another broker has not been heard for the session timeout. */
bool heartbeat_is_silent(const struct quorum *q, const struct quorum_peer *peer);

/** Returns true if a node has been silent for the session timeout, or gone for the grace period. */
bool heartbeat_has_expired(const struct quorum *q, int32_t node);

/** Returns true if a node is this one, or is connected and has been heard within the session. */
bool heartbeat_is_present(const struct quorum *q, int32_t node);

/** Returns true if a member's node is present, and is not a broker that has replaced the member. */
bool heartbeat_is_member_present(const struct quorum *q, const struct raft_member *member);

/** Returns true if a majority of the voters of `membership` is present. */
bool heartbeat_has_majority(const struct quorum *q, const struct membership *membership);

/** Returns true if a node is present and its log is more up to date than this broker's. */
bool heartbeat_has_newer_log(const struct quorum *q, int32_t node);

/** Returns the state that a node reported last, or that of this broker. */
enum broker_state heartbeat_state(const struct quorum *q, int32_t node);

/** Returns the fault that this broker reports about itself. */
enum broker_fault heartbeat_own_fault(const struct quorum *q);

/** Returns the index that a node reported last as applied, or that of this broker. */
int64_t heartbeat_applied_index(const struct quorum *q, int32_t node);

/** Returns true if this broker is the leader, or has recently heard from it. */
bool heartbeat_has_leader(const struct quorum *q);

/** Returns the node id of the controller, or -1. */
int32_t heartbeat_controller(const struct quorum *q);

/** Returns the time between heartbeats, and between those of Raft, while nothing changes. */
int64_t heartbeat_interval_ms(const struct quorum *q);

/** Sends a heartbeat to one broker. */
void heartbeat_send(struct quorum *q, const struct quorum_peer *peer);

/** Handles a heartbeat. */
void heartbeat_receive(
    struct quorum *q, struct quorum_peer *peer, const struct peer_heartbeat *heartbeat);

/** Takes note of the fenced and removed brokers and the applied index in q->view. */
void heartbeat_on_view(struct quorum *q);

/** Sends the heartbeats that are due. Returns the next deadline. */
int64_t heartbeat_tick(struct quorum *q);

/** Returns the real time at which a majority of the voters last heard this broker, or -1.
 * `recipient` counts as hearing it now, and may be -1. */
int64_t heartbeat_majority_contact_ms(const struct quorum *q, int32_t recipient);

/* ---- lease.c --------------------------------------------------------------------------------- */

/** Sets the fields for the lease in a heartbeat for `peer` that has its role and term. */
void lease_fill_heartbeat(
    const struct quorum *q, const struct quorum_peer *peer, struct peer_heartbeat *out);

/** Returns true while a broker may have a lease from a controller before this one. */
bool lease_may_be_inherited(const struct quorum *q);

/** Advances one of this broker's times, now or in lease_on_view(). */
void lease_offer(
    const struct quorum *q, struct lease_time *time, int64_t offered_ms, int64_t index);

/** Returns the real time at which this broker's lease ends, or 0 before the first. */
int64_t lease_end_ms(const struct quorum *q);

/** Accepts the waiting offers whose index the view has reached. */
void lease_on_view(struct quorum *q);

/* ---- diagnosis.c ----------------------------------------------------------------------------- */

/** Updates the suspicions from the latest heartbeats. */
void diagnosis_update(struct quorum *q);

/** Returns the fault that a node has had for some seconds and still has, or FAULT_NONE. */
enum broker_fault diagnosis_confirmed_fault(const struct quorum *q, int32_t node);

/** Returns the last fault that a node has had within some seconds, however briefly, or none. */
enum broker_fault diagnosis_recent_fault(const struct quorum *q, int32_t node);

/* ---- wall_clocks.c --------------------------------------------------------------------------- */

/** Records the wall clock of a heartbeat that has a valid echo. */
void wall_clocks_receive(
    const struct quorum *q, struct quorum_peer *peer, const struct peer_heartbeat *in);

/** Adds the wall clocks to a status that has its members. */
void wall_clocks_get_status(const struct quorum *q, struct quorum_status *status);

/* ---- rollback.c ------------------------------------------------------------------------------ */

/** Sets the fields of a heartbeat for `peer` by which a rollback is found. */
void rollback_fill_heartbeat(
    const struct quorum *q, const struct quorum_peer *peer, struct peer_heartbeat *out);

/** Checks both brokers by a heartbeat. Returns false if the heartbeat must be ignored. */
bool rollback_check_heartbeat(
    struct quorum *q, const struct quorum_peer *peer, const struct peer_heartbeat *in);

/** Returns true if a heartbeat of `peer` has arrived, and neither broker appears rolled back. */
bool rollback_trusts(const struct quorum *q, const struct quorum_peer *peer);

/** Records the revision in a Raft message. Returns false if the message must be ignored. */
bool rollback_check_raft(
    struct quorum *q, const struct quorum_peer *peer, const struct peer_raft *in);

/** Stores what was heard, and stops Raft after a rollback. Fails like raft_node.h. */
int rollback_tick(struct quorum *q);

/** Returns the fault of another broker that has stopped because of a rollback, or FAULT_NONE. */
enum broker_fault rollback_fault_of(const struct quorum *q, const struct quorum_node *node);

/* ---- proposals.c ----------------------------------------------------------------------------- */

/** Appends the proposals that are new, if this broker leads their term. Fails like raft_node.h. */
int proposals_accept(struct quorum *q, const struct peer_propose *message);

/** Sends or appends the next batch, if it is due. Returns 1 if it did, 0, or fails likewise. */
int proposals_send(struct quorum *q);

/** Forgets a proposal that has been delivered. */
void proposals_settle(struct quorum *q, int64_t sequence);

/** Drops the proposals whose deadline has passed. */
void proposals_expire(struct quorum *q);

/** Delivers a FAILURE with `rc` and err_text() for each proposal that was sent, or for all. */
void proposals_fail(struct quorum *q, int rc, bool all);

/* ---- decisions.c ----------------------------------------------------------------------------- */

/** On the leader, fences, unfences and removes brokers, and chooses voters. Fails like raft_node.h.
 */
int decisions_make(struct quorum *q);

/** Returns true if the brokers that are present have a leader, or can be expected to elect one. */
bool decisions_has_quorum(const struct quorum *q);

/** Returns true if this broker's removal may be among the entries that it has not applied. */
bool decisions_may_be_removed(const struct quorum *q);

/** Does the work of quorum_recover(). Fails like raft_node.h. */
int decisions_recover(struct quorum *q, const int32_t *lost, size_t count);

/** Returns true if a broker that is leaving has nothing more to wait for. */
bool decisions_has_left(const struct quorum *q);

#endif
