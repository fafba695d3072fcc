/* SPDX-License-Identifier: Apache-2.0
 * The peer thread: it accepts and dials connections, keeps them alive, and frees them. No message
 * except Hello passes through it.
 */
#include "config.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "protocol/messages.h"
#include "runtime/worker.h"
#include "transport/internal.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    REDIAL_MS_MIN = 20, /* doubles with each failure */
    REDIAL_MS_MAX = 250,
    FAILURES_BEFORE_LOGGING = 4, /* restarts and joins cause a few */
    HANDSHAKE_TIMEOUT_MS = 2000, /* or the limit of silence, if that is longer */
    JOINING_TIMEOUT_MS = 30000,  /* the lifetime of a connection on PEER_JOINING */
    ACCEPT_RETRY_MS = 100,
    ACCEPTS_PER_MARKER = 64, /* see post_marker() */
    PENDING_MARKERS_MAX = 2,
    REFUSAL_LOG_INTERVAL_MS = 5000,
    UNKNOWN_CONNECTIONS_MAX = 128, /* inbound, without a valid preface */
    CONNECTIONS_PER_KEY_MAX = 8,   /* with one, but not known to be of a member */
    QUEUED_EVENTS_MAX = 1024,      /* beyond this, TRANSPORT_REFUSED is not queued */
    KEEP_ALIVES_PER_SILENCE = 4,
    PADDING_BYTES = 1600, /* more than a packet on Ethernet; see send_keep_alive() */
    RUNS_PER_SILENCE = 8,
};

static void
format_address(char address[PEER_ADDRESS_BYTES], const char *host, int32_t port)
{
    snprintf(address, PEER_ADDRESS_BYTES, strchr(host, ':') ? "[%s]:%d" : "%s:%d", host, port);
}

static void
close_connection(struct peer_connection *connection, const char *reason)
{
    pthread_mutex_lock(&connection->lock);
    peer_connection_close(connection, "%s", reason);
    pthread_mutex_unlock(&connection->lock);
}

/* ---- accepting ------------------------------------------------------------------------------- */

static void
on_accepted(void *context)
{
    struct transport *transport = context;
    pthread_mutex_lock(&transport->lock);
    transport->has_accepted = true;
    pthread_mutex_unlock(&transport->lock);
    transport_wake_thread(transport);
}

/** Formats the numeric address to listen on. Returns 0 or SYSTEM. */
static int
resolve_listener(const struct transport_peer *self, char address[PEER_ADDRESS_BYTES])
{
    struct addrinfo *found;
    char numeric[PEER_HOST_BYTES_MAX + 1];
    int error = getaddrinfo(self->host, NULL,
        &(struct addrinfo){.ai_flags = AI_ADDRCONFIG, .ai_socktype = SOCK_STREAM}, &found);
    if (!error) {
        error = getnameinfo(
            found->ai_addr, found->ai_addrlen, numeric, sizeof numeric, NULL, 0, NI_NUMERICHOST);
        freeaddrinfo(found);
    }
    if (error)
        return err_set(
            BUS_ERR_SYSTEM, "%s; use a name or an address of this host", gai_strerror(error));
    /* Debian's /etc/hosts maps the host's own name to this address, which others cannot reach. */
    bool is_placeholder = strcmp(numeric, "127.0.1.1") == 0 && strcmp(numeric, self->host) != 0;
    format_address(address, is_placeholder ? "0.0.0.0" : numeric, self->port);
    return 0;
}

