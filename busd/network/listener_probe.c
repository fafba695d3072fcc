/* SPDX-License-Identifier: Apache-2.0
 * Attempts to connect to the Kafka listeners of the other brokers. Each attempt is a new
 * connection, because most firewalls let the established ones pass.
 */
#include "network/listener_probe.h"

#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "config/endpoint.h"
#include "controller/controller.h"
#include "network/connection.h"
#include "network/socket/address.h"
#include "runtime/loop.h"
#include "transport/resolver.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    INTERVAL_MS_MIN = 2000, /* an attempt has one interval, in which TCP repeats a lost SYN */
    PROTOCOLS = 4,          /* with and without TLS and SASL */
};

/** One advertised listener of another broker. */
struct probe {
    struct probe *prev, *next;
    struct listener_probes *all;
    int32_t node;
    int kind; /* the same for the listeners among which placement_locate() moves a client */
    struct endpoint endpoint;
    struct resolver resolver;
    size_t address_index;  /* advances after each failure, as in a client */
    int fd;                /* of the attempt in progress, or -1 */
    struct loop_fd *watch; /* likewise, or NULL */
    size_t failures;       /* since the last success */
    int error;             /* the errno of the last failure, unless the name has no address */
};

struct listener_probes {
    struct server *server;
    struct loop_timer *timer;
    struct probe *probes;
    bool lacks_listener;
    bool was_reached[PROTOCOLS * LISTENERS_MAX]; /* by probe.kind */
};

/* ---- one listener ---------------------------------------------------------------------------- */

static void
close_attempt(struct probe *probe)
{
    loop_fd_free(&probe->watch);
    if (probe->fd >= 0)
        close(probe->fd);
    probe->fd = -1;
}

static void
finish_attempt(struct probe *probe, int error)
{
    close_attempt(probe);
    probe->error = error;
    if (error == 0) {
        probe->failures = 0;
        probe->all->was_reached[probe->kind] = true;
        return;
    }
    probe->failures++;
    probe->address_index++;
}

static void
on_connected(void *context, unsigned what)
{
    struct probe *probe = context;
    int error = 0;
    (void)what;
    if (getsockopt(probe->fd, SOL_SOCKET, SO_ERROR, &error, &(socklen_t){sizeof error}) < 0)
        error = errno;
    finish_attempt(probe, error);
}

/**
 * Makes the kernel delay the last packet of the handshake, and send a reset in its place on
 * close(). The other broker then has no connection to accept, count or limit.
 */
static void
omit_last_ack(int fd)
{
    setsockopt(fd, IPPROTO_TCP, TCP_QUICKACK, &(int){0}, sizeof(int));
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1}, sizeof(struct linger));
}

/** Returns 0, or an errno that concerns the listener. A lack of resources here omits the attempt.
 */
