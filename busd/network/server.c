/* SPDX-License-Identifier: Apache-2.0
 * The server: accepting clients, quota entities, the resume queue and server-wide limits.
 * See docs/design/requests.md and docs/design/security.md.
 *
 * Whatever a connection holds is charged to each level of one of these chains:
 *
 *     local client   connection > user > server.limits
 *     TCP or tunnel  connection > address or user > server.remote_limits > server.limits
 *     administrator  connection > user > server.admin_limits
 */
#include "network/server.h"

#include "api/data/early_acks.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "network/connection.h"
#include "network/fd_passing.h"
#include "network/time_slice.h"
#include "network/tunnel.h"
#include "network/watchdog.h"
#include "runtime/loop.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    FREED_BYTES_MAX = 1 << 20, /* see server.freed_bytes */
    USER_FDS_FACTOR = 4,       /* each user gets this multiple of client.max.fds */
    SERVER_FDS_FACTOR = 16,    /* pipelined_fds_max is this multiple of client.max.fds */
    LOCAL_RESERVE_DIVISOR = 8, /* 1/8 of each limit is reserved for local clients */
    FDS_PER_CONNECTION = 3,    /* its socket, its kick eventfd, and one left for the logs */
    /* Batches in the validator per entity, running or queued. This bounds how long one entity can
     * delay the others. */
    ENTITY_VALIDATIONS_MAX = 2,
};

/* ---- logging --------------------------------------------------------------------------------- */

void
server_log(const char *subject, const char *message)
{
    trace_failure("", "%s: %s", subject, message);
}

/* ---- accepting ------------------------------------------------------------------------------ */

/**
 * Rejects a pending connection when out of fds. Even that needs an fd, so it uses the spare one.
 */
static void
reject_without_fds(struct server *server, int listening_fd)
{
    server_log(
        "connection rejected", "busd is out of file descriptors; raise LimitNOFILE or ulimit -n");
    if (server->spare_fd >= 0)
        close(server->spare_fd);
    int fd = accept4(listening_fd, NULL, NULL, SOCK_CLOEXEC);
    if (fd >= 0)
        close(fd);
    server->spare_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
}

int
server_accept(struct server *server, int listening_fd)
{
    int fd = accept4(listening_fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0 && (errno == EMFILE || errno == ENFILE))
        reject_without_fds(server, listening_fd);
    else if (fd < 0 && errno != EAGAIN && errno != EINTR && errno != ECONNABORTED)
        server_log("cannot accept a connection", strerror(errno));
    return fd;
}

bool
server_may_serve_unauthenticated(struct server *server)
{
    int64_t iteration_ms = loop_now_ms(server->options.loop), now_ms = clock_mono_ms();
    if (iteration_ms != server->pre_auth_iteration_ms) {
        server->pre_auth_iteration_ms = iteration_ms;
        server->pre_auth_since_ms = now_ms;
    }
    return now_ms - server->pre_auth_since_ms < PRE_AUTH_BUDGET_MS;
}

/* ---- quota entities -------------------------------------------------------------------------- */

static void
set_entity_limits(const struct settings *settings, struct quota_entity *entity)
{
    struct resource_limit *limits = &entity->limits;
    bool is_user = entity->kind->listener_kind == API_LISTENER_UNIX;
    enum broker_setting connections =
        is_user ? BROKER_MAX_CONNECTIONS_PER_USER : BROKER_MAX_CONNECTIONS_PER_IP;
    resource_limit_set(limits, RESOURCE_CONNECTIONS,
        entity->is_admin ? INT64_MAX : settings_int(settings, connections), connections);
    if (is_user)
        resource_limit_set(limits, RESOURCE_FDS, USER_FDS_FACTOR * fd_passing_limit(settings),
            BROKER_CLIENT_MAX_FDS);

    /* One entity must not be able to starve all others. Administrators are exempt. */
    int64_t bytes = settings_int(settings, BROKER_CLIENTS_MAX_BYTES);
    resource_limit_set(
        limits, RESOURCE_BYTES, entity->is_admin ? bytes : bytes / 2, BROKER_CLIENTS_MAX_BYTES);
    limits->limit[RESOURCE_VALIDATIONS] = ENTITY_VALIDATIONS_MAX; /* no setting determines it */
}

struct quota_entity *
server_get_entity(const struct connection *c, const uint8_t key[ENTITY_KEY_BYTES])
{
    struct server *server = c->server;
    const struct connection_kind *kind = c->kind;
    static_assert(offsetof(struct quota_entity, key) == sizeof kind, "the hash key has no padding");
    enum { KEY_BYTES = offsetof(struct quota_entity, key) + ENTITY_KEY_BYTES };

    struct quota_entity probe = {.kind = kind}, *entity;
    memcpy(probe.key, key, ENTITY_KEY_BYTES);
    HASH_FIND(hh, server->entities, &probe.kind, KEY_BYTES, entity);
    if (entity)
        return entity;

    entity = calloc(1, sizeof *entity);
    if (!entity) {
        err_no_memory();
        return NULL;
    }

    entity->kind = kind;
    memcpy(entity->key, key, ENTITY_KEY_BYTES);
    entity->is_admin = c->is_admin;
    memcpy(entity->name, c->session.account, sizeof entity->name);
    struct resource_limit *shared = kind->is_remote ? &server->remote_limits : &server->limits;
    resource_limit_init(
        &entity->limits, kind->entity_name, c->is_admin ? &server->admin_limits : shared);
    set_entity_limits(server->options.settings, entity);

    HASH_ADD(hh, server->entities, kind, KEY_BYTES, entity);
    if (!hash_added(&entity->hh)) {
        free(entity);
        err_no_memory();
        return NULL;
    }
    return entity;
}