int
peer_thread_listen(struct transport *transport)
{
    char address[PEER_ADDRESS_BYTES], url[PEER_ADDRESS_BYTES + 8];
    int rc = resolve_listener(&transport->self, address);
    if (rc == 0) {
        int port = 0;
        snprintf(url, sizeof url, "tcp://%s", address);
        int error = nng_stream_listener_alloc(&transport->listener, url);
        if (!error)
            error = nng_stream_listener_listen(transport->listener);
        if (!error)
            error = nng_stream_listener_get_int(transport->listener, NNG_OPT_TCP_BOUND_PORT, &port);
        if (!error)
            error = nng_aio_alloc(&transport->accept_aio, on_accepted, transport);
        if (error)
            rc = err_set(BUS_ERR_SYSTEM, "%s; %s", nng_strerror(error),
                error == NNG_EADDRINVAL ? "use a name or an address of this host"
                                        : "choose another port");
        else
            transport->self.port = port;
    }
    transport->accept_due_ms = 0;
    format_address(address, transport->self.host, transport->self.port);
    return err_prefix(rc, "cannot listen on cluster.listener=%s", address);
}

/**
 * Limits the inbound connections that have the key of `newest` and are not known to be of a member.
 * Those without a valid preface have a key of zeros, so they replace only each other. The oldest is
 * closed rather than the new one, so that idle clients cannot keep members out.
 */
static void
limit_untrusted(const struct peer_connection *newest, size_t max, const char *kind)
{
    struct peer_connection *oldest = NULL;
    size_t count = 0;
    for (struct peer_connection *at = newest->transport->connections; at; at = at->hh.next) {
        if (at->outbound || at->node >= 0 || memcmp(at->key, newest->key, PEER_KEY_BYTES) != 0)
            continue;
        pthread_mutex_lock(&at->lock);
        if (at->state != CONNECTION_CLOSED && count++ == 0)
            oldest = at;
        pthread_mutex_unlock(&at->lock);
    }
    if (count <= max)
        return;
    pthread_mutex_lock(&oldest->lock);
    peer_connection_close(oldest, "it was the oldest of more than %zu connections %s", max, kind);
    pthread_mutex_unlock(&oldest->lock);
}

/** Examines a connection in CONNECTION_PREFACED. The caller holds no lock. */
static void
receive_preface(struct peer_connection *connection)
{
    pthread_mutex_lock(&connection->lock);
    bool is_valid = connection->state == CONNECTION_PREFACED && peer_tls_check_preface(connection);
    if (is_valid)
        peer_connection_start(connection);
    pthread_mutex_unlock(&connection->lock);
    if (is_valid)
        limit_untrusted(connection, CONNECTIONS_PER_KEY_MAX, "that claim the same key");
}

static void
add_inbound(struct transport *transport, nng_stream *stream)
{
    struct peer_connection *connection = peer_connection_new(transport, false);
    if (!connection) {
        nng_stream_free(stream);
        return;
    }
    nng_sockaddr from;
    char host[INET6_ADDRSTRLEN];
    if (nng_stream_get_addr(stream, NNG_OPT_REMADDR, &from) != 0)
        snprintf(connection->address, sizeof connection->address, "an unknown address");
    else if (from.s_family == NNG_AF_INET)
        format_address(connection->address,
            inet_ntop(AF_INET, &from.s_in.sa_addr, host, sizeof host), ntohs(from.s_in.sa_port));
    else
        format_address(connection->address,
            inet_ntop(AF_INET6, from.s_in6.sa_addr, host, sizeof host), ntohs(from.s_in6.sa_port));
    pthread_mutex_lock(&connection->lock);
    connection->stream = stream;
    peer_connection_read_preface(connection);
    pthread_mutex_unlock(&connection->lock);
    limit_untrusted(connection, UNKNOWN_CONNECTIONS_MAX, "that have not named a known key");
}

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