static int
start_connecting(struct probe *probe, const char *host)
{
    struct endpoint numeric = {.port = probe->endpoint.port};
    struct address address;
    memcpy(numeric.host, host, HOST_NUMERIC_BYTES);
    if (address_resolve(&numeric, &address) < 0)
        return EADDRNOTAVAIL;

    probe->fd = socket(address.any.sa_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (probe->fd < 0)
        return errno == EAFNOSUPPORT ? errno : 0;
    omit_last_ack(probe->fd);
    if (connect(probe->fd, &address.any, address.bytes) < 0 && errno != EINPROGRESS)
        return errno;

    struct loop *loop = probe->all->server->options.loop;
    if (loop_fd_new(loop, probe->fd, on_connected, probe, &probe->watch) < 0)
        close_attempt(probe);
    else
        loop_fd_set_events(probe->watch, LOOP_WRITABLE);
    return 0;
}

static void
start_attempt(struct probe *probe)
{
    const struct resolved_addresses *addresses = &probe->resolver.addresses;
    /* The previous attempt has had a whole interval. */
    if (probe->fd >= 0)
        finish_attempt(probe, ETIMEDOUT);

    /* After a failure, look the name up again, since the broker may have moved. */
    resolver_poll(&probe->resolver, TRACE_WARNING);
    if (addresses->count == 0 || probe->failures > 0)
        resolver_refresh(&probe->resolver, loop_now_ms(probe->all->server->options.loop));

    int error = probe->resolver.error ? EADDRNOTAVAIL : 0;
    if (addresses->count > 0)
        error = start_connecting(probe, addresses->hosts[probe->address_index % addresses->count]);
    if (error)
        finish_attempt(probe, error);
}

/**
 * Returns true if a listener that should be reachable is not. Every address must have failed, and
 * one of them twice, so that a quick restart does not count.
 */
static bool
is_blocked(const struct probe *probe)
{
    return probe->all->was_reached[probe->kind] &&
           probe->failures > probe->resolver.addresses.count;
}

static const struct probe *
find_blocked(const struct listener_probes *all, int32_t node)
{
    for (const struct probe *probe = all->probes; probe; probe = probe->next)
        if (probe->node == node && is_blocked(probe))
            return probe;
    return NULL;
}

/* ---- all listeners --------------------------------------------------------------------------- */

static void
free_probes(struct probe *probes)
{
    for (struct probe *next; probes; probes = next) {
        next = probes->next;
        close_attempt(probes);
        resolver_fini(&probes->resolver);
        free(probes);
    }
}

/** Takes the probe of a listener out of `*old`, or creates one. Returns NULL if out of memory. */
static struct probe *
take_probe(struct probe **old, int32_t node, int kind, const struct endpoint *endpoint)
{
    struct probe *probe;
    for (probe = *old; probe; probe = probe->next)
        if (probe->node == node && probe->kind == kind && probe->endpoint.port == endpoint->port &&
            strcmp(probe->endpoint.host, endpoint->host) == 0) {
            DL_DELETE(*old, probe);
            return probe;
        }

    if (!(probe = malloc(sizeof *probe)))
        return NULL;
    *probe = (struct probe){.node = node, .kind = kind, .endpoint = *endpoint, .fd = -1};
    resolver_set(&probe->resolver, endpoint->host, endpoint->port);
    return probe;
}

static void
probe_broker(struct listener_probes *all, struct probe **old, const struct node_info *node)
{
    struct endpoint listeners[LISTENERS_MAX];
    int count = endpoint_parse_list(node->addresses.listeners, listeners), ranks[PROTOCOLS] = {0};
    for (int i = 0; i < count; i++) {
        if (endpoint_is_loopback(listeners[i].host))
            continue;

        /* Listeners of different brokers correspond if they have the same protocol, and the same
         * position among those with that protocol. */
        int protocol = 2 * listeners[i].tls + listeners[i].sasl;
        int kind = protocol * LISTENERS_MAX + ranks[protocol]++;
        struct probe *probe = take_probe(old, node->id, kind, &listeners[i]);
        if (!probe)
            continue;
        probe->all = all;
        DL_APPEND(all->probes, probe);
        start_attempt(probe);
    }
}

static void
on_timer(void *context)
{
    struct listener_probes *all = context;
    struct controller *controller = all->server->options.controller;
    const struct metadata_image *image = &controller->image;
    struct blocked_brokers blocked = {0};

    /* Rebuild the list from the metadata. The probes of listeners that still exist keep their
     * history, and the others remain in `old`. */
    struct probe *old = all->probes;
    all->probes = NULL;
    for (const struct node_info *node = image->nodes; node < image->nodes + image->node_count;
         node++) {
        /* A broker that is down or cut off is already reported for that, and is not probed. */
        if (node->id != image->local_node && server_can_tunnel(all->server, node->id))
            probe_broker(all, &old, node);
        if (node->id == image->local_node ? all->lacks_listener : !!find_blocked(all, node->id))
            blocked.nodes[blocked.count++] = node->id;
    }
    free_probes(old);

    controller_report_blocked(controller, &blocked);

    int64_t session_ms = settings_int(&image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    loop_timer_start(all->timer, max_i64(session_ms, INTERVAL_MS_MIN), 0);
}

int
listener_probes_open(struct server *server, bool lacks_listener, struct listener_probes **probes)
{
    *probes = calloc(1, sizeof **probes);
    if (!*probes)
        return err_no_memory();
    (*probes)->server = server;
    (*probes)->lacks_listener = lacks_listener;

    int rc = loop_timer_new(server->options.loop, on_timer, *probes, &(*probes)->timer);
    if (rc < 0)
        listener_probes_close(probes);
    else
        loop_timer_start((*probes)->timer, INTERVAL_MS_MIN, 0);
    return rc;
}

int
listener_probes_check(const struct listener_probes *probes, int32_t node)
{
    const struct probe *probe = probes ? find_blocked(probes, node) : NULL;
    if (!probe)
        return 0;
    char address[ENDPOINT_TEXT_BYTES];
    endpoint_format(&probe->endpoint, address);
    return err_set(BUS_ERR_NETWORK_EXCEPTION, "Kafka listener %s: %s", address,
        probe->resolver.addresses.count > 0 ? strerror(probe->error) : "the name does not resolve");
}

void
listener_probes_close(struct listener_probes **probes)
{
    if (!*probes)
        return;
    loop_timer_free(&(*probes)->timer);
    free_probes((*probes)->probes);
    free(*probes);
    *probes = NULL;
}
