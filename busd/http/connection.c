/* SPDX-License-Identifier: Apache-2.0
 * An HTTP connection: receives a request, logs the client in, runs the handler and sends the
 * response, one request at a time.
 *
 *     RECEIVING  -> LOGGING_IN  the head of a request is complete
 *     LOGGING_IN -> HANDLING    the client is admitted, or the route is public
 *     HANDLING   -> SENDING     the handler has returned a status
 *     SENDING    -> RECEIVING   the response is sent, and the connection is kept alive
 *     SENDING    -> DRAINING    otherwise; the connection closes when the client closes its end
 *
 * An invalid request or a rejected login goes straight to SENDING, with an error response. There is
 * always a deadline; see time_out(). See docs/design/http.md.
 */
#include "http/internal.h"

#include "api/request/request.h"
#include "api/security/password_check.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "runtime/loop.h"
#include "security/crypto.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    IDLE_TIMEOUT_MS = 70000, /* until a request is complete; above the usual scrape intervals */
    TIMEOUT_MS = 30000,      /* for a handler, and for any progress in sending */
    DRAIN_TIMEOUT_MS = 2000,
    SEND_BYTES_MAX = 256 << 10, /* per step, and in the kernel's buffer */
};

static void
enter_phase(struct http_connection *c, enum http_phase phase, int64_t timeout_ms)
{
    c->phase = phase;
    c->deadline_ms = clock_mono_ms() + timeout_ms;
    task_set_deadline(&c->timer, c->deadline_ms);
}

static void
on_task(void *context)
{
    http_schedule(context);
}

static void
on_ready(void *context, unsigned what)
{
    struct http_connection *c = context;
    (void)what;
    loop_fd_set_events(c->watch, 0);
    http_schedule(c);
}

/* ---- responses ------------------------------------------------------------------------------- */

static const char *
reason_phrase(enum http_status status)
{
    switch (status) {
    case HTTP_OK:
        return "OK";
    case HTTP_BAD_REQUEST:
        return "Bad Request";
    case HTTP_UNAUTHORIZED:
        return "Unauthorized";
    case HTTP_FORBIDDEN:
        return "Forbidden";
    case HTTP_NOT_FOUND:
        return "Not Found";
    case HTTP_METHOD_NOT_ALLOWED:
        return "Method Not Allowed";
    case HTTP_REQUEST_TIMEOUT:
        return "Request Timeout";
    case HTTP_CONTENT_TOO_LARGE:
        return "Content Too Large";
    case HTTP_URI_TOO_LONG:
        return "URI Too Long";
    case HTTP_MISDIRECTED:
        return "Misdirected Request";
    case HTTP_TOO_MANY_REQUESTS:
        return "Too Many Requests";
    case HTTP_HEADERS_TOO_LARGE:
        return "Request Header Fields Too Large";
    case HTTP_INTERNAL_ERROR:
        return "Internal Server Error";
    case HTTP_UNAVAILABLE:
        return "Service Unavailable";
    case HTTP_VERSION_NOT_SUPPORTED:
        return "HTTP Version Not Supported";
    }
    return "";
}

/** Releases what the login and the handler hold. May be called again. */
static void
end_handler(struct http_connection *c)
{
    struct http_request *r = &c->request;
    if (r->end)
        r->end(r);
    r->end = NULL;
    r->state_bytes = 0;
    password_check_end(&c->check);
}

/** Completes the response, whose body is in the request. */
static void
respond(struct http_connection *c, int status)
{
    /* No response may be cached, be shown in a frame, or be loaded by another site. */
    static const char fixed_headers[] =
        "Cache-Control: no-store\r\n"
        "Content-Security-Policy: default-src 'self'; object-src 'none'; base-uri 'none'; "
        "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'\r\n"
        "Cross-Origin-Resource-Policy: same-origin\r\n"
        "X-Content-Type-Options: nosniff\r\n";
    struct http_request *r = &c->request;
    struct buf *head = &c->response_head;

    end_handler(c);
    if (buf_failed(&r->body))
        status = http_fail(r, HTTP_INTERNAL_ERROR,
            "the response is larger than %d MiB, or busd is out of memory",
            HTTP_BODY_BYTES_MAX >> 20);

    buf_printf(head, "HTTP/1.1 %d %s\r\nContent-Type: %s\r\nContent-Length: %zu\r\n%s", status,
        reason_phrase((enum http_status)status), r->content_type, r->body.length, fixed_headers);

    /* After a challenge, a browser holds the console's request for its login dialog, which the
     * console's timeout then closes. Without one, the page learns that its password is no longer
     * valid. Every other client needs the challenge in order to send a password, or another one. */
    if (status == HTTP_UNAUTHORIZED && !c->head.is_from_console)
        buf_printf(head, "WWW-Authenticate: Basic realm=\"shmbus\", charset=\"UTF-8\"\r\n");
    if (status == HTTP_METHOD_NOT_ALLOWED)
        buf_printf(head, "Allow: GET, HEAD\r\n");
    buf_printf(head, "%s\r\n", c->head.keeps_alive ? "" : "Connection: close\r\n");

    if (c->head.omits_body)
        buf_fini(&r->body);
    enter_phase(c, HTTP_SENDING, TIMEOUT_MS);
}

