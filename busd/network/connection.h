/* SPDX-License-Identifier: Apache-2.0
 * One client, whichever door it came through, and the hall it is in. Inside door/ only.
 */
#ifndef NETWORK_CONNECTION_H
#define NETWORK_CONNECTION_H

#include "api/request/session.h"
#include "base/hash.h"
#include "network/server.h"
#include "network/socket/stream.h"
#include "protocol/frame.h"
#include "quota/resource_limit.h"

enum {
    OUTPUT_BYTES_HIGH = 1 << 20, /* with more waiting to be sent, no request is handled */
    TIMEOUT_CHECK_MS = 1000,     /* between two looks at who has been silent for how long */
    FD_POLL_MS = 2,          /* between two looks whether a client has taken its file descriptors */
    TIME_BUDGET_MS = 10,     /* how long one party is served while others wait */
    HANDSHAKE_BUDGET_MS = 5, /* how long the loop agrees on keys of TLS in one turn */
    LINGER_MS = 2000,        /* how long a closed client may take to receive its last answers */
    LOG_LINES_PER_SECOND = 10, /* lines a second about clients */
    ENTITY_KEY_BYTES = 16,
    ENTITY_VALIDATIONS_MAX =
        2, /* one is under way and one is next: others wait for no more of a party's */
};

struct connection;
struct quota_entity;

/** What differs between the doors. */
struct connection_kind {
    unsigned listener_kind;  /* API_DOOR_* */
    size_t bytes;            /* of its struct, which begins with a struct connection */
    const char *entity_name; /* "the user": who has the connections, for error texts */
    bool lingers;            /* closing it could destroy answers that are on their way */
    bool may_idle;           /* a client that is silent for long has a reason */
    bool is_remote;          /* all of them together leave a share to clients of other kinds */
    /** Who it is: fills peer, name, and the key of the party. 0 or a failure. */
    int (*identify)(struct connection *connection, uint8_t key[ENTITY_KEY_BYTES]);
    /** Takes the limits of a party from the settings. */
    void (*set_limits)(const struct settings *settings, struct quota_entity *entity);
    /** Takes the limits of a connection from the settings; NULL: none of its own. */
    void (*configure)(struct connection *connection);
    /** Whether a request may be handled, beyond what counts for all; NULL: always. */
    bool (*has_capacity)(struct connection *connection);
    /** Ends what is not shared; NULL: nothing. */
    void (*fini)(struct connection *connection);
    struct session_ops ops; /* with connection_answer() */
};

/** Those whose connections count together: a user, or a machine. */
struct quota_entity {
    /* The hash key consists of these two members. */
    const struct connection_kind *kind;
    uint8_t key[ENTITY_KEY_BYTES];
    struct resource_limit limits; /* its parent: one of the hall's */
    UT_hash_handle hh;
    struct connection *blocked; /* for one of its requests to be answered; turns.h */
    bool logged_blocked;        /* the trace tells of that once */
    int64_t iteration_ms;       /* the turn of the loop that spent_ms is of; share.h */
    int64_t time_used_ms;       /* on its requests in that turn */
    int deferred_count;         /* connections whose requests wait for time */
};

/** An answer on its way. */
struct send_entry {
    struct encoded_response response; /* owned */
    size_t frame_sent;                /* bytes of the frame sent */
    size_t region;                    /* the piece of a file that is next */
    size_t region_sent;               /* bytes of it sent */
    int64_t charged;                  /* bytes */
    struct send_entry *prev, *next;
};

struct connection {
    struct session session; /* first: the api gives it back */
    const struct connection_kind *kind;
    struct server *server;
    struct quota_entity *entity;
    struct connection *previous, *next;
    struct connection *resume_prev, *resume_next;   /* in hall.resume */
    struct connection *blocked_prev, *blocked_next; /* in party.waiting */
    struct loop_fd *watch;
    struct loop_timer *unmute; /* NULL: it was never muted */
    struct stream stream;
    struct send_entry *first; /* answers to be sent, in order */
    struct frame_reader reader;
    struct resource_limit limits;
    int64_t reader_charged;   /* bytes */
    int64_t output_bytes;     /* waiting to be sent */
    int64_t stalled_since_ms; /* when the last byte went out, or the queue began; -1 no queue */
    int64_t full_since_ms;    /* when the socket first took no more of this queue; -1 not yet */
    int64_t full_sent;        /* bytes, since then */
    int64_t sent_fds;         /* charged: they are in the socket, as far as is known */
    int64_t fd_wait_since_ms; /* no request is handled: it takes no file descriptors; -1 not so */
    int64_t opened_ms;
    int64_t active_ms;        /* when its last bytes came, or its last answer left */
    int64_t frame_since_ms;   /* since when a frame is incomplete; -1 none is */
    int64_t closing_since_ms; /* when the last answer was sent; -1 not yet */
    unsigned events;          /* what the loop watches for; enum loop_ready */
    bool muted;               /* by a quota: no request is handled until `unmute` fires */
    bool blocked;             /* in party.waiting: no request is handled until it is its turn */
    bool has_slot;            /* a request of its is in flight, or may be the next */
    int pipelined;            /* requests without an answer that let others pass; each has a turn */
    bool parked;              /* the last one does not, and no other is handled before its answer */
    bool busy;                /* inside handle_frames(): answers are sent at its end */
    bool closing;             /* ends when the answers are sent */
    bool half_closed;         /* all that it sent has been read; ends when all is answered */
    bool hung_up;             /* it sends nothing more, or is gone */
    bool broken;              /* ends as soon as control is back here */
    bool logged_close;        /* the trace says why it ends */
    bool resuming;            /* in hall.resume */
    bool deferred;            /* counted in party.late */
    char name[80];
};

