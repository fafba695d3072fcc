/* SPDX-License-Identifier: Apache-2.0
 * The HTTP server and its connections. Internal to http/.
 *
 * No event does any work directly. It puts the connection into the server's run queue, from which
 * the server runs one step in each iteration of the event loop. Thread: event loop.
 */
#ifndef HTTP_INTERNAL_H
#define HTTP_INTERNAL_H

#include "api/request/session.h"
#include "http/head.h"
#include "http/server.h"
#include "network/socket/address.h"
#include "network/socket/stream.h"
#include "network/socket/tls.h"
#include "quota/token_bucket.h"
#include "security/crypto.h"

struct password_check;

/** The values of http.anonymous.access. */
enum http_anonymous_access { HTTP_ANONYMOUS_NONE, HTTP_ANONYMOUS_DESCRIBE, HTTP_ANONYMOUS_READ };

enum http_phase {
    HTTP_RECEIVING,  /* waits for a complete head */
    HTTP_LOGGING_IN, /* waits for the check of a password */
    HTTP_HANDLING,
    HTTP_SENDING,
    HTTP_DRAINING, /* discards input, because closing with unread input could lose the response */
};

/** What is known about the client of a connection, apart from the headers of its requests. */
struct http_client {
    char name[ADDRESS_TEXT_BYTES];        /* "192.0.2.1:4711" */
    char address[ADDRESS_TEXT_BYTES + 1]; /* "/192.0.2.1" */
    uint64_t network;                     /* see security/login_limiter.h */
    uid_t uid;                            /* the owner of its socket; (uid_t)-1 if unknown */
    char principal[API_PRINCIPAL_BYTES];  /* from its certificate; "" without one */
};

/** The last password of a connection, if it was right. */
struct verified_password {
    bool is_set;
    uint8_t digest[CRYPTO_BYTES_MAX]; /* of the header, keyed with the user's credential */
};

struct http_connection {
    struct http_server *server;
    struct http_connection *prev, *next;         /* in server.connections */
    struct http_connection *run_prev, *run_next; /* in server.run_queue */
    bool is_queued;
    bool was_admitted; /* for one of its requests */
    struct http_client client;
    struct socket_stream stream;
    struct tls_events tls_events;
    struct loop_fd *watch;
    enum http_phase phase;
    int64_t deadline_ms; /* of the phase */
    struct task timer;   /* runs at the deadline, and after a step of the TLS handshake */
    struct verified_password verified;

    /* The current request. */
    struct http_head head;
    struct session session;
    struct listener_info listener; /* target of session.listener */
    struct password_check *check;  /* owned; NULL unless a password is being checked */
    int64_t login_after_ms;        /* the delay after failed logins ends then */
    const struct http_route *route;
    struct http_request request;
    struct buf response_head;
    size_t sent; /* bytes of the response's head and body */

    size_t received; /* bytes in `input` */
    char input[HTTP_HEAD_BYTES_MAX];
};

struct http_server {
    struct http_server_options options;
    const struct settings *settings;
    struct endpoint endpoint;
    bool is_loopback;
    int listen_errno; /* why there is no socket, or 0 */
    struct tls *tls;  /* NULL without TLS */
    int fd;
    struct loop_fd *watch;
    bool may_accept;                     /* the socket was readable, and is not polled */
    struct http_connection *connections; /* the one whose last step is oldest comes first */
    struct http_connection *run_queue;   /* FIFO */
    struct task task;                    /* runs the queue */
    struct token_bucket time_used;       /* in microseconds */
    int64_t paused_until_ms;
    int64_t accept_after_ms; /* see tls_is_overloaded() */
};

/* ---- server.c -------------------------------------------------------------------------------- */

/** Puts a connection into the run queue, unless it is there. */
void http_schedule(struct http_connection *c);

/** Logs a failure of a client with trace_failure(). */
void http_log(const struct http_connection *c, const char *message);

/* ---- connection.c ---------------------------------------------------------------------------- */

/** Starts serving a client. Takes ownership of `fd`, even on failure. Returns 0 or an error. */
int http_connection_open(struct http_server *server, int fd);

/** Ends the current request, closes the connection and frees it. */
void http_connection_free(struct http_connection *c);

/** Does about a millisecond of work at most. Returns false if the connection must be freed. */
bool http_connection_step(struct http_connection *c);

/* ---- login.c --------------------------------------------------------------------------------- */

/** Fills in c->client, except for the principal. Returns 0 or SYSTEM. */
int http_identify(struct http_connection *c);

/**
 * Establishes the identity for the current request in c->session. Returns HTTP_OK if the client is
 * admitted, HTTP_PENDING if it must be called again when the request's task runs, or another status
 * with a message for the client in err_text(). Blocks: to look up a local user.
 */
int http_login(struct http_connection *c);

#endif
