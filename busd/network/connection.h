/* SPDX-License-Identifier: Apache-2.0
 * Client connections, whichever listener accepted them, and the server that holds them. Internal to
 * network/.
 */
#ifndef NETWORK_CONNECTION_H
#define NETWORK_CONNECTION_H

#include "api/request/session.h"
#include "base/hash.h"
#include "network/server.h"
#include "network/socket/stream.h"
#include "protocol/frame.h"
#include "quota/fair_quota.h"
#include "quota/resource_limit.h"

#include <pthread.h>

enum {
    OUTPUT_BYTES_HIGH = 1 << 20, /* stop handling requests while more is unsent */
    TIMEOUT_CHECK_MS = 1000,     /* interval between timeout checks */
    FD_POLL_MS = 2,              /* interval between checks whether a client has received its fds */
    TIME_BUDGET_MS = 10,         /* handler time per quota entity and loop iteration */
    PRE_AUTH_BUDGET_MS = 5,      /* time for all unauthenticated clients per loop iteration */
    LINGER_MS = 2000,            /* time allowed to deliver the last responses before closing */
    ENTITY_KEY_BYTES = 16,
};

struct connection;
struct quota_entity;

/** The behaviour that differs between Unix and TCP connections. */
struct connection_kind {
    unsigned listener_kind;  /* API_LISTENER_* */
    size_t bytes;            /* size of the struct that embeds the connection first */
    const char *entity_name; /* names the quota entity in errors: "the user" */
    bool lingers;            /* closing early could discard responses in transit */
    bool may_idle;           /* exempt from the idle timeout */
    bool is_remote;          /* may not use the capacity reserved for local clients */
    /**
     * Identifies the client: fills in the session, the name, is_admin and the key of the quota
     * entity.
     * Returns 0 or a negative error.
     */
    int (*identify)(struct connection *connection, uint8_t key[ENTITY_KEY_BYTES]);
    /** Applies the settings to the connection limits specific to this kind; may be NULL. */
    void (*configure)(struct connection *connection);
    /** Returns true if the limits of this kind allow another request; NULL: always. */
    bool (*has_capacity)(struct connection *connection);
    /** Releases the state specific to this kind; may be NULL. */
    void (*fini)(struct connection *connection);
    struct session_ops ops; /* built on connection_respond() */
};

/** The uid or IP address that connections are accounted to. */
struct quota_entity {
    /* The hash key consists of these two members. */
    const struct connection_kind *kind;
    uint8_t key[ENTITY_KEY_BYTES];
    struct resource_limit limits;   /* its parent is one of the server's limits */
    bool is_admin;                  /* its parent is server.admin_limits */
    char name[API_PRINCIPAL_BYTES]; /* the account of its first connection */
    UT_hash_handle hh;
    int64_t iteration_ms; /* loop iteration that time_used_ms refers to */
    int64_t time_used_ms; /* handler time used in that iteration */
    int deferred_count;   /* connections deferred because the time budget ran out */
};

/** A response in the send queue. */
struct send_entry {
    struct encoded_response response; /* owned */
    size_t frame_sent;                /* bytes of the frame already sent */
    size_t region;                    /* index of the next file region */
    size_t region_sent;               /* bytes of that region already sent */
    int64_t charged;                  /* bytes charged to the connection */
    struct send_entry *prev, *next;
};

/** The state of a connection only advances in this order. */
enum connection_state {
    CONNECTION_OPEN,
    CONNECTION_CLOSING, /* close once all responses are sent */
    CONNECTION_BROKEN,  /* close at the next connection_update() */
};

/** The signs that the client has ended its side. They can appear in any order. */
struct client_end {
    bool half_closed;        /* read end of file; close after the last response */
    bool origin_read_eof;    /* through a tunnel: that end of file comes from the client */
    bool hung_up;            /* the client shut down its side or disconnected */
    bool discards_responses; /* a send has failed because the client has disconnected */
};