static void
accept_next(struct transport *transport, bool has_accepted, int64_t now_ms)
{
    if (has_accepted) {
        int error = nng_aio_result(transport->accept_aio);
        if (!error)
            add_inbound(transport, nng_aio_get_output(transport->accept_aio, 0));
        if (!error && ++transport->accept_count % ACCEPTS_PER_MARKER == 0)
            post_marker();
        if (error && now_ms >= transport->quiet_until_ms) {
            transport->quiet_until_ms = now_ms + REFUSAL_LOG_INTERVAL_MS;
            trace(TRACE_WARNING, "cannot accept on cluster.listener: %s", nng_strerror(error));
        }
        transport->accept_due_ms = error ? now_ms + ACCEPT_RETRY_MS : now_ms;
    }
    if (transport->accept_due_ms > now_ms)
        return;
    if (atomic_load_explicit(&pending_markers, memory_order_relaxed) >= PENDING_MARKERS_MAX) {
        transport->accept_due_ms = now_ms + 1;
    } else {
        transport->accept_due_ms = INT64_MAX;
        nng_stream_listener_accept(transport->listener, transport->accept_aio);
    }
}

/* ---- dialing --------------------------------------------------------------------------------- */

static struct remote_broker *
find_broker(struct transport *transport, int32_t node)
{
    struct remote_broker *broker;
    LL_SEARCH_SCALAR(transport->brokers, broker, listed.node, node);
    return broker;
}

static void
remove_broker(struct transport *transport, struct remote_broker *broker)
{
    for (struct peer_connection *at = transport->connections; at; at = at->hh.next)
        if (at->node == broker->listed.node)
            close_connection(at, "its key is no longer that of a member");
    LL_DELETE(transport->brokers, broker);
    free(broker);
}

static bool
is_listed(const struct member_list *list, const struct member *member)
{
    for (size_t i = 0; i < list->count; i++)
        if (list->members[i].node == member->node)
            return memcmp(list->members[i].key, member->key, PEER_KEY_BYTES) == 0;
    return false;
}

/** Makes transport->brokers follow the list of members. Without memory, the next run tries again.
 */
static void
update_brokers(struct transport *transport)
{
    struct member_list list;
    pthread_mutex_lock(&transport->lock);
    bool changed = transport->members_changed;
    if (changed)
        list = transport->members;
    transport->members_changed = false;
    pthread_mutex_unlock(&transport->lock);
    if (!changed)
        return;

    struct remote_broker *broker, *next;
    LL_FOREACH_SAFE(transport->brokers, broker, next)
    if (!is_listed(&list, &broker->listed))
        remove_broker(transport, broker);
    for (const struct member *member = list.members; member < list.members + list.count; member++) {
        if (member->node == transport->self.node)
            continue;
        broker = find_broker(transport, member->node);
        if (!broker && (broker = calloc(1, sizeof *broker)))
            LL_PREPEND(transport->brokers, broker);
        if (!broker) {
            pthread_mutex_lock(&transport->lock);
            transport->members_changed = true;
            pthread_mutex_unlock(&transport->lock);
            return;
        }
        if (broker->listed.port != member->port || strcmp(broker->listed.host, member->host) != 0)
            format_address(broker->address, member->host, member->port);
        broker->listed = *member;
    }
}

void
peer_thread_heard_from(struct transport *transport, int32_t node, const char *host, int32_t port)
{
    update_brokers(transport);
    struct remote_broker *broker = find_broker(transport, node);
    if (!broker)
        return;
    format_address(broker->address, host, port);
    /* Not after an immediate failure: two brokers must not make each other dial without pause. */
    for (int channel = 0; channel < PEER_CHANNELS; channel++)
        if (broker->channels[channel].failures > 0)
            broker->channels[channel].due_ms =
                min_i64(broker->channels[channel].due_ms, transport->last_run_ms + REDIAL_MS_MIN);
}

static void
dial(struct transport *transport, struct remote_broker *broker, enum peer_channel channel)
{
    struct peer_connection *connection = peer_connection_new(transport, true);
    if (!connection) {
        broker->channels[channel].due_ms = transport->last_run_ms + REDIAL_MS_MAX;
        return;
    }
    broker->channels[channel].connection = connection->id;
    pthread_mutex_lock(&connection->lock);
    connection->node = broker->listed.node;
    connection->channel = channel;
    memcpy(connection->key, broker->listed.key, PEER_KEY_BYTES);
    memcpy(connection->address, broker->address, sizeof connection->address);
    hello_send(connection, NULL);
    peer_connection_dial(connection);
    pthread_mutex_unlock(&connection->lock);
}

