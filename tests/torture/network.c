/* SPDX-License-Identifier: Apache-2.0
 * Torture scenarios for the Unix and TCP listeners.
 */
#include "network/tcp_listener.h"
#include "network/unix_listener.h"

#include "api/api.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/err.h"
#include "broker.h"
#include "controller/controller.h"
#include "metastore/metastore.h"
#include "network/server.h"
#include "runtime/clock_source.h"
#include "runtime/loop.h"
#include "runtime/worker.h"
#include "storage/log/log_internal.h"
#include "torture/scenarios.h"

#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

enum {
    ITERATIONS_MAX = 2000,
    ITERATION_MS = 5,
    RESPONSES = 3,
};

/** A listener with its dependencies, in a temporary directory, and one client. */
struct fixture {
    char dir[64];
    char path[96];
    struct metastore *metastore;
    struct controller controller;
    struct loop *loop;
    struct broker broker;
    struct server *server;
    struct settings fixed;
    struct unix_listener *unix_listener;
    struct tcp_listener *tcp_listener;
    bool tcp; /* the client uses the TCP listener */
    int client;
};

static void
arm(void *context, int64_t deadline_ms)
{
    (void)context;
    (void)deadline_ms;
}

static int
connections(void *context)
{
    struct fixture *fixture = context;
    return server_connection_count(fixture->server);
}

static const char *
listeners(void *context)
{
    (void)context;
    return "";
}

static const struct api_daemon_ops ops = {.connections = connections, .listeners = listeners};

/** Sets up the listener's dependencies, which are not under test here. */
static bool
prepare(struct fixture *fixture, bool tcp)
{
    *fixture = (struct fixture){.dir = "/dev/shm/shmbus-torture-XXXXXX", .tcp = tcp, .client = -1};
    if (!mkdtemp(fixture->dir))
        return false;
    snprintf(fixture->path, sizeof fixture->path, "%s/bus.sock", fixture->dir);

    char meta[96];
    snprintf(meta, sizeof meta, "%s/meta", fixture->dir);
    struct metastore_options options = {meta, 1 << 20, 1};
    settings_init(&fixture->fixed, &setting_table_broker, SETTING_FROM_STATIC, NULL);
    if (settings_set(&fixture->fixed, BROKER_LISTENERS, "127.0.0.1:0") < 0 ||
        metastore_open(&options, &fixture->metastore) < 0 ||
        controller_open(&fixture->controller, fixture->metastore, &fixture->fixed) < 0 ||
        loop_new(&fixture->loop) < 0)
        return false;

    fixture->client =
        socket(tcp ? AF_INET : AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    return fixture->client >= 0;
}

static void
clean_up(struct fixture *fixture)
{
    static const char *const names[] = {"meta/data.mdb", "meta/lock.mdb", "meta/backup", "meta",
        "raft/data.mdb", "raft/lock.mdb", "raft", "bus.sock"};

    close(fixture->client);
    loop_free(&fixture->loop);
    controller_close(&fixture->controller);
    settings_fini(&fixture->fixed);
    metastore_close(&fixture->metastore);

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        char path[96];
        snprintf(path, sizeof path, "%s/%s", fixture->dir, names[i]);
        remove(path);
    }
    rmdir(fixture->dir);
}

static int
open_listener(struct fixture *fixture)
{
    static struct log_manager manager; /* the scenarios open no log */
    struct api_deps deps = {
        .manager = &manager,
        .ops = &ops,
        .context = fixture,
        .controller = &fixture->controller,
        .clock = &clock_source_system,
        .validator = worker_inline(),
        .auth_worker = worker_inline(),
        .own_uid = geteuid(),
        .version = "0",
        .data_dir = fixture->dir,
    };
    struct server_options options = {
        .loop = fixture->loop, .settings = &fixture->controller.image.settings};
    struct broker_options broker = {.api = deps,
        .arm = arm,
        .loop = fixture->loop,
        .flusher = worker_inline(),
        .checkpointer = worker_inline(),
        .deleter = worker_inline()};

    int rc = broker_open(&fixture->broker, &broker);
    options.api = fixture->broker.api;
    if (rc == 0)
        rc = server_open(&options, &fixture->server);
    if (rc < 0)
        return rc;

    if (!fixture->tcp)
        return unix_listener_open(fixture->server, fixture->path, &fixture->unix_listener);

    rc = tcp_listener_open(fixture->server, &fixture->tcp_listener);
    /* A listener that fails to open is skipped, which leaves nothing to connect to. */
    if (rc == 0 && tcp_listener_addresses(fixture->tcp_listener)[0] == '\0')
        rc = -BUS_ERR_SYSTEM;
    return rc;
}