struct connection {
    struct session session; /* must be first: API callbacks cast it back */
    const struct connection_kind *kind;
    struct server *server;
    struct quota_entity *entity;
    struct connection *previous, *next;
    struct connection *resume_prev, *resume_next; /* link in server.resume */
    struct loop_fd *watch;
    struct loop_timer *unmute; /* NULL until first muted */
    struct socket_stream stream;
    struct tunnel *tunnel;    /* that leads to or from another broker; may be NULL */
    int32_t routed_to;        /* the broker that is to serve the client; -1: this one */
    struct send_entry *first; /* send queue, in request order */
    struct frame_reader reader;
    struct resource_limit limits;
    struct quota_charge quota_charge; /* in server.connection_quota, after the login */
    int64_t reader_charged;           /* bytes charged for the read buffer */
    int64_t output_bytes;             /* bytes waiting to be sent */
    int64_t stalled_since_ms;         /* last send progress, or first enqueue; -1: queue empty */
    int64_t full_since_ms;            /* when this queue first filled the socket; -1: not yet */
    int64_t full_sent;                /* bytes sent since then */
    int64_t sent_fds;                 /* fds still charged because they may be in the socket */
    int64_t fd_wait_since_ms;         /* blocked on unreceived fds since then; -1: not blocked */
    int64_t opened_ms;
    int64_t active_ms;        /* time of the last bytes received or sent */
    int64_t buffer_needed_ms; /* when a request last filled much of the read buffer */
    int64_t frame_since_ms;   /* arrival of an incomplete frame; -1: none */
    int64_t closing_since_ms; /* when the last response was sent; -1: not yet */
    unsigned events;          /* events being polled; enum loop_ready */
    enum connection_state state;
    struct client_end end;
    bool is_admin;         /* an administrator on the Unix socket */
    bool logged_in;        /* connection_complete_login() has taken effect */
    bool muted;            /* throttled: no request is handled until `unmute` fires */
    int pre_auth_requests; /* requests received before authentication */
    int pipelined;         /* pipelined requests awaiting a response */
    bool parked;           /* the last request must complete before the next starts */
    bool busy;             /* inside handle_frames(), which sends responses at its end */
    bool logged_close;     /* the reason for closing was logged */
    bool resuming;         /* queued in server.resume */
    bool deferred;         /* counted in quota_entity.deferred_count */
    char name[80];
};

struct server {
    struct server_options options;
    struct resource_limit limits;        /* limits of all clients but administrators */
    struct resource_limit remote_limits; /* limits of all remote connections; child of the above */
    struct resource_limit admin_limits;  /* separate, so that no other client can exhaust them */
    struct fair_quota connection_quota;  /* authenticated connections, by session.account */
    struct connection *connections;
    pthread_mutex_t connections_lock; /* held to change that list, which the watchdog reads */
    struct connection *resume;        /* FIFO of connections to resume */
    struct connection *unread;        /* closed, but with fds in flight; see fd_passing.h */
    struct loop_timer *unread_timer;  /* checks those */
    int64_t pipelined_fds_max;        /* see fd_passing_has_capacity() */
    struct quota_entity *entities;    /* hash table */
    struct tunnels *tunnels;          /* NULL on a single broker */
    struct watchdog *watchdog;        /* likewise */
    struct loop_async *resume_async;  /* processes the resume queue */
    struct loop_timer *timeout_timer;
    struct loop_timer *fd_poll_timer; /* polls connections blocked on unreceived fds */
    int connection_count;
    size_t freed_bytes; /* read buffers freed since memory was last returned to the system */
    int spare_fd;       /* closed briefly to reject a client when out of fds */
    bool quiesced;      /* no new requests are handled */
    int64_t pre_auth_iteration_ms; /* loop iteration that pre_auth_since_ms refers to */
    int64_t pre_auth_since_ms;     /* when it first served an unauthenticated client */
};

/* ---- server.c -------------------------------------------------------------------------------- */

/** Logs a failure of a client with trace_failure(). */
void server_log(const char *subject, const char *message);

/**
 * Returns true if this loop iteration has time left for an unauthenticated client. All of them
 * share one budget, because an attacker can have any number of addresses.
 */
