/* SPDX-License-Identifier: Apache-2.0
 * The Unix listener: binding the socket, accepting connections, and the kick eventfd.
 */
#include "network/unix_listener.h"

#include "api/api.h"
#include "base/err.h"
#include "network/connection.h"
#include "network/fd_passing.h"
#include "network/socket/peer_cred.h"
#include "runtime/loop.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <unistd.h>

enum { BACKLOG = 128 };

struct unix_listener {
    struct server *server;
    const char *path;
    struct stat bound; /* of the socket file that this listener has created */
    struct loop_fd *watch;
    int fd;
};

/** A Unix socket connection. */
struct unix_connection {
    struct connection connection; /* must be first */
    struct loop_fd *kick_watch;
    int kick_fd; /* -1 until first used */
};

/* ---- listening ------------------------------------------------------------------------------ */

static int
make_address(const char *path, struct sockaddr_un *address)
{
    size_t n = strlen(path);
    *address = (struct sockaddr_un){.sun_family = AF_UNIX};
    if (n == 0 || n >= sizeof address->sun_path)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "invalid socket path %s: must be 1 to %zu bytes long; choose a shorter --socket", path,
            sizeof address->sun_path - 1);
    memcpy(address->sun_path, path, n);
    return 0;
}

/** Returns true if a process may be listening on the socket. */
static bool
is_alive(const struct sockaddr_un *address)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return true;
    /* A full backlog (EAGAIN) also means that there is a listener. */
    bool alive = connect(fd, (const struct sockaddr *)address, sizeof *address) == 0 ||
                 (errno != ECONNREFUSED && errno != ENOENT);
    close(fd);
    return alive;
}

/** Removes a socket file left by an earlier busd, but never any other file. */
static int
remove_stale_socket(const struct sockaddr_un *address)
{
    const char *path = address->sun_path;
    struct stat st;
    if (lstat(path, &st) < 0)
        return errno == ENOENT ? 0 : err_sys(errno, "cannot stat socket path %s", path);

    if (!S_ISSOCK(st.st_mode))
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s exists and is not a socket; move it or choose another --socket", path);
    if (is_alive(address))
        return err_hint(err_sys(EADDRINUSE, "cannot listen on %s", path),
            "stop the busd that is already using it, or choose another --socket");

    return unlink(path) == 0 || errno == ENOENT
               ? 0
               : err_sys(errno, "cannot remove stale socket %s", path);
}

int
unix_listener_prepare(const char *path)
{
    struct sockaddr_un address;
    int rc = make_address(path, &address);
    return rc < 0 ? rc : remove_stale_socket(&address);
}

static int
bind_socket(int fd, const struct sockaddr_un *address, mode_t mode)
{
    /* Create the socket with its final mode, so that a reconnecting client is never refused and an
     * unauthorized one is never admitted. A default ACL on the directory overrides the umask, hence
     * the chmod() as well. No other thread creates files at this point. */
    mode_t before = umask(~mode & 0777);
    int rc = bind(fd, (const struct sockaddr *)address, sizeof *address);
    int why = errno;
    umask(before);
    if (rc < 0)
        return err_hint(err_sys(why, "cannot bind to %s", address->sun_path),
            "its directory must exist and be writable");

    if (chmod(address->sun_path, mode) < 0 || listen(fd, BACKLOG) < 0) {
        rc = err_sys(errno, "cannot listen on %s", address->sun_path);
        unlink(address->sun_path);
        return rc;
    }
    return 0;
}

static int
listen_at(const char *path, mode_t mode)
{
    struct sockaddr_un address;
    int rc = make_address(path, &address);
    if (rc == 0)
        rc = remove_stale_socket(&address);
    if (rc < 0)
        return rc;

    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return err_sys(errno, "cannot create a socket");
    fd_passing_reject_incoming(fd);
    rc = bind_socket(fd, &address, mode);
    if (rc == 0)
        return fd;
    close(fd);
    return rc;
}

/* ---- kicks ---------------------------------------------------------------------------------- */

/**
 * Handles a kick, by which a direct client notifies busd without a request. The client shares the
 * eventfd's open file description. It may have cleared O_NONBLOCK and drained the counter, in which
 * case a plain read() would block forever, hence RWF_NOWAIT.
 */
static void
on_kick(void *context, unsigned what)
{
    struct unix_connection *local = context;
    struct connection *c = &local->connection;
    uint64_t kicks;
    struct iovec iov = {&kicks, sizeof kicks};
    (void)what;

    ssize_t n = preadv2(local->kick_fd, &iov, 1, -1, RWF_NOWAIT);
    if (n < 0 && errno != EAGAIN && errno != EINTR) {
        connection_fail(c, strerror(errno));
        connection_update(c);
        return;
    }

    if (n > 0 && !c->server->quiesced)
        api_kicked(c->server->options.api, &c->session);
}