void
server_release_entity(struct server *server, struct quota_entity *entity)
{
    if (entity->limits.used[RESOURCE_CONNECTIONS] > 0)
        return;
    HASH_DEL(server->entities, entity);
    free(entity);
}

/* ---- event loop callbacks -------------------------------------------------------------------- */

static void
on_resume(void *context)
{
    struct server *server = context;
    struct connection *next = server->resume;
    const struct connection *last = next ? next->resume_prev : NULL;
    /* Visit each queued connection once: one that is queued again comes after `last` and waits for
     * the next loop iteration. No connection is freed before it has been visited. */
    while (next) {
        struct connection *c = next;
        next = c == last ? NULL : c->resume_next;
        if (time_slice_stays_deferred(c)) {
            /* It stays in the queue, before the connections that were served. */
            loop_async_send(server->resume_async);
            connection_update(c); /* it may have more to send */
            continue;
        }

        DL_DELETE2(server->resume, c, resume_prev, resume_next);
        c->resuming = false;
        connection_resume(c);
    }
}

/** Checks whether blocked clients have received their fds. */
static void
on_fd_poll(void *context)
{
    struct server *server = context;
    /* Release for all connections first, since one may be blocked by a limit that it shares. */
    for (struct connection *c = server->connections; c; c = c->next)
        fd_passing_release_received(c);

    for (struct connection *c = server->connections, *next; c; c = next) {
        next = c->next;
        if (c->fd_wait_since_ms >= 0)
            connection_resume(c);
    }
}

static void
on_unread_check(void *context)
{
    connection_free_unread(context, false);
}

void
server_return_memory(struct server *server)
{
    if (server->freed_bytes < FREED_BYTES_MAX)
        return;
    server->freed_bytes = 0;
    malloc_trim(0);
}

static void
on_timeout_check(void *context)
{
    struct server *server = context;
    int64_t now = clock_mono_ms();
    for (struct connection *c = server->connections, *next; c; c = next) {
        next = c->next;
        connection_check_timeouts(c, now);
    }

    server_return_memory(server);
}

/* ---- open, close ---------------------------------------------------------------------------- */

/** Returns `max`, or the limit on open files divided by `divisor` if that is lower. */
static int64_t
cap_by_file_limit(int64_t max, unsigned divisor)
{
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) < 0 || files.rlim_cur / divisor >= (rlim_t)max)
        return max;
    return (int64_t)(files.rlim_cur / divisor);
}

/**
 * Sets the limits on fds in transit to all clients. The kernel does not let an unprivileged process
 * have more in transit than RLIMIT_NOFILE. Users get half of that, less what is in transit already,
 * and administrators a quarter.
 */
static void
set_fd_limits(struct server *server)
{
    int64_t users = cap_by_file_limit(INT32_MAX, 2) - server->options.inherited_fds;
    server->pipelined_fds_max =
        cap_by_file_limit(SERVER_FDS_FACTOR * fd_passing_limit(server->options.settings), 4);
    resource_limit_set(&server->limits, RESOURCE_FDS, users > API_FDS_MAX ? users : API_FDS_MAX,
        BROKER_CLIENT_MAX_FDS);
    resource_limit_set(
        &server->admin_limits, RESOURCE_FDS, server->pipelined_fds_max, BROKER_CLIENT_MAX_FDS);
}

/**
 * Sets a server-wide limit and reserves part of it for local clients. IP addresses are cheap, so
 * per-address limits alone cannot stop remote clients from using everything.
 */
static void
set_total_limit(
    struct server *server, enum resource_kind kind, int64_t max, enum broker_setting setting)
{
    resource_limit_set(&server->limits, kind, max, setting);
    resource_limit_set(&server->remote_limits, kind, max - max / LOCAL_RESERVE_DIVISOR, setting);
}

void
server_configure(struct server *server)
{
    const struct settings *settings = server->options.settings;
    int64_t bytes = settings_int(settings, BROKER_CLIENTS_MAX_BYTES);
    int64_t connections =
        cap_by_file_limit(settings_int(settings, BROKER_MAX_CONNECTIONS), FDS_PER_CONNECTION);

    set_fd_limits(server);
    set_total_limit(server, RESOURCE_CONNECTIONS, connections, BROKER_MAX_CONNECTIONS);
    set_total_limit(server, RESOURCE_BYTES, bytes, BROKER_CLIENTS_MAX_BYTES);
    resource_limit_set(&server->admin_limits, RESOURCE_BYTES, bytes, BROKER_CLIENTS_MAX_BYTES);

    for (struct quota_entity *entity = server->entities; entity; entity = entity->hh.next)
        set_entity_limits(settings, entity);
    for (struct connection *c = server->connections; c; c = c->next)
        connection_configure(c);
}

