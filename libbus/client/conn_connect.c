/* SPDX-License-Identifier: Apache-2.0
 * Connecting to busd's socket, diagnosing failures, and the ApiVersions handshake.
 */
#include "client/conn_connect.h"

#include "base/backoff.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "process/fd.h"
#include "protocol/frame.h"
#include "protocol/wire.h"

#include <errno.h>
#include <grp.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

enum {
    HANDSHAKE_BYTES_MAX = 1 << 20,
    HANDSHAKE_VERSION = 3,    /* an ApiVersions version that every busd supports */
    METADATA_VERSION = 2,     /* the first that has the cluster id */
    BACKLOG_RETRY_MS_MIN = 2, /* between attempts while busd's listen backlog is full */
    BACKLOG_RETRY_MS_MAX = 100,
};

/** Reports the directory that blocks access to `path`: the innermost one that can be stat()ed. */
static int
dir_permission_error(const char *path)
{
    char dir[sizeof((struct sockaddr_un *)0)->sun_path];
    struct stat status;
    snprintf(dir, sizeof dir, "%s", path);

    for (char *slash; (slash = strrchr(dir, '/')) && slash > dir;) {
        *slash = '\0';
        if (stat(dir, &status) == 0)
            return err_set(BUS_ERR_PERMISSION,
                "no permission to connect to %s: directory %s (owner uid %u) is not accessible; "
                "run as that user, or start busd with another socket.path",
                path, dir, (unsigned)status.st_uid);
    }
    return err_set(BUS_ERR_PERMISSION,
        "no permission to connect to %s: start busd with another socket.path", path);
}

static int
permission_error(const char *path)
{
    struct stat status;
    struct group group, *found = NULL;
    char names[4096];

    if (stat(path, &status) < 0)
        return dir_permission_error(path);
    if (!(status.st_mode & S_IWGRP))
        return err_set(BUS_ERR_PERMISSION,
            "no permission to connect to %s: only its owner (uid %u) has access; run as that user, "
            "or start busd with another socket.mode",
            path, (unsigned)status.st_uid);

    getgrgid_r(status.st_gid, &group, names, sizeof names, &found);
    if (found)
        return err_set(BUS_ERR_PERMISSION,
            "no permission to connect to %s: membership in group %s is required (run usermod -aG "
            "%s USER, then log in again)",
            path, found->gr_name, found->gr_name);
    return err_set(BUS_ERR_PERMISSION,
        "no permission to connect to %s: ask an administrator to add you to the group that owns it",
        path);
}

/* Returns true if the socket was that of a sandbox. Its directory outlasts a restart of busd. */
static bool
has_sandbox_ended(const char *path)
{
    const char *name = strstr(path, "/shmbus-sandbox-"); /* see tools/busctl/sandbox/directory.c */
    const char *end = name ? strchr(name + 1, '/') : NULL;
    if (!end || end != strrchr(path, '/'))
        return false;

    char dir[PATH_MAX];
    snprintf(dir, sizeof dir, "%.*s", (int)(end - path), path);
    return access(dir, F_OK) < 0 && errno == ENOENT;
}

static int
connect_error(const char *path, int errnum)
{
    /* A process may outlive the test that has started it, as in a pool. That bus never returns, so
     * the error must not be one after which the callers wait. */
    if (errnum == ENOENT && has_sandbox_ended(path))
        return err_set(BUS_ERR_WRONG_STATE,
            "the test broker at %s has ended: start this process, or its pool, within the test "
            "that uses it",
            path);

    if (errnum == EACCES || errnum == EPERM)
        return permission_error(path);
    if (errnum == EAGAIN)
        return err_set(BUS_ERR_TIMED_OUT,
            "busd at %s is not accepting connections: it is stalled or overloaded", path);
    if (errnum == ENOENT || errnum == ECONNREFUSED || errnum == ENOTDIR)
        return err_set(BUS_ERR_DAEMON_UNAVAILABLE,
            "busd is not listening at %s: start busd, or if it is already running, put the socket "
            "from its \"ready\" log line in BUS_SOCKET or socket.path; for a forwarded socket, "
            "start ssh",
            path);
    if (errnum == EPROTOTYPE || errnum == ENOTSOCK)
        return err_set(
            BUS_ERR_DAEMON_UNAVAILABLE, "%s is not a busd socket: check socket.path", path);
    return err_sys(errnum, "connect to %s", path);
}

