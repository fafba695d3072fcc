/* SPDX-License-Identifier: Apache-2.0
 * Opening the sockets of cluster.listener, and accepting connections on them.
 */
#include "config.h"

#include "transport/listener.h"

#include "base/check.h"
#include "base/math.h"
#include "base/trace.h"
#include "transport/internal.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum {
    ACCEPT_RETRY_MS = 100,
    ACCEPTS_PER_MARKER = 64, /* see post_marker() */
    PENDING_MARKERS_MAX = 2,
};

struct listen_socket {
    struct transport *transport;
    const char *host;         /* numeric */
    nng_stream_listener *nng; /* NULL while the socket is closed */
    nng_aio *accept_aio;
    int error;             /* of the last attempt to open it */
    int64_t accept_due_ms; /* INT64_MAX while `accept_aio` is in use */
    bool has_accepted;     /* `accept_aio` has completed; protected by transport.lock */
};

struct peer_listener {
    struct transport *transport;
    char host[PEER_HOST_BYTES_MAX + 1];
    int32_t port;
    size_t count;
    struct listen_socket sockets[2]; /* for a name: IPv6, then IPv4 */
    uint64_t accept_count;
    int64_t checked_ms;
};

/* ---- opening and closing --------------------------------------------------------------------- */

int
peer_listener_new(struct transport *transport, const struct transport_address *address)
{
    MUST(strlen(address->host) <= PEER_HOST_BYTES_MAX);
    struct peer_listener *listener = calloc(1, sizeof *listener);
    if (!listener)
        return err_no_memory();

    listener->transport = transport;
    snprintf(listener->host, sizeof listener->host, "%s", address->host);
    listener->port = address->port;

    /* A name is never resolved, since it may resolve differently for the other brokers, or later.
     * It stands for all addresses. Like "localhost", that takes a socket for each family. */
    bool is_localhost = strcasecmp(address->host, "localhost") == 0;
    bool is_any = host_classify(address->host) == HOST_NAME || address->host[0] == '\0' ||
                  strcmp(address->host, "::") == 0;
    const char *first = listener->host;
    if (is_any)
        first = "::";
    else if (is_localhost)
        first = "::1";

    listener->count = is_any || is_localhost ? 2 : 1;
    listener->sockets[0] = (struct listen_socket){.transport = transport, .host = first};
    listener->sockets[1] =
        (struct listen_socket){.transport = transport, .host = is_any ? "0.0.0.0" : "127.0.0.1"};

    transport->listener = listener;
    return 0;
}

static void
on_accepted(void *context)
{
    struct listen_socket *socket = context;
    pthread_mutex_lock(&socket->transport->lock);
    socket->has_accepted = true;
    pthread_mutex_unlock(&socket->transport->lock);
    transport_wake_thread(socket->transport);
}

static void
close_socket(struct listen_socket *socket)
{
    if (socket->accept_aio) {
        nng_aio_stop(socket->accept_aio);
        /* A stream that was accepted, but not yet taken, still belongs to this socket. */
        if (socket->has_accepted && nng_aio_result(socket->accept_aio) == 0)
            nng_stream_free(nng_aio_get_output(socket->accept_aio, 0));
        nng_aio_free(socket->accept_aio);
    }
    if (socket->nng)
        nng_stream_listener_free(socket->nng);
    *socket = (struct listen_socket){.transport = socket->transport, .host = socket->host};
}

/** Opens a socket unless it is open, and sets its `error`. */
static void
open_socket(struct peer_listener *listener, struct listen_socket *socket)
{
    char address[PEER_ADDRESS_BYTES], url[PEER_ADDRESS_BYTES + 8];
    int port = 0;
    if (socket->nng)
        return;

    peer_format_address(address, socket->host, listener->port);
    snprintf(url, sizeof url, "tcp://%s", address);
    int error = nng_stream_listener_alloc(&socket->nng, url);
    if (!error)
        error = nng_stream_listener_listen(socket->nng);
    if (!error)
        error = nng_stream_listener_get_int(socket->nng, NNG_OPT_TCP_BOUND_PORT, &port);
    if (!error)
        error = nng_aio_alloc(&socket->accept_aio, on_accepted, socket);

    if (error)
        close_socket(socket);
    else if (listener->transport->self.port == 0)
        listener->transport->self.port = port;
    socket->error = error;
}

/**
 * The IPv6 wildcard usually serves IPv4 too, and then excludes the IPv4 wildcard. nng rejects both
 * while the machine has addresses of the other family only, so either may become possible later.
 */
static void
open_both_sockets(struct peer_listener *listener)
{
    struct listen_socket *v6 = &listener->sockets[0], *v4 = &listener->sockets[1];
    bool was_in_use = v6->error == NNG_EADDRINUSE;
    open_socket(listener, v6);

    /* IPv6 has just become possible, and may conflict with this listener's own IPv4 socket. Close
     * that and try again, but only once, since another program may have the port. */
    if (v6->error == NNG_EADDRINUSE && !was_in_use && v4->nng) {
        close_socket(v4);
        open_socket(listener, v6);
    }

    /* If IPv6 is open and IPv4 was found in use, the IPv6 socket is taken to serve both. */
    if (!v6->nng || v4->error != NNG_EADDRINUSE)
        open_socket(listener, v4);
}

