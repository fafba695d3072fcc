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
    SWEEP_MS = 1000,             /* between two looks at who has been silent for how long */
    HELD_MS = 2,      /* between two looks whether a client has taken its file descriptors */
    TURN_MS = 10,     /* how long one party is served while others wait */
    GREETING_MS = 5,  /* how long the loop agrees on keys of TLS in one turn */
    LINGER_MS = 2000, /* how long a closed client may take to receive its last answers */
    TOLD_MAX = 10,    /* lines a second about clients */
    PARTY_KEY_BYTES = 16,
    PARTY_CHECKS = 2, /* one is under way and one is next: others wait for no more of a party's */
};

struct connection;
struct party;

/** What differs between the doors. */
struct connection_kind {
    unsigned door;     /* API_DOOR_* */
    size_t bytes;      /* of its struct, which begins with a struct connection */
    const char *party; /* "the user": who has the connections, for error texts */
    bool lingers;      /* closing it could destroy answers that are on their way */
    bool may_idle;     /* a client that is silent for long has a reason */
    bool leaves_room;  /* all of them together leave a share to clients of other kinds */
    /** Who it is: fills peer, name, and the key of the party. 0 or a failure. */
    int (*admit)(struct connection *connection, uint8_t key[PARTY_KEY_BYTES]);
    /** Takes the limits of a party from the settings. */
    void (*limit)(const struct settings *settings, struct party *party);
    /** Takes the limits of a connection from the settings; NULL: none of its own. */
    void (*configure)(struct connection *connection);
    /** Whether a request may be handled, beyond what counts for all; NULL: always. */
    bool (*has_room)(struct connection *connection);
    /** Ends what is not shared; NULL: nothing. */
    void (*fini)(struct connection *connection);
    struct api_peer_ops ops; /* with connection_answer() */
};

/** Those whose connections count together: a user, or a machine. */
struct party {
    /* The hash key consists of these two members. */
    const struct connection_kind *kind;
    uint8_t key[PARTY_KEY_BYTES];
    struct quota quota; /* its parent: one of the hall's */
    UT_hash_handle hh;
    struct connection *waiting; /* for one of its requests to be answered; turns.h */
    bool told_waiting;          /* the trace tells of that once */
    int64_t turn_ms;            /* the turn of the loop that spent_ms is of; share.h */
    int64_t spent_ms;           /* on its requests in that turn */
    int late;                   /* connections whose requests wait for time */
};

/** An answer on its way. */
struct output {
    struct api_answer answer; /* owned */
    size_t frame_at;          /* bytes of the frame sent */
    size_t piece;             /* the piece of a file that is next */
    size_t piece_at;          /* bytes of it sent */
    int64_t charged;          /* bytes */
    struct output *prev, *next;
};

struct connection {
    struct api_peer peer; /* first: the api gives it back */
    const struct connection_kind *kind;
    struct hall *hall;
    struct party *party;
    struct connection *previous, *next;
    struct connection *resume_prev, *resume_next; /* in hall.resume */
    struct connection *blocked_prev, *turn_next;  /* in party.waiting */
    struct loop_fd *watch;
    struct loop_timer *unmute; /* NULL: it was never muted */
    struct stream stream;
    struct output *first; /* answers to be sent, in order */
    struct frame_reader reader;
    struct quota quota;
    int64_t reader_charged;   /* bytes */
    int64_t output_bytes;     /* waiting to be sent */
    int64_t stalled_since_ms; /* when the last byte went out, or the queue began; -1 no queue */
    int64_t full_since_ms;    /* when the socket first took no more of this queue; -1 not yet */
    int64_t full_sent;        /* bytes, since then */
    int64_t sent_fds;         /* charged: they are in the socket, as far as is known */
    int64_t held_since_ms;    /* no request is handled: it takes no file descriptors; -1 not so */
    int64_t opened_ms;
    int64_t heard_ms;         /* when its last bytes came, or its last answer left */
    int64_t frame_since_ms;   /* since when a frame is incomplete; -1 none is */
    int64_t closing_since_ms; /* when the last answer was sent; -1 not yet */
    unsigned wanted;          /* what the loop watches for; enum loop_ready */
    bool muted;               /* by a quota: no request is handled until `unmute` fires */
    bool waits;               /* in party.waiting: no request is handled until it is its turn */
    bool has_turn;            /* a request of its is in flight, or may be the next */
    int passed;               /* requests without an answer that let others pass; each has a turn */
    bool parked;              /* the last one does not, and no other is handled before its answer */
    bool busy;                /* inside handle_frames(): answers are sent at its end */
    bool closing;             /* ends when the answers are sent */
    bool half_closed;         /* all that it sent has been read; ends when all is answered */
    bool hung_up;             /* it sends nothing more, or is gone */
    bool broken;              /* ends as soon as control is back here */
    bool told_end;            /* the trace says why it ends */
    bool resuming;            /* in hall.resume */
    bool late;                /* counted in party.late */
    char name[80];
};