/** Connects to the listener, waiting for a TCP connection to complete. */
static bool
connect_to_listener(struct fixture *fixture)
{
    struct sockaddr_un local = {.sun_family = AF_UNIX};
    struct sockaddr_in remote = {.sin_family = AF_INET};
    snprintf(local.sun_path, sizeof local.sun_path, "%s", fixture->path);
    if (!fixture->tcp)
        return connect(fixture->client, (const struct sockaddr *)&local, sizeof local) == 0;

    const char *port = strrchr(tcp_listener_addresses(fixture->tcp_listener), ':') + 1;
    remote.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    remote.sin_port = htons((uint16_t)strtoul(port, NULL, 10));
    struct pollfd state = {.fd = fixture->client, .events = POLLOUT};
    return (connect(fixture->client, (const struct sockaddr *)&remote, sizeof remote) == 0 ||
               errno == EINPROGRESS) &&
           poll(&state, 1, ITERATIONS_MAX * ITERATION_MS) == 1;
}

/** Connects and sends RESPONSES pipelined ApiVersions requests. */
static bool
send_requests(struct fixture *fixture)
{
    /* API key 18, version 0, correlation id 7, and a null client id. */
    static const uint8_t body[] = {0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff};
    uint8_t requests[RESPONSES * (4 + sizeof body)];
    for (size_t i = 0; i < RESPONSES; i++) {
        uint8_t *at = requests + i * (4 + sizeof body);
        bytes_put_u32(at, sizeof body);
        memcpy(at + 4, body, sizeof body);
    }

    return connect_to_listener(fixture) && send(fixture->client, requests, sizeof requests,
                                               MSG_NOSIGNAL) == (ssize_t)sizeof requests;
}

/** Returns the number of complete responses in `bytes`. */
static int
count_responses(const uint8_t *bytes, size_t n)
{
    int count = 0;
    for (size_t at = 0; n - at >= 8; count++) {
        size_t frame = 4 + (size_t)bytes_get_u32(bytes + at);
        if (bytes_get_u32(bytes + at + 4) != 7 || frame > n - at)
            break;
        at += frame;
    }
    return count;
}

/** Runs the loop until all responses have arrived (0) or the connection closes (negative). */
static int
wait_for_responses(struct fixture *fixture)
{
    uint8_t bytes[4096];
    size_t n = 0;
    for (int iteration = 0; iteration < ITERATIONS_MAX; iteration++) {
        loop_run_once(fixture->loop);

        ssize_t got = recv(fixture->client, bytes + n, sizeof bytes - n, MSG_DONTWAIT);
        if (got == 0)
            return -BUS_ERR_NETWORK_EXCEPTION;
        n += got > 0 ? (size_t)got : 0;
        if (count_responses(bytes, n) == RESPONSES)
            return 0;

        torture_pause();
        poll(&(struct pollfd){.fd = fixture->client, .events = POLLIN}, 1,
            got > 0 ? 0 : ITERATION_MS);
        torture_resume();
    }
    return 1;
}

/** The client must be served or disconnected, never left waiting, and nothing may leak. */
static int
run_listener(bool tcp)
{
    struct fixture fixture;
    torture_pause();
    bool ready = prepare(&fixture, tcp);
    torture_resume();

    int rc = ready ? open_listener(&fixture) : 99;
    if (rc == 0) {
        torture_pause();
        bool sent = send_requests(&fixture);
        torture_resume();
        rc = sent ? wait_for_responses(&fixture) : 98;
    }
    if (rc == 0 && server_connection_count(fixture.server) != 1)
        rc = 97;

    if (fixture.unix_listener)
        unix_listener_quiesce(fixture.unix_listener);
    if (fixture.tcp_listener)
        tcp_listener_quiesce(fixture.tcp_listener);
    if (fixture.server)
        server_quiesce(fixture.server);

    unix_listener_close(&fixture.unix_listener);
    tcp_listener_close(&fixture.tcp_listener);
    server_close(&fixture.server);
    broker_close(&fixture.broker);

    torture_pause();
    clean_up(&fixture);
    torture_resume();
    return rc;
}

int
scenario_unix_listener(void *unused)
{
    (void)unused;
    return run_listener(false);
}

int
scenario_tcp_listener(void *unused)
{
    (void)unused;
    return run_listener(true);
}