/** Responds with err_text(). */
static void
respond_error(struct http_connection *c, int status)
{
    respond(c, http_fail(&c->request, (enum http_status)status, "%s", err_text()));
}

/* ---- requests -------------------------------------------------------------------------------- */

static int
begin_request(struct http_connection *c)
{
    struct http_request *r = &c->request;
    *r = (struct http_request){.api = c->server->options.api,
        .context = c->server->options.context,
        .session = &c->session,
        .path = c->head.path,
        .parameter_count = c->head.parameter_count,
        .content_type = HTTP_TEXT,
        .body = {.limit = HTTP_BODY_BYTES_MAX}};
    memcpy(r->parameters, c->head.parameters, sizeof r->parameters);

    c->login_after_ms = 0;
    c->sent = 0;
    enter_phase(c, HTTP_LOGGING_IN, TIMEOUT_MS);
    return task_init(&r->task, r->api->deps.tasks, TASK_SYSTEM, on_task, c);
}

/** Frees the request, and moves the bytes that follow it to the start of the input. */
static void
end_request(struct http_connection *c)
{
    end_handler(c);
    task_fini(&c->request.task);
    buf_fini(&c->request.body);
    buf_fini(&c->response_head);

    c->received -= c->head.bytes;
    memmove(c->input, c->input + c->head.bytes, c->received);
    crypto_wipe(c->input + c->received, c->head.bytes); /* it may hold a password */
    c->head = (struct http_head){0};
}

static const struct http_route *
find_route(const struct http_route *route, const char *path)
{
    /* An exact match also compares the NUL. */
    for (; route->path; route++)
        if (strncmp(path, route->path, strlen(route->path) + !route->is_prefix) == 0)
            return route;
    return NULL;
}

static void
log_in(struct http_connection *c)
{
    struct http_request *r = &c->request;
    c->route = find_route(c->server->options.routes, r->path);
    if (!c->route) {
        respond(c, http_fail(r, HTTP_NOT_FOUND,
                       "there is no page %.100s: try /, /metrics, /healthz or /readyz", r->path));
        return;
    }

    int status = http_login(c);
    if (status == HTTP_PENDING)
        return;

    r->is_admitted = status == HTTP_OK;
    c->was_admitted |= r->is_admitted;
    if (r->is_admitted || c->route->is_public)
        c->phase = HTTP_HANDLING;
    else
        respond_error(c, status);
}

static void
run_handler(struct http_connection *c)
{
    c->request.step_end_ns = clock_mono_ns() + NS_PER_MS;
    int status = c->route->handle(&c->request);
    MUST(status >= 0);
    if (status != HTTP_PENDING)
        respond(c, status);
}

/* ---- input and output; these return false if the connection must be closed ------------------- */

/** Returns true, and polls for `events`, if errno says that the stream is only busy. */
static bool
wait_for(struct http_connection *c, unsigned events)
{
    if (errno != EAGAIN && errno != EINTR)
        return false;
    loop_fd_set_events(c->watch, events);
    return true;
}

static bool
receive_request(struct http_connection *c)
{
    /* The input may already hold a request that the client sent right after the previous one. */
    int status = http_head_parse(c->input, c->received, &c->head);
    if (status == HTTP_PENDING) {
        ssize_t n = c->stream.ops->receive(
            &c->stream, c->input + c->received, sizeof c->input - c->received);
        if (n == 0 || (n < 0 && !wait_for(c, stream_receive_events(&c->stream))))
            return false;

        /* No event will announce the input that TLS has read together with a key update. */
        if (n < 0 && c->stream.ops->pending(&c->stream))
            http_schedule(c);
        if (n < 0)
            return true;
        c->received += (size_t)n;
        status = http_head_parse(c->input, c->received, &c->head);
    }

    if (status == HTTP_PENDING) {
        http_schedule(c);
        return true;
    }

    /* After an invalid request, the start of the next one is unknown, so the connection ends with
     * the response. */
    if (begin_request(c) < 0)
        return false;
    if (status != HTTP_OK) {
        c->head.keeps_alive = false;
        respond_error(c, status);
    }
    return true;
}