/* Retries only on a full listen backlog (EAGAIN), the one failure that waiting can resolve. */
static int
connect_until(int fd, const struct sockaddr_un *address, int64_t deadline_ns)
{
    struct backoff backoff = {0};
    while (connect(fd, (const struct sockaddr *)address, sizeof *address) < 0) {
        if (errno != EAGAIN && errno != EINTR)
            return errno;
        if (clock_mono_ns() >= deadline_ns)
            return EAGAIN;
        backoff_wait(&backoff, BACKLOG_RETRY_MS_MIN * NS_PER_MS, BACKLOG_RETRY_MS_MAX * NS_PER_MS,
            deadline_ns);
    }
    return 0;
}

/*
 * Rejects an impostor at a socket in /tmp/shmbus-UID. Any user can create that directory while it
 * does not exist, for example between two runs of busd. Checking the listener instead of the
 * directory leaves no race.
 */
static int
check_listener(int fd, const char *path)
{
    static const char prefix[] = "/tmp/shmbus-";
    struct ucred peer;
    socklen_t bytes = sizeof peer;

    if (strncmp(path, prefix, sizeof prefix - 1) != 0)
        return 0;
    const char *uid = path + sizeof prefix - 1;
    size_t digits = strspn(uid, "0123456789");
    if (digits == 0 || uid[digits] != '/')
        return 0;

    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &bytes) < 0)
        return err_sys(errno, "cannot identify the listener at %s", path);
    if (peer.uid == strtoul(uid, NULL, 10) || peer.uid == geteuid() || peer.uid == 0)
        return 0;
    return err_set(BUS_ERR_PERMISSION,
        "the process that listens at %s runs as another user (uid %u) and is not trusted: ask an "
        "administrator to remove the directory, or set socket.path",
        path, (unsigned)peer.uid);
}

int
conn_open_socket(const char *path, int64_t deadline_ns)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    size_t length = strlen(path);
    if (length >= sizeof address.sun_path)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s: socket path is longer than %zu characters: choose a shorter socket.path", path,
            sizeof address.sun_path - 1);
    memcpy(address.sun_path, path, length + 1);

    fd_begin();
    int fd = fd_adopt(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
    fd_end();
    if (fd < 0)
        return err_sys(errno, "create a socket");

    /* Have the kernel give the socket an abstract address, by which busd recognizes whether it is
     * forwarded. If a sandbox forbids that, the client counts as local. */
    (void)bind(fd, (const struct sockaddr *)&address, sizeof address.sun_family);

    int errnum = connect_until(fd, &address, deadline_ns);
    int rc = errnum == 0 ? check_listener(fd, path) : connect_error(path, errnum);
    if (rc == 0)
        return fd;
    fd_close(fd);
    return rc;
}

/* Waits for `events` on the socket. */
static int
wait_for_socket(int fd, short events, int abort_fd, int64_t deadline_ns)
{
    struct pollfd polled[2] = {{.fd = fd, .events = events}, {.fd = abort_fd, .events = POLLIN}};
    for (;;) {
        int64_t left_ns = deadline_ns - clock_mono_ns();
        if (left_ns <= 0)
            return err_set(BUS_ERR_TIMED_OUT, "busd accepted the connection but does not respond");
        int ready = poll(polled, 2, (int)(left_ns / NS_PER_MS) + 1);
        if (ready < 0 && errno != EINTR)
            return err_sys(errno, "wait for busd");
        if (ready > 0 && polled[1].revents)
            return err_set(BUS_ERR_DAEMON_UNAVAILABLE, "the connection is being closed");
        if (ready > 0)
            return 0;
    }
}