/* Returns 0 if other brokers can connect to at least one socket, or an error with a hint. */
static int
check_sockets(const struct peer_listener *listener)
{
    const struct listen_socket *first = &listener->sockets[0];
    const struct listen_socket *last = &listener->sockets[listener->count - 1];
    /* A socket stays open when the machine loses its address, and works again if that returns. */
    if (listener->count == 1 && !host_is_local(first->host))
        return err_set(BUS_ERR_SYSTEM,
            "its host does not have that address; connect the network, or use a name or an "
            "address of this host");

    if (first->nng || last->nng)
        return 0;

    if (first->error == NNG_EADDRINUSE || last->error == NNG_EADDRINUSE)
        return err_set(
            BUS_ERR_SYSTEM, "the port is in use; stop the other program, or choose another port");
    return err_set(BUS_ERR_SYSTEM, "%s; %s", nng_strerror(last->error),
        last->error == NNG_EPERM ? "choose another port" : "check the network of its host");
}

int
peer_listener_open(struct peer_listener *listener)
{
    struct transport *transport = listener->transport;
    char address[PEER_ADDRESS_BYTES];
    if (listener->count == 2)
        open_both_sockets(listener);
    else
        open_socket(listener, &listener->sockets[0]);

    peer_format_address(address, listener->host, listener->port);
    int rc = err_prefix(check_sockets(listener), "cannot listen on cluster.listener=%s", address);
    pthread_mutex_lock(&transport->lock);
    snprintf(transport->listen_error, sizeof transport->listen_error, "%s", rc ? err_text() : "");
    pthread_mutex_unlock(&transport->lock);
    return rc;
}

void
peer_listener_free(struct peer_listener *listener)
{
    for (size_t i = 0; listener && i < listener->count; i++)
        close_socket(&listener->sockets[i]);
    free(listener);
}

/* ---- accepting ------------------------------------------------------------------------------- */

/* Of all transports, which share nng's threads. Relaxed: the count publishes nothing. */
static atomic_int pending_markers;

static void
on_marker_reached(nng_aio *marker, void *context, int error)
{
    (void)context;
    atomic_fetch_sub_explicit(&pending_markers, 1, memory_order_relaxed);
    nng_aio_finish(marker, error);
}

/**
 * nng closes the socket of a freed stream later, on one background thread, and does not report
 * that. Accepting faster than that thread closes would use up busd's descriptors. A marker is an
 * operation that the same thread cancels, so pending markers show that the thread has fallen
 * behind.
 */
static void
post_marker(void)
{
    nng_aio *marker;
    if (nng_aio_alloc(&marker, NULL, NULL) != 0)
        return;

    atomic_fetch_add_explicit(&pending_markers, 1, memory_order_relaxed);
    MUST(nng_aio_begin(marker));
    nng_aio_defer(marker, on_marker_reached, NULL);
    nng_aio_reap(marker);
}

/** Returns the stream that a socket has accepted, or NULL. */
static nng_stream *
take_stream(struct peer_listener *listener, struct listen_socket *socket, int64_t now_ms)
{
    pthread_mutex_lock(&socket->transport->lock);
    bool has_accepted = socket->has_accepted;
    socket->has_accepted = false;
    pthread_mutex_unlock(&socket->transport->lock);
    if (!has_accepted)
        return NULL;

    int error = nng_aio_result(socket->accept_aio);
    if (!error && ++listener->accept_count % ACCEPTS_PER_MARKER == 0)
        post_marker();
    if (error)
        trace(TRACE_WARNING, "cannot accept on cluster.listener: %s", nng_strerror(error));

    socket->accept_due_ms = error ? now_ms + ACCEPT_RETRY_MS : now_ms;
    return error ? NULL : nng_aio_get_output(socket->accept_aio, 0);
}

static void
accept_next(struct listen_socket *socket, int64_t now_ms)
{
    if (socket->accept_due_ms > now_ms)
        return;

    /* Pause while nng is behind with closing sockets; see post_marker(). */
    if (atomic_load_explicit(&pending_markers, memory_order_relaxed) >= PENDING_MARKERS_MAX) {
        socket->accept_due_ms = now_ms + 1;
    } else {
        socket->accept_due_ms = INT64_MAX;
        nng_stream_listener_accept(socket->nng, socket->accept_aio);
    }
}

/** Calls peer_listener_open(), and logs a change of its result. */
static void
check_listener(struct peer_listener *listener)
{
    bool was_listening = transport_check_listener(listener->transport) == 0;
    bool is_listening = peer_listener_open(listener) == 0;
    if (was_listening && !is_listening)
        trace(TRACE_WARNING, "%s", err_text());
    else if (is_listening && !was_listening)
        trace(TRACE_NOTICE, "now listening on cluster.listener");
}

int64_t
peer_listener_run(struct peer_listener *listener, int64_t now_ms, int64_t check_ms,
    void (*add)(struct transport *transport, nng_stream *stream))
{
    if (now_ms - listener->checked_ms >= check_ms) {
        listener->checked_ms = now_ms;
        check_listener(listener);
    }

    int64_t next_ms = listener->checked_ms + check_ms;
    for (size_t i = 0; i < listener->count; i++) {
        struct listen_socket *socket = &listener->sockets[i];
        if (!socket->nng)
            continue;

        nng_stream *stream = take_stream(listener, socket, now_ms);
        if (stream)
            add(listener->transport, stream);
        accept_next(socket, now_ms);
        next_ms = min_i64(next_ms, socket->accept_due_ms);
    }
    return next_ms;
}