static bool
send_response(struct http_connection *c)
{
    const struct buf *head = &c->response_head, *body = &c->request.body;
    size_t head_sent = c->sent < head->length ? c->sent : head->length;
    size_t body_sent = c->sent - head_sent, body_left = body->length - body_sent;
    if (buf_failed(head))
        return false;

    struct iovec parts[] = {{head->data + head_sent, head->length - head_sent},
        {body_left ? body->data + body_sent : NULL,
            body_left < SEND_BYTES_MAX ? body_left : SEND_BYTES_MAX}};
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = 2};
    ssize_t n = c->stream.ops->send(&c->stream, &message, false);
    if (n <= 0)
        return n < 0 && wait_for(c, LOOP_WRITABLE);

    c->sent += (size_t)n;
    if (c->sent < head->length + body->length) {
        /* Any progress extends the deadline. */
        enter_phase(c, HTTP_SENDING, TIMEOUT_MS);
    } else if (c->head.keeps_alive) {
        end_request(c);
        enter_phase(c, HTTP_RECEIVING, IDLE_TIMEOUT_MS);
    } else {
        end_request(c);
        tls_finish(&c->stream);
        shutdown(c->stream.fd, SHUT_WR);
        enter_phase(c, HTTP_DRAINING, DRAIN_TIMEOUT_MS);
    }

    http_schedule(c);
    return true;
}

static bool
drain(struct http_connection *c)
{
    ssize_t n = stream_plain.receive(&c->stream, c->input, sizeof c->input);
    if (n <= 0)
        return n < 0 && wait_for(c, LOOP_READABLE);
    http_schedule(c);
    return true;
}

/**
 * Handles the deadline of a phase. A request in progress gets an error response. An idle
 * connection, or one that is sending or draining, is closed.
 */
static bool
time_out(struct http_connection *c)
{
    struct http_request *r = &c->request;
    if (c->phase == HTTP_LOGGING_IN || c->phase == HTTP_HANDLING)
        respond(c, http_fail(r, HTTP_UNAVAILABLE, "the request took too long: try again"));
    else if (c->phase == HTTP_RECEIVING && c->received > 0 && begin_request(c) == 0)
        respond(c, http_fail(r, HTTP_REQUEST_TIMEOUT,
                       "the request is incomplete: end it with an "
                       "empty line"));
    else
        return false;
    return true;
}

bool
http_connection_step(struct http_connection *c)
{
    /* TLS also wakes the timer's task, and running a task clears its deadline. */
    task_set_deadline(&c->timer, c->deadline_ms);
    if (clock_mono_ms() >= c->deadline_ms && !time_out(c))
        return false;

    /* One step passes through as many phases as it can. */
    if (c->phase == HTTP_RECEIVING && !receive_request(c))
        return false;
    if (c->phase == HTTP_LOGGING_IN)
        log_in(c);
    if (c->phase == HTTP_HANDLING)
        run_handler(c);
    if (c->phase == HTTP_SENDING)
        return send_response(c);
    return c->phase != HTTP_DRAINING || drain(c);
}

/* ---- opening and closing --------------------------------------------------------------------- */

static void
on_tls_established(void *context, const char *subject)
{
    struct http_connection *c = context;
    struct http_client *client = &c->client;
    if (subject && subject[0] && strlen(subject) <= sizeof client->principal - sizeof "User:")
        snprintf(client->principal, sizeof client->principal, "User:%s", subject);
    else if (subject)
        http_log(c, "ignoring the client certificate, because its subject is empty or too long");
}

static void
on_tls_failed(void *context, const char *why)
{
    http_log(context, why);
}

int
http_connection_open(struct http_server *server, int fd)
{
    int on = 1, send_bytes = SEND_BYTES_MAX;
    struct http_connection *c = calloc(1, sizeof *c);
    if (!c) {
        close(fd);
        return err_no_memory();
    }

    c->server = server;
    c->stream = (struct socket_stream){.ops = &stream_plain, .fd = fd};
    c->tls_events = (struct tls_events){on_tls_established, on_tls_failed, c, &c->timer};
    DL_APPEND(server->connections, c);

    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &send_bytes, sizeof send_bytes);

    int rc = http_identify(c);
    if (rc == 0)
        rc = task_init(&c->timer, server->options.api->deps.tasks, TASK_SYSTEM, on_task, c);
    if (rc == 0)
        rc = loop_fd_new(server->options.loop, fd, on_ready, c, &c->watch);
    if (rc == 0 && server->tls)
        rc = tls_begin(server->tls, &c->tls_events, &c->stream);
    if (rc < 0) {
        http_connection_free(c);
        return rc;
    }

    enter_phase(c, HTTP_RECEIVING, IDLE_TIMEOUT_MS);
    http_schedule(c);
    return 0;
}

void
http_connection_free(struct http_connection *c)
{
    end_request(c);
    if (c->is_queued)
        DL_DELETE2(c->server->run_queue, c, run_prev, run_next);
    DL_DELETE(c->server->connections, c);

    loop_fd_free(&c->watch);
    tls_finish(&c->stream);
    task_fini(&c->timer);
    close(c->stream.fd);
    free(c->session.groups);
    free(c);
}