/** Dials where that is due. Returns the time of the next attempt, or INT64_MAX. */
static int64_t
dial_brokers(struct transport *transport, int64_t now_ms)
{
    int64_t next_ms = INT64_MAX;
    bool is_joining = transport->self.node < 0;
    for (struct remote_broker *broker = transport->brokers; broker; broker = broker->next) {
        for (enum peer_channel channel = 0; channel < PEER_CHANNELS; channel++) {
            struct redial *redial = &broker->channels[channel];
            if (redial->connection || is_joining != (channel == PEER_JOINING))
                continue;
            if (redial->due_ms <= now_ms)
                dial(transport, broker, channel);
            if (!redial->connection)
                next_ms = min_i64(next_ms, redial->due_ms);
        }
    }
    return next_ms;
}

/* ---- open and closed connections ------------------------------------------------------------- */

static void
post_refused(struct peer_connection *connection)
{
    struct transport *transport = connection->transport;
    pthread_mutex_lock(&transport->lock);
    bool is_full = transport->queues[connection->channel].count >= QUEUED_EVENTS_MAX;
    pthread_mutex_unlock(&transport->lock);
    if (is_full)
        return;
    struct peer_frame *event = connection->closed_event;
    connection->closed_event = NULL;
    event->type = TRANSPORT_REFUSED;
    memcpy(event->body, connection->reason, sizeof connection->reason);
    transport_post(connection, event);
}

static void
schedule_redial(struct peer_connection *connection, int64_t now_ms)
{
    struct remote_broker *broker = find_broker(connection->transport, connection->node);
    struct redial *redial = broker ? &broker->channels[connection->channel] : NULL;
    if (!redial || redial->connection != connection->id)
        return;
    int failures = connection->was_established ? 0 : redial->failures + 1;
    failures = (int)min_i64(failures, FAILURES_BEFORE_LOGGING);
    *redial = (struct redial){
        .due_ms = now_ms + min_i64(REDIAL_MS_MIN << failures, REDIAL_MS_MAX), .failures = failures};
    if (connection->channel != PEER_CONTROL)
        return;
    uint64_t failure = hash_bytes(connection->reason, strlen(connection->reason));
    if (connection->was_established) {
        broker->logged_failure = 0;
    } else if (failures == FAILURES_BEFORE_LOGGING && broker->logged_failure != failure) {
        broker->logged_failure = failure;
        trace(TRACE_WARNING, "cannot connect to broker %d at %s: %s", connection->node,
            connection->address, connection->reason);
    }
}

/** Reports the end of a connection. The caller holds its lock. */
static void
report_closed(struct peer_connection *connection, int64_t now_ms)
{
    struct transport *transport = connection->transport;
    if (connection->was_established) {
        bool is_notable = connection->outbound && connection->channel == PEER_CONTROL;
        trace(is_notable ? TRACE_INFO : TRACE_DEBUG, "lost a connection to broker %d at %s: %s",
            connection->node, connection->address, connection->reason);
    } else if (connection->outbound) {
        if (connection->channel == PEER_JOINING ||
            (connection->channel == PEER_CONTROL && connection->was_refused))
            post_refused(connection);
    } else if (now_ms >= transport->quiet_until_ms) {
        transport->quiet_until_ms = now_ms + REFUSAL_LOG_INTERVAL_MS;
        trace(TRACE_NOTICE, "refused a connection to cluster.listener from %s: %s",
            connection->address, connection->reason);
    }
    if (connection->outbound)
        schedule_redial(connection, now_ms);
}

/**
 * A path that drops large packets passes heartbeats, but no records. With the padding, replication
 * connections on such a path fall silent even while they are idle, and so show which host it is.
 */