static int
create_handles(struct server *server)
{
    struct loop *loop = server->options.loop;
    int rc = loop_async_new(loop, on_resume, server, &server->resume_async);
    if (rc == 0)
        rc = loop_timer_new(loop, on_timeout_check, server, &server->timeout_timer);
    if (rc == 0)
        rc = loop_timer_new(loop, on_fd_poll, server, &server->fd_poll_timer);
    if (rc == 0)
        rc = loop_timer_new(loop, on_unread_check, server, &server->unread_timer);
    return rc;
}

int
server_open(const struct server_options *options, struct server **server)
{
    *server = NULL;
    struct server *s = calloc(1, sizeof *s);
    if (!s)
        return err_no_memory();

    s->options = *options;
    pthread_mutex_init(&s->connections_lock, NULL);
    s->spare_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);

    resource_limit_init(&s->limits, "busd", NULL);
    resource_limit_init(&s->remote_limits, "all TCP connections", &s->limits);
    resource_limit_init(&s->admin_limits, "busd", NULL);
    server_configure(s);
    if (options->inherited_fds >= s->pipelined_fds_max)
        trace(TRACE_WARNING,
            "%" PRId64 " file descriptors that busd's user sent before this start are still in "
            "flight: end the processes that 'grep scm_fds /proc/*/fdinfo/*' shows, and restart "
            "busd",
            options->inherited_fds);

    int rc = create_handles(s);
    if (rc == 0 && options->controller && options->controller->transport)
        rc = tunnels_open(s, &s->tunnels);
    if (rc == 0 && s->tunnels)
        rc = watchdog_start(s, &s->watchdog);
    if (rc < 0)
        server_close(&s);
    *server = s;
    return rc;
}

void
server_quiesce(struct server *server)
{
    server->quiesced = true;
    for (struct connection *c = server->connections, *next; c; c = next) {
        next = c->next;
        connection_update(c);
    }
}

bool
server_busy(const struct server *server)
{
    for (const struct connection *c = server->connections; c; c = c->next)
        if (c->first || c->pipelined > 0 || (c->tunnel && tunnel_is_busy(c->tunnel)))
            return true;
    return false;
}

void
server_send_stop_notices(struct server *server)
{
    for (struct connection *c = server->connections; c; c = c->next) {
        if (c->state == CONNECTION_BROKEN || !early_acks_flush(server->options.api, &c->session))
            continue;

        uint8_t correlation_id[4];
        bytes_put_i32(correlation_id, STOP_NOTICE_CORRELATION_ID);
        struct encoded_response notice = {0};
        size_t start = frame_begin(&notice.frame);
        buf_put(&notice.frame, correlation_id, sizeof correlation_id);

        /* A client that misses the notice queries the next busd, as after a crash. */
        if (frame_end(&notice.frame, start, 0) < 0 || send_queue_push(c, &notice) < 0)
            encoded_response_fini(&notice);
        send_queue_flush(c);
    }
}

void
server_close(struct server **server)
{
    struct server *s = *server;
    if (!s)
        return;

    watchdog_stop(&s->watchdog);
    tunnels_close(&s->tunnels);
    while (s->connections)
        connection_free(s->connections);
    connection_free_unread(s, true);

    loop_timer_free(&s->unread_timer);
    loop_async_free(&s->resume_async);
    loop_timer_free(&s->timeout_timer);
    loop_timer_free(&s->fd_poll_timer);
    if (s->spare_fd >= 0)
        close(s->spare_fd);
    pthread_mutex_destroy(&s->connections_lock);
    free(s);
    *server = NULL;
}

int
server_connection_count(const struct server *server)
{
    return server->connection_count;
}

bool
server_can_tunnel(const struct server *server, int32_t node)
{
    return tunnels_check_broker(server->tunnels, node) == 0;
}

void
server_report_limits(struct server *server, const struct limit_visitor *visitor)
{
    for (struct connection *c = server->connections; c; c = c->next)
        fd_passing_release_received(c);

    for (const struct quota_entity *e = server->entities; e; e = e->hh.next)
        resource_limit_report(&e->limits, e->name, visitor);
    for (const struct connection *c = server->connections; c; c = c->next)
        resource_limit_report(&c->limits, c->name, visitor);

    resource_limit_report(&server->limits, NULL, visitor);
    resource_limit_report(&server->remote_limits, NULL, visitor);
    resource_limit_report(&server->admin_limits, NULL, visitor);
    fair_quota_report(&server->connection_quota, server->limits.limit[RESOURCE_CONNECTIONS],
        BROKER_MAX_CONNECTIONS, "connections", visitor);
    visitor->visit(visitor->context,
        &(struct limit_usage){BROKER_CLIENT_MAX_FDS, "file descriptors in flight", NULL,
            server->limits.used[RESOURCE_FDS] + server->options.inherited_fds,
            server->pipelined_fds_max});
}
