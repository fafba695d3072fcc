/* SPDX-License-Identifier: Apache-2.0
 * The HTTP listener, the run queue, and the limits that all HTTP clients share.
 * See docs/design/http.md.
 */
#include "http/internal.h"

#include "api/request/request.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "config/settings.h"
#include "controller/controller.h"
#include "runtime/loop.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    CONNECTIONS_MAX = 64,                         /* that were admitted, and as many others */
    RESPONSE_BYTES_MAX = 2 * HTTP_BODY_BYTES_MAX, /* in all connections */
    ACCEPT_RETRY_MS = 100,                        /* when busd is out of descriptors or memory */
};

/* A fifth of the event loop's time, in microseconds. */
static const struct token_rate time_rate = {
    .tokens = 200000, .window_ms = 1000, .wait_ms_max = 100};

static void
trace_line(const char *subject, const char *message)
{
    trace_failure("", "HTTP client %s: %s", subject, message);
}

void
http_log(const struct http_connection *c, const char *message)
{
    trace_line(c->client.name, message);
}

/* ---- limits ---------------------------------------------------------------------------------- */

static size_t
count_admitted(const struct http_connection *c)
{
    return c->was_admitted;
}

static size_t
count_others(const struct http_connection *c)
{
    return !c->was_admitted;
}

static size_t
count_bytes(const struct http_connection *c)
{
    return c->request.body.capacity + c->request.state_bytes;
}

/**
 * Returns true if two connections count as one client. A local user can connect from any loopback
 * address, so its uid takes precedence.
 */
static bool
is_same_client(const struct http_client *a, const struct http_client *b)
{
    return a->uid == b->uid && (a->uid != (uid_t)-1 || a->network == b->network);
}

/**
 * Closes connections until their `usage` adds up to at most `max`. Each time it takes the least
 * recently active one of the client that uses the most. Refusing new connections instead would let
 * one client lock out the health checks.
 */
static void
enforce_limit(struct http_server *server, size_t (*usage)(const struct http_connection *c),
    size_t max, const char *why)
{
    for (;;) {
        struct http_connection *victim = NULL;
        size_t total = 0, most = 0;
        for (const struct http_connection *c = server->connections; c; c = c->next)
            total += usage(c);
        if (total <= max)
            return;

        /* The list is ordered by last activity. The sum from a connection onwards is therefore the
         * client's total at its least recently active one, and smaller at the others. */
        for (struct http_connection *c = server->connections; c; c = c->next) {
            size_t used = 0;
            for (const struct http_connection *other = c; other; other = other->next)
                used += is_same_client(&c->client, &other->client) ? usage(other) : 0;
            if (used > most && usage(c) > 0) {
                most = used;
                victim = c;
            }
        }

        MUST(victim);
        http_log(victim, why);
        http_connection_free(victim);
    }
}

/* ---- the run queue --------------------------------------------------------------------------- */

void
http_schedule(struct http_connection *c)
{
    if (!c->is_queued)
        DL_APPEND2(c->server->run_queue, c, run_prev, run_next);
    c->is_queued = true;
    task_wake(&c->server->task);
}

static void
on_acceptable(void *context, unsigned what)
{
    struct http_server *server = context;
    (void)what;
    loop_fd_set_events(server->watch, 0);
    server->may_accept = true;
    task_wake(&server->task);
}

static void
accept_client(struct http_server *server)
{
    int fd = accept4(server->fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0 && errno != EAGAIN && errno != EINTR && errno != ECONNABORTED) {
        trace_line("not accepted", strerror(errno));
        server->paused_until_ms = clock_mono_ms() + ACCEPT_RETRY_MS;
    }

    server->may_accept = false;
    loop_fd_set_events(server->watch, LOOP_READABLE);
    if (fd >= 0 && http_connection_open(server, fd) < 0)
        trace_line("not accepted", err_text());

    enforce_limit(server, count_others, CONNECTIONS_MAX,
        "closed, because it has too many connections without a login");
    if (server->tls && tls_is_overloaded(server->tls))
        server->accept_after_ms = clock_mono_ms() + TLS_ACCEPT_PAUSE_MS;
}

static void
run_step(struct http_server *server)
{
    struct http_connection *c = server->run_queue;
    DL_DELETE2(server->run_queue, c, run_prev, run_next);
    c->is_queued = false;
    DL_DELETE(server->connections, c);
    DL_APPEND(server->connections, c);

    if (!http_connection_step(c))
        http_connection_free(c);

    enforce_limit(
        server, count_admitted, CONNECTIONS_MAX, "closed, because it has too many connections");
    enforce_limit(server, count_bytes, RESPONSE_BYTES_MAX,
        "closed, because its unread responses take too much memory");
}

