/* SPDX-License-Identifier: Apache-2.0
 * The "groups" model: clients, a network that loses and delays messages, a coordinator that crashes
 * and restarts, and a log that makes records durable in order.
 *
 * A connection carries one request at a time. A request arrives either before the connection is
 * seen to close or never, just as busd reads a socket's remaining data before its end of file.
 */
#ifndef SIM_GROUP_SIM_H
#define SIM_GROUP_SIM_H

#include "coordinator/group/group.h"
#include "sim/sim.h"

enum {
    GS_GROUPS = 2,
    GS_CLIENTS = 12,
    GS_PARTITIONS = 6, /* of the topic that a group consumes */
    GS_TEXT = 16,
    GS_EVENTS = 1024,
    GS_CONNECTIONS = 512,
    GS_SAVES = 256,
    GS_GENERATIONS = 2048, /* generations tracked per group */
    GS_IDS = 16384,        /* member ids available */
};

/** The kind of a request or response. Fields that a kind does not use are zero. */
enum gs_kind {
    GS_JOIN,
    GS_SYNC,
    GS_HEARTBEAT,
    GS_COMMIT,
    GS_FETCH,
    GS_LEAVE,
};

struct gs_assignment {
    char id[GS_TEXT];
    uint32_t partitions; /* bit mask */
};

struct gs_message {
    enum gs_kind kind;
    enum bus_err error;
    char id[GS_TEXT];
    int32_t generation;
    bool leads;
    bool skips;                               /* the leader keeps the existing assignment */
    struct gs_assignment members[GS_CLIENTS]; /* the leader's member list or assignments */
    int member_count;
    uint32_t partitions; /* assigned */
    int64_t offsets[GS_PARTITIONS];
};

enum gs_phase { GS_JOINING, GS_SYNCING, GS_FETCHING, GS_RUNNING, GS_LEAVING };

struct gs_client {
    int group;
    bool alive;
    char instance[GS_TEXT]; /* "" for a dynamic member */
    int version;            /* of JoinGroup */
    int32_t session_ms, rebalance_ms;
    uint8_t subscription;
    int64_t stopped_ms; /* the process is paused until then */

    enum gs_phase phase;
    char id[GS_TEXT];
    int32_t generation;
    bool leads, skips;
    struct gs_assignment members[GS_CLIENTS];
    int member_count;
    uint32_t assigned, partitions; /* `partitions` are those with a known position */
    int64_t positions[GS_PARTITIONS];
    int64_t revision; /* responses and timers of older revisions are ignored */
    int connection;
};

enum gs_event_kind {
    GS_REQUEST,  /* a request reaches the coordinator */
    GS_RESPONSE, /* a response reaches the client */
    GS_TIMEOUT,  /* the client's request times out */
    GS_WAKE,     /* the client takes its next action */
    GS_HANGUP,   /* the coordinator sees a connection close */
    GS_SAVED,    /* the oldest save is durable */
    GS_BOOT,     /* the coordinator restarts */
    GS_FAULT,    /* a random fault is injected */
};

struct gs_event {
    int64_t at_ms;
    uint64_t order; /* breaks ties between equal times */
    enum gs_event_kind kind;
    int client;
    int connection;
    int64_t revision;
    bool held; /* delayed because its recipient is paused */
    struct gs_message message;
};

struct gs_connection {
    struct group_waiter join, sync; /* must be first: callbacks cast their addresses */
    struct group_pending_id *pending_ids;
    int number, client;
    int64_t revision;                        /* of the parked request */
    char join_id[GS_TEXT], sync_id[GS_TEXT]; /* member ids of the parked requests, or "" */
    bool open;
};

/** The saved state of a group. */
struct gs_image {
    int32_t generation;
    char protocol[GS_TEXT], leader[GS_TEXT]; /* "" if none */
    struct gs_member {
        char id[GS_TEXT], instance[GS_TEXT];
        int32_t session_ms, rebalance_ms;
        uint8_t subscription;
        uint32_t partitions;
    } members[GS_CLIENTS];
    int member_count;
    bool known;
};