static void
send_keep_alive(struct peer_connection *connection)
{
    static const uint8_t zeros[PADDING_BYTES];
    struct peer_keep_alive message = {0};
    if (connection->channel == PEER_REPLICATION)
        message.padding = (struct bytes){zeros, sizeof zeros};
    peer_connection_send(connection, PEER_KEEP_ALIVE, &message);
}

/** Applies the timeouts and sends keep-alives. The caller holds the connection's lock. */
static void
check_alive(
    struct peer_connection *connection, int64_t now_ms, int64_t elapsed_ms, int64_t silence_ms)
{
    connection->age_ms += elapsed_ms;
    connection->silent_ms += elapsed_ms;
    if (connection->was_heard || connection->is_paused)
        connection->silent_ms = 0;
    connection->was_heard = false;

    if (!connection->was_established) {
        if (connection->age_ms > HANDSHAKE_TIMEOUT_MS && connection->age_ms > silence_ms)
            peer_connection_close(connection, "%s",
                connection->outbound ? "it does not answer; check the network and the firewall"
                                     : "it did not complete the TLS handshake in time");
    } else if (connection->channel == PEER_JOINING) {
        if (connection->age_ms > JOINING_TIMEOUT_MS)
            peer_connection_close(connection, "no answer within %d s", JOINING_TIMEOUT_MS / 1000);
    } else if (connection->silent_ms > silence_ms) {
        peer_connection_close(connection, "it was silent for %d ms", (int)connection->silent_ms);
    } else if (!connection->outgoing &&
               now_ms - connection->last_sent_ms >= silence_ms / KEEP_ALIVES_PER_SILENCE) {
        send_keep_alive(connection);
    }
}

void
peer_thread_run(void *context)
{
    struct transport *transport = context;
    pthread_mutex_lock(&transport->lock);
    struct worker *thread = transport->thread;
    int64_t silence_ms = transport->silence_ms;
    bool has_accepted = transport->has_accepted;
    transport->has_accepted = false;
    pthread_mutex_unlock(&transport->lock);

    int64_t now_ms = clock_mono_ms();
    int64_t interval_ms = silence_ms / RUNS_PER_SILENCE;
    /* If this process stood still, the peers are not to blame for the silence. */
    int64_t elapsed_ms = min_i64(now_ms - transport->last_run_ms, 2 * interval_ms);
    transport->last_run_ms = now_ms;

    update_brokers(transport);
    accept_next(transport, has_accepted, now_ms);
    struct peer_connection *connection, *next;
    HASH_ITER(hh, transport->connections, connection, next)
    {
        pthread_mutex_lock(&connection->lock);
        check_alive(connection, now_ms, elapsed_ms, silence_ms);
        enum peer_connection_state state = connection->state;
        if (state == CONNECTION_CLOSED)
            report_closed(connection, now_ms);
        pthread_mutex_unlock(&connection->lock);
        if (state == CONNECTION_PREFACED)
            receive_preface(connection);
        else if (state == CONNECTION_GREETED)
            hello_receive(connection);
        else if (state == CONNECTION_CLOSED)
            peer_connection_free(connection);
    }
    int64_t next_ms = min_i64(dial_brokers(transport, now_ms), transport->accept_due_ms);
    worker_wake_in(thread, min_i64(next_ms - now_ms, interval_ms));
}

void
peer_thread_fini(struct transport *transport)
{
    if (transport->accept_aio) {
        nng_aio_stop(transport->accept_aio);
        if (transport->has_accepted && nng_aio_result(transport->accept_aio) == 0)
            nng_stream_free(nng_aio_get_output(transport->accept_aio, 0));
        nng_aio_free(transport->accept_aio);
    }
    if (transport->listener)
        nng_stream_listener_free(transport->listener);
    while (transport->brokers)
        remove_broker(transport, transport->brokers);
    while (transport->connections) {
        close_connection(transport->connections, "busd is stopping");
        peer_connection_free(transport->connections);
    }
}