/** Runs at most once in each iteration of the event loop, so all other sockets go in between. */
static void
run_server(void *context)
{
    struct http_server *server = context;
    int64_t start_ns = clock_mono_ns();
    if (start_ns / NS_PER_MS < server->paused_until_ms) {
        task_set_deadline(&server->task, server->paused_until_ms);
        return;
    }

    if (server->may_accept && start_ns / NS_PER_MS >= server->accept_after_ms)
        accept_client(server);
    if (server->may_accept)
        task_set_deadline(&server->task, server->accept_after_ms);

    if (server->run_queue)
        run_step(server);

    /* Charge the time to the server's budget, and pause while that is overdrawn. */
    int64_t end_ns = clock_mono_ns(), now_ms = end_ns / NS_PER_MS;
    int64_t wait_ms =
        token_bucket_take(&server->time_used, &time_rate, (end_ns - start_ns) / 1000, now_ms);
    if (server->paused_until_ms < now_ms + wait_ms)
        server->paused_until_ms = now_ms + wait_ms;

    if (server->run_queue)
        task_wake(&server->task);
}

/* ---- opening and closing --------------------------------------------------------------------- */

/** Determines the address, and loads the certificate. */
static int
configure(struct http_server *server, const char *text, struct address *address)
{
    int rc = endpoint_parse_http(text, &server->endpoint);
    if (rc == 0)
        rc = address_resolve(&server->endpoint, address);
    if (rc < 0)
        return rc;

    server->is_loopback = address_is_loopback(address);
    if (server->endpoint.tls)
        return err_prefix(tls_open(server->settings, &server->tls), "http.listener=%s", text);
    return 0;
}

int
http_server_check_config(const struct settings *settings)
{
    const char *text = settings_text(settings, BROKER_HTTP_LISTENER);
    if (text[0] == '\0')
        return 0;

    struct endpoint endpoint;
    struct address address;
    int rc = endpoint_parse_http(text, &endpoint);
    if (rc == 0)
        rc = address_resolve(&endpoint, &address);
    if (rc < 0)
        return rc;

    if (endpoint.tls)
        return err_prefix(tls_check_config(settings), "http.listener=%s", text);
    if (address_is_loopback(&address) ||
        settings_int(settings, BROKER_HTTP_ANONYMOUS_ACCESS) != HTTP_ANONYMOUS_NONE)
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "http.listener=%s is reachable from the network, where a login needs TLS: use https:// or "
        "a loopback address, or set http.anonymous.access to serve all clients without a login",
        text);
}

static int
start_accepting(struct http_server *server, struct address *address)
{
    char text[ADDRESS_TEXT_BYTES];
    int rc = address_local(server->fd, address);
    if (rc == 0)
        rc = task_init(
            &server->task, server->options.api->deps.tasks, TASK_REQUEST, run_server, server);
    if (rc == 0)
        rc = loop_fd_new(server->options.loop, server->fd, on_acceptable, server, &server->watch);
    if (rc < 0)
        return rc;

    loop_fd_set_events(server->watch, LOOP_READABLE);
    address_text(address, text);
    trace(TRACE_INFO, "listening for HTTP on %s://%s", server->tls ? "https" : "http", text);
    return 0;
}

int
http_server_open(const struct http_server_options *options, struct http_server **server)
{
    const struct settings *settings = &options->api->deps.controller->image.settings;
    const char *text = settings_text(settings, BROKER_HTTP_LISTENER);
    struct address address;
    *server = NULL;
    if (text[0] == '\0')
        return 0;

    struct http_server *s = malloc(sizeof *s);
    if (!s)
        return err_no_memory();
    *s = (struct http_server){.options = *options, .settings = settings, .fd = -1};
    int rc = configure(s, text, &address);

    /* As for Kafka listeners, a user that takes the port must not keep busd from starting. */
    if (rc == 0 && (s->fd = address_listen(&address, address_is_all(&s->endpoint))) < 0) {
        s->listen_errno = errno;
        trace(TRACE_WARNING,
            "cannot listen for HTTP on %s: %s; set http.listener to a free port of this machine",
            text, strerror(errno));
    }

    if (s->fd >= 0)
        rc = start_accepting(s, &address);
    if (rc < 0)
        http_server_close(&s);
    else if (s->fd >= 0 && http_server_check(s) < 0)
        trace(TRACE_WARNING, "%s", err_text());

    *server = s;
    return rc;
}

int
http_server_check(const struct http_server *server)
{
    if (!server)
        return 0;
    return err_prefix(address_check_listener(&server->endpoint, server->listen_errno),
        "cannot accept HTTP clients on %s", settings_text(server->settings, BROKER_HTTP_LISTENER));
}

void
http_server_close(struct http_server **server)
{
    struct http_server *s = *server;
    if (!s)
        return;

    while (s->connections)
        http_connection_free(s->connections);
    loop_fd_free(&s->watch);
    task_fini(&s->task);
    if (s->fd >= 0)
        close(s->fd);
    tls_close(&s->tls);
    free(s);
    *server = NULL;
}

void
http_server_reload(struct http_server *server)
{
    if (server && server->tls && tls_reload(server->tls, server->settings) < 0)
        trace(TRACE_ERROR,
            "cannot reload the TLS certificates for HTTP, keeping the current ones: %s",
            err_text());
}