struct hall {
    struct hall_options options;
    struct quota quota; /* of all connections */
    struct quota most;  /* of those whose kind leaves room; its parent: quota */
    struct connection *connections;
    struct connection *resume; /* those with requests to go on with, in order */
    struct party *parties;     /* hash table */
    struct loop_post *post;    /* has resume looked at */
    struct loop_timer *sweep;
    struct loop_timer *hold; /* has those that are held looked at */
    int connection_count;
    int spare_fd;               /* closed for a moment to turn a client away when fds run out */
    bool quiet;                 /* no new requests */
    struct log_limit log_limit; /* lines about clients; a hostile one must not fill the trace */
    int64_t greeting_turn_ms;   /* the turn of the loop that greeting_since_ms is of */
    int64_t greeting_since_ms;  /* when the first client was greeted in it */
};

/* ---- hall.c --------------------------------------------------------------------------------- */

/** A line about a client, unless there were many in this second. */
void hall_tell(struct hall *hall, const char *who, const char *what);

/** Whether there is time left in this turn of the loop to agree on keys with one more client: many
 * that come at once hold up nobody who is here. */
bool hall_may_greet(struct hall *hall);

/** accept() that copes with a lack of file descriptors, and tells what went wrong: a socket that
 * does not block, or -1. */
int hall_accept(struct hall *hall, int listening_fd);

/** The party of this key, made if need be; NULL without memory. */
struct party *hall_party(
    struct hall *hall, const struct connection_kind *kind, const uint8_t key[PARTY_KEY_BYTES]);

/** Forgets a party without connections. */
void hall_forget_party(struct hall *hall, struct party *party);

/* ---- connection.c --------------------------------------------------------------------------- */

/** A connection without anything, of the size that its kind has; NULL without memory. Takes `fd`,
 * also on failure. connection_open() or connection_drop() comes next. */
struct connection *connection_new(struct hall *hall, const struct connection_kind *kind, int fd);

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
void connection_settle(struct connection *connection);

/** Looks at what time does to it: cut off when it keeps others' goods. May free the connection. */
void connection_sweep(struct connection *connection, int64_t now_ms);

/** api_peer_ops.answer: the api calls it inside its own work, so the connection cannot end here. */
void connection_answer(struct api_peer *peer, struct api_answer *answer);

/** api_peer_ops.pass: other requests are handled while this one waits. As connection_answer(). */
void connection_pass(struct api_peer *peer);

/** Takes the limits of the settings. */
void connection_configure(struct connection *connection);

/** It ends as soon as control is back with connection_settle(); `why` goes to the trace. */
void connection_break(struct connection *connection, const char *why);

/* ---- output.c ------------------------------------------------------------------------------- */

/** Takes an answer in behind the others. 0, or LIMIT_REACHED, NO_MEMORY: it is still the caller's.
 */
int output_queue(struct connection *connection, struct api_answer *answer);

/** Sends what the stream takes, and no more than fits into a turn. */
void output_send(struct connection *connection);

/** Drops the first answer, sent or not. */
void output_drop(struct connection *connection);

#endif