/*
 * Returns the error for a connection that busd has closed during the handshake. It must not be
 * DAEMON_UNAVAILABLE, from which a group member concludes that no coordinator runs. A busd that
 * rejects connections is running, and may reassign the member's partitions.
 */
static int
closed_error(void)
{
    return err_set(BUS_ERR_NETWORK_EXCEPTION,
        "busd closed the connection during the handshake: see the busd log; it may have reached "
        "max.connections or max.connections.per.user, and to use the system service, a user must "
        "be in the group shmbus; if ssh forwards the socket, check that busd runs at its other "
        "end");
}

static int
send_all(int fd, const struct buf *out, int abort_fd, int64_t deadline_ns)
{
    for (size_t at = 0; at < out->length;) {
        ssize_t n = send(fd, out->data + at, out->length - at, MSG_NOSIGNAL);
        if (n < 0 && errno != EAGAIN && errno != EINTR)
            return closed_error();
        if (n > 0)
            at += (size_t)n;
        int rc = n < 0 ? wait_for_socket(fd, POLLOUT, abort_fd, deadline_ns) : 0;
        if (rc < 0)
            return rc;
    }
    return 0;
}

static int
receive_frame(int fd, struct frame_reader *reader, int abort_fd, int64_t deadline_ns,
    const uint8_t **frame, size_t *bytes)
{
    for (;;) {
        int rc = frame_reader_next(reader, frame, bytes);
        if (rc != FRAME_INCOMPLETE)
            return rc < 0 ? err_prefix(rc, "handshake with busd") : 0;

        rc = wait_for_socket(fd, POLLIN, abort_fd, deadline_ns);
        if (rc < 0)
            return rc;

        size_t available;
        uint8_t *space = frame_reader_space(reader, &available);
        if (!space)
            return -BUS_ERR_NO_MEMORY;
        ssize_t n = recv(fd, space, available, 0);
        if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
            return closed_error();
        if (n > 0)
            frame_reader_filled(reader, (size_t)n);
    }
}

/* Returns the highest version that libbus sends. Later versions have a topic id but no name. */
static int16_t
max_sent_version(const struct api_info *api)
{
    switch (api->key) {
    case API_PRODUCE:
        return 12;
    case API_OFFSET_COMMIT:
    case API_OFFSET_FETCH:
        return 9;
    default:
        return api->max;
    }
}

static void
choose_versions(const struct api_versions_response *response, struct negotiated_versions *versions)
{
    MUST(api_table_count <= CONN_APIS_MAX);
    for (size_t i = 0; i < CONN_APIS_MAX; i++)
        versions->version[i] = -1;

    for (int32_t i = 0; i < response->api_keys_count; i++) {
        const struct api_info *api = api_find(response->api_keys[i].api_key);
        if (!api)
            continue;

        int16_t low = response->api_keys[i].min_version, high = response->api_keys[i].max_version;
        int16_t version = high < max_sent_version(api) ? high : max_sent_version(api);
        if (version >= low && version >= api->min)
            versions->version[api - api_table] = version;
    }
}

/*
 * Sends one request and decodes the response into `arena`. The response must have no field of
 * bytes, which would point into the frame that is freed here.
 */