/** A record that is not yet durable. */
struct gs_save {
    int group;
    uint64_t number; /* 0 for an offset commit */
    struct gs_image image;
    uint32_t partitions;
    int64_t offsets[GS_PARTITIONS];
    int client, connection; /* the sender of a commit */
    int64_t revision;
};

/** The monitor's view of a group. */
struct gs_monitor {
    enum group_state state; /* entered at since_ms */
    int64_t since_ms, timeout_ms;
    int64_t sync_ms;    /* deadline for SyncGroup */
    int32_t generation; /* since the coordinator last started */
    int32_t synced;     /* highest generation for which an assignment was sent */
    char owners[GS_GENERATIONS][GS_PARTITIONS][GS_TEXT];
    struct gs_seen {
        char id[GS_TEXT], instance[GS_TEXT];
        int32_t session_ms;
        bool parked;
        bool synced; /* has sent SyncGroup, or does not need to */
    } members[GS_CLIENTS];
    int member_count;
};

struct gs {
    struct sim *sim;
    struct groups groups;
    bool up;
    bool faulty;        /* inject faults, losses and long delays */
    int64_t stalled_ms; /* the coordinator is stalled until then */
    int64_t late_ms;    /* how much stalls may delay the end of a session */
    struct gs_client clients[GS_CLIENTS];
    struct gs_event *events; /* GS_EVENTS */
    int event_count;
    uint64_t order;
    struct gs_connection connections[GS_CONNECTIONS];
    int last_connection;
    struct gs_save saves[GS_SAVES];
    int save_count;
    int64_t save_ms; /* when the newest save becomes durable */
    struct gs_image images[GS_GROUPS];
    int64_t committed[GS_GROUPS][GS_PARTITIONS];
    int ids;                  /* member ids issued */
    int64_t heard_ms[GS_IDS]; /* the coordinator's last contact with each member */
    int64_t added_ms[GS_IDS];
    struct gs_monitor monitors[GS_GROUPS];
    char event_id[GS_TEXT]; /* member id of the current event, or "" */
    bool in_tick;
};

/* ---- groups.c: time, network, coordinator --------------------------------------------------- */

/** Returns the static name of a group. */
const char *gs_group_name(int group);

/** Schedules an event `delay_ms` from now. The caller fills in the remaining fields. */
struct gs_event *gs_after(struct gs *gs, int64_t delay_ms, enum gs_event_kind kind, int client);

/** Sends the client's request on its connection. */
void gs_send(struct gs *gs, int client, const struct gs_message *message);

/** Closes the client's connection and opens a new one. */
void gs_reconnect(struct gs *gs, int client);

/* ---- group_client.c ------------------------------------------------------------------------- */

/** Starts the client's process. */
void gs_client_start(struct gs *gs, int client);

/** Kills the client's process without leaving the group. */
void gs_client_kill(struct gs *gs, int client);

/** Sends the client's next request. */
void gs_client_act(struct gs *gs, int client);

/** Delivers a response to the client. */
void gs_client_receive(struct gs *gs, int client, const struct gs_message *response);

/* ---- group_watch.c -------------------------------------------------------------------------- */

/** Records that the coordinator had contact with a member. */
void gs_heard(struct gs *gs, const char *id);

/** Checks the invariants after an event at the coordinator. */
void gs_monitor_all(struct gs *gs);

/** Checks the groups after a restart of the coordinator, which loses unsaved state. */
void gs_monitor_restart(struct gs *gs);

/** Checks an assignment that is sent to a member. */
void gs_monitor_synced(struct gs *gs, int group, const char *owner, uint32_t partitions);

/** Checks an offset commit that becomes durable. */
void gs_monitor_commit(struct gs *gs, const struct gs_save *save);

/** Checks group metadata that becomes durable. */
void gs_monitor_image(struct gs *gs, const struct gs_save *save);

/** Checks that, some time after the last fault, every live client is in a stable group. */
void gs_monitor_recovered(struct gs *gs);

#endif