/** Implements session_ops.kick_fd. */
static int
on_kick_fd(struct session *session)
{
    struct unix_connection *local = (struct unix_connection *)session;
    struct connection *c = &local->connection;
    if (local->kick_fd >= 0)
        return local->kick_fd;

    int fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (fd < 0)
        return err_sys(errno, "%s: cannot create an eventfd", c->name);
    int rc = loop_fd_new(c->server->options.loop, fd, on_kick, local, &local->kick_watch);
    if (rc < 0) {
        close(fd);
        return rc;
    }

    local->kick_fd = fd;
    loop_fd_set_events(local->kick_watch, LOOP_READABLE);
    return fd;
}

/* ---- identity and limits of local clients ---------------------------------------------------- */

static int
identify_client(struct connection *c, uint8_t key[ENTITY_KEY_BYTES])
{
    int rc = peer_cred_read(c->stream.fd, &c->session);
    if (rc < 0)
        return rc;

    snprintf(
        c->name, sizeof c->name, "uid %u, pid %d", (unsigned)c->session.uid, (int)c->session.pid);
    c->session.address = "";
    c->session.authenticated = true; /* by the kernel */
    snprintf(c->session.account, sizeof c->session.account, "uid %u", (unsigned)c->session.uid);

    const struct server_options *options = &c->server->options;
    c->is_admin = api_is_admin(options->api, &c->session);
    memcpy(key, &c->session.uid, sizeof c->session.uid);
    key[sizeof c->session.uid] = c->is_admin; /* processes of one user may differ in their groups */
    return options->is_system ? api_check_service_member(options->api, &c->session) : 0;
}

static void
configure_connection(struct connection *c)
{
    const struct settings *settings = c->server->options.settings;
    resource_limit_set(&c->limits, RESOURCE_FDS, fd_passing_limit(settings), BROKER_CLIENT_MAX_FDS);
    resource_limit_set(&c->limits, RESOURCE_ATTACHMENTS,
        settings_int(settings, BROKER_CLIENT_MAX_ATTACHED), BROKER_CLIENT_MAX_ATTACHED);
}

static void
fini_connection(struct connection *c)
{
    struct unix_connection *local = (struct unix_connection *)c;
    loop_fd_free(&local->kick_watch);
    if (local->kick_fd >= 0)
        close(local->kick_fd);
}

/** Implements session_ops.may_pass_fds. */
static bool
may_pass_fds(struct session *session)
{
    return fd_passing_may_send(&((struct unix_connection *)session)->connection);
}

/* A client that uses shared memory may send no request for days. */
static const struct connection_kind kind = {
    .listener_kind = API_LISTENER_UNIX,
    .bytes = sizeof(struct unix_connection),
    .entity_name = "the user",
    .may_idle = true,
    .identify = identify_client,
    .configure = configure_connection,
    .has_capacity = fd_passing_has_capacity,
    .fini = fini_connection,
    .ops = {.respond = connection_respond,
        .pipeline = connection_pipeline,
        .kick_fd = on_kick_fd,
        .may_pass_fds = may_pass_fds,
        .route = connection_route},
};

/* ---- accepting ------------------------------------------------------------------------------- */

static int
add_connection(struct server *server, int fd)
{
    struct connection *c = connection_new(server, &kind, fd);
    if (!c)
        return -BUS_ERR_NO_MEMORY;
    ((struct unix_connection *)c)->kick_fd = -1;
    return connection_open(c);
}

static void
on_accept(void *context, unsigned what)
{
    struct unix_listener *listener = context;
    (void)what;
    int fd = server_accept(listener->server, listener->fd);
    if (fd >= 0 && add_connection(listener->server, fd) < 0)
        server_log("connection rejected", err_text());
}

int
unix_listener_open(struct server *server, const char *path, struct unix_listener **listener)
{
    *listener = NULL;
    struct unix_listener *l = calloc(1, sizeof *l);
    if (!l)
        return err_no_memory();

    l->server = server;
    l->path = path;
    l->fd = listen_at(path, (mode_t)settings_int(server->options.settings, BROKER_SOCKET_MODE));
    int rc = l->fd;
    if (rc >= 0 && lstat(path, &l->bound) < 0)
        rc = err_sys(errno, "cannot stat socket path %s", path);
    if (rc >= 0)
        rc = loop_fd_new(server->options.loop, l->fd, on_accept, l, &l->watch);
    if (rc < 0) {
        unix_listener_close(&l);
        return rc;
    }

    loop_fd_set_events(l->watch, LOOP_READABLE);
    *listener = l;
    return 0;
}

void
unix_listener_quiesce(struct unix_listener *listener)
{
    loop_fd_free(&listener->watch);
}

/*
 * Removes the socket file. If that was deleted while busd ran, the path may by now have another
 * file, such as the socket of another busd, which must stay.
 */
static void
remove_own_socket(const struct unix_listener *listener)
{
    struct stat st;
    if (lstat(listener->path, &st) == 0 && st.st_dev == listener->bound.st_dev &&
        st.st_ino == listener->bound.st_ino)
        unlink(listener->path);
}

void
unix_listener_close(struct unix_listener **listener)
{
    struct unix_listener *l = *listener;
    if (!l)
        return;
    loop_fd_free(&l->watch);
    if (l->fd >= 0) {
        remove_own_socket(l);
        close(l->fd);
    }
    free(l);
    *listener = NULL;
}