struct server {
    struct server_options options;
    struct resource_limit limits;        /* of all connections */
    struct resource_limit remote_limits; /* of those whose kind leaves room; its parent: quota */
    struct connection *connections;
    struct connection *resume;       /* those with requests to go on with, in order */
    struct quota_entity *entities;   /* hash table */
    struct loop_async *resume_async; /* has resume looked at */
    struct loop_timer *timeout_timer;
    struct loop_timer *fd_poll_timer; /* has those that are held looked at */
    int connection_count;
    int spare_fd;                   /* closed for a moment to turn a client away when fds run out */
    bool quiesced;                  /* no new requests */
    struct log_limit log_limit;     /* lines about clients; a hostile one must not fill the trace */
    int64_t handshake_iteration_ms; /* the turn of the loop that greeting_since_ms is of */
    int64_t handshake_since_ms;     /* when the first client was greeted in it */
};

/* ---- hall.c --------------------------------------------------------------------------------- */

/** A line about a client, unless there were many in this second. */
void server_log(struct server *server, const char *subject, const char *message);

/** Whether there is time left in this turn of the loop to agree on keys with one more client: many
 * that come at once hold up nobody who is here. */
bool server_may_handshake(struct server *server);

/** accept() that copes with a lack of file descriptors, and tells what went wrong: a socket that
 * does not block, or -1. */
int server_accept(struct server *server, int listening_fd);

/** The party of this key, made if need be; NULL without memory. */
struct quota_entity *server_get_entity(
    struct server *server, const struct connection_kind *kind, const uint8_t key[ENTITY_KEY_BYTES]);

/** Forgets a party without connections. */
void server_release_entity(struct server *server, struct quota_entity *entity);

/* ---- connection.c --------------------------------------------------------------------------- */

/** A connection without anything, of the size that its kind has; NULL without memory. Takes `fd`,
 * also on failure. connection_open() or connection_drop() comes next. */
struct connection *connection_new(
    struct server *server, const struct connection_kind *kind, int fd);

/**
 * Starts to serve the client; on failure the connection is gone. 0, or LIMIT_REACHED, NO_MEMORY,
 * SYSTEM.
 */
int connection_open(struct connection *connection);

/** Ends it, with everything that is charged to it. */
void connection_free(struct connection *connection);

/** Handles the requests that have arrived and sends what can be sent. May free the connection. */
void connection_resume(struct connection *connection);

/** Whether a whole request is here that may be handled, as far as it is up to the connection. */
bool connection_has_request(const struct connection *connection);

/** Has that done by the loop: from where the connection may not end. */
void connection_resume_later(struct connection *connection);

/** Watches for what the connection can do next, or frees it if that is nothing. */
void connection_update(struct connection *connection);

/** Looks at what time does to it: cut off when it keeps others' goods. May free the connection. */
void connection_check_timeouts(struct connection *connection, int64_t now_ms);

/** api_peer_ops.answer: the api calls it inside its own work, so the connection cannot end here. */
void connection_respond(struct session *session, struct encoded_response *response);

/** api_peer_ops.pass: other requests are handled while this one waits. As connection_answer(). */
void connection_pipeline(struct session *session);

/** Takes the limits of the settings. */
void connection_configure(struct connection *connection);

/** It ends as soon as control is back with connection_settle(); `why` goes to the trace. */
void connection_fail(struct connection *connection, const char *why);

/* ---- output.c ------------------------------------------------------------------------------- */

/** Takes an answer in behind the others. 0, or LIMIT_REACHED, NO_MEMORY: it is still the caller's.
 */
int send_queue_push(struct connection *connection, struct encoded_response *response);

/** Sends what the stream takes, and no more than fits into a turn. */
void send_queue_flush(struct connection *connection);

/** Drops the first answer, sent or not. */
void send_queue_pop(struct connection *connection);

#endif