bool server_may_serve_unauthenticated(struct server *server);

/**
 * Accepts a connection, coping with fd exhaustion and logging failures. Returns a non-blocking
 * socket, or -1.
 */
int server_accept(struct server *server, int listening_fd);

/** Returns a connection's quota entity for `key`, creating it if necessary; NULL if out of memory.
 */
struct quota_entity *server_get_entity(
    const struct connection *connection, const uint8_t key[ENTITY_KEY_BYTES]);

/** Frees a quota entity if it has no connections. */
void server_release_entity(struct server *server, struct quota_entity *entity);

/**
 * Returns the pages of freed read buffers to the system, if they are many. free() would keep them
 * for reuse, or because they lie between objects that are in use.
 */
void server_return_memory(struct server *server);

/* ---- connection.c --------------------------------------------------------------------------- */

/**
 * Allocates a zeroed connection of the size its kind specifies. Takes ownership of `fd`, even on
 * failure. Returns NULL if out of memory; otherwise call connection_open() next.
 */
struct connection *connection_new(
    struct server *server, const struct connection_kind *kind, int fd);

/**
 * Starts serving the client. Returns 0, or PERMISSION, LIMIT_REACHED, NO_MEMORY or SYSTEM after
 * freeing the connection.
 */
int connection_open(struct connection *connection);

/**
 * If the client has just completed its TLS handshake and authentication, lifts the limits for
 * unauthenticated connections and charges the connection to its user. Returns 0, or LIMIT_REACHED
 * if the user's allowance of the connections is used up; the caller then closes the connection.
 */
int connection_complete_login(struct connection *connection);

/**
 * Closes and frees the connection and releases everything charged to it. If the client has yet to
 * receive fds, the connection moves to server.unread instead, and stays charged to its user.
 */
void connection_free(struct connection *connection);

/** Frees the connections in server.unread whose fds are no longer in flight, or all of them. */
void connection_free_unread(struct server *server, bool all);

/** Handles the requests that have arrived and sends pending output. May free the connection. */
void connection_resume(struct connection *connection);

/** Returns true if a complete request is buffered and the connection's state allows handling it. */
bool connection_has_request(const struct connection *connection);

/**
 * Schedules connection_resume() on the event loop, for callers that must not free the connection.
 */
void connection_resume_later(struct connection *connection);

/** Updates the events to poll for, or frees the connection if it is finished. */
void connection_update(struct connection *connection);

/** Enforces the connection's timeouts and trims its buffer when idle. May free the connection. */
void connection_check_timeouts(struct connection *connection, int64_t now_ms);

/**
 * Implements session_ops.respond. The API calls it in the middle of its own work, so it never frees
 * the connection.
 */
void connection_respond(struct session *session, struct encoded_response *response);

/**
 * Implements session_ops.pipeline: allows later requests to be handled while this one waits. Never
 * frees the connection.
 */
void connection_pipeline(struct session *session);

/** Implements session_ops.close. */
void connection_close_later(struct session *session, const char *why);

/** Implements session_ops.route. */
int connection_route(struct session *session, int32_t node);

/** Closes a routed connection whose tunnel has ended. May free the connection. */
void connection_end_tunnel(struct connection *connection);

/** Applies the current settings to the connection's limits. */
void connection_configure(struct connection *connection);

/** Handles no more requests, and marks the connection to be closed after its responses. */
void connection_begin_close(struct connection *connection);

/** Logs `why` and marks the connection to be closed by the next connection_update(). */
void connection_fail(struct connection *connection, const char *why);

/* ---- send_queue.c ---------------------------------------------------------------------------- */

/**
 * Appends a response to the send queue, taking ownership. Returns 0, or LIMIT_REACHED or NO_MEMORY,
 * in which case the caller still owns the response.
 */
int send_queue_push(struct connection *connection, struct encoded_response *response);

/** Sends as much as the stream accepts, up to the limit for one loop iteration. */
void send_queue_flush(struct connection *connection);

/** Removes and frees the first response, whether or not it was sent. */
void send_queue_pop(struct connection *connection);

#endif