static int
exchange(int fd, const struct handshake *handshake, int16_t api_key, int16_t version,
    const void *request, void *response, struct arena *arena)
{
    const struct api_info *api = api_find(api_key);
    struct request_header header = {
        .api_key = api_key, .api_version = version, .client_id = handshake->client_id};

    struct buf out;
    buf_init(&out);
    size_t start = frame_begin(&out);
    request_header_encode(&out, api, &header);
    int rc = wire_encode(api->request, version, request, &out);
    if (rc == 0)
        rc = frame_end(&out, start, 0);
    if (rc == 0)
        rc = send_all(fd, &out, handshake->abort_fd, handshake->deadline_ns);
    buf_fini(&out);
    if (rc < 0)
        return rc;

    struct frame_reader reader;
    frame_reader_init(&reader, HANDSHAKE_BYTES_MAX);
    const uint8_t *frame;
    size_t bytes;
    rc = receive_frame(fd, &reader, handshake->abort_fd, handshake->deadline_ns, &frame, &bytes);
    if (rc == 0) {
        int32_t correlation;
        rc = response_header_decode(api, version, frame, bytes, &correlation);
        if (rc >= 0)
            rc = wire_decode(
                api->response, version, frame + rc, bytes - (size_t)rc, response, arena);
        if (rc == 0 && correlation != 0)
            rc = err_set(
                BUS_ERR_UNSUPPORTED_VERSION, "the server is not a busd that this libbus supports");
        err_prefix(rc, "handshake with busd");
    }
    frame_reader_fini(&reader);
    return rc;
}

static int
negotiate_versions(int fd, struct handshake *handshake, struct api_versions_response *response,
    struct arena *arena)
{
    struct api_versions_request request = {
        .client_software_name = "libbus", .client_software_version = BUS_VERSION, .pid = getpid()};

    /* An abstract address begins with a NUL; see conn_open_socket(). */
    struct sockaddr_un address = {0};
    socklen_t bytes = sizeof address;
    if (getsockname(fd, (struct sockaddr *)&address, &bytes) == 0 && address.sun_path[1] != '\0')
        request.socket_name = address.sun_path + 1;

    int rc =
        exchange(fd, handshake, API_API_VERSIONS, HANDSHAKE_VERSION, &request, response, arena);
    if (rc < 0)
        return rc;
    if (response->error_code != 0)
        return err_set(BUS_ERR_UNSUPPORTED_VERSION,
            "handshake with busd: the server is not a busd that this libbus supports (error %d)",
            response->error_code);

    choose_versions(response, &handshake->versions);
    return 0;
}

/* Has the local busd open a tunnel, and negotiates with the broker at its other end. */
static int
route(int fd, struct handshake *handshake, struct arena *arena)
{
    struct route_request request = {.node_id = handshake->node};
    struct route_response response;
    int rc = exchange(fd, handshake, API_ROUTE, 0, &request, &response, arena);
    if (rc == 0 && response.error_code != 0)
        return err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "%s",
            response.error_message ? response.error_message : "busd cannot reach the broker");

    struct api_versions_response versions;
    if (rc == 0)
        rc = negotiate_versions(fd, handshake, &versions, arena);
    return err_prefix(rc, "broker %d", handshake->node);
}

/*
 * Finds out which bus this is. A local socket counts as one bus for ever: if its busd returns with
 * an empty data directory, that still serves the same host, and is meant to get the records.
 */
static int
identify_bus(int fd, struct handshake *handshake, struct arena *arena)
{
    struct metadata_request no_topics = {0};
    struct metadata_response response = {0};
    int rc = 0;
    if (handshake->is_forwarded)
        rc = exchange(fd, handshake, API_METADATA, METADATA_VERSION, &no_topics, &response, arena);

    const char *cluster_id = rc == 0 && response.cluster_id ? response.cluster_id : "";
    handshake->identity = hash_bytes(cluster_id, strlen(cluster_id));
    return rc;
}

int
conn_handshake(int fd, struct handshake *handshake)
{
    struct arena arena;
    arena_init(&arena, HANDSHAKE_BYTES_MAX);
    struct api_versions_response response;
    int rc = negotiate_versions(fd, handshake, &response, &arena);
    if (rc == 0) {
        handshake->local_node = response.node_id;
        handshake->is_cluster = response.is_cluster;
        handshake->is_forwarded = response.is_forwarded;
        if (response.is_cluster && handshake->node >= 0 && handshake->node != response.node_id)
            rc = route(fd, handshake, &arena);
    }
    if (rc == 0)
        rc = identify_bus(fd, handshake, &arena);
    arena_fini(&arena);
    return rc;
}
