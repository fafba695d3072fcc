/* SPDX-License-Identifier: Apache-2.0
 * The TCP listener: binding endpoints, accepting connections and identifying clients.
 * See docs/design/requests.md and docs/design/security.md.
 *
 * A Kafka client connects to each broker itself, but cannot reach the loopback endpoint of another
 * host. A loopback endpoint therefore opens a tunnel port for each such broker, and advertises that
 * instead. A connection to it is admitted here, and served by the other broker (tunnel.h).
 */
#include "network/tcp_listener.h"

#include "api/request/placement.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/trace.h"
#include "config/endpoint.h"
#include "controller/controller.h"
#include "metadata/record.h"
#include "network/connection.h"
#include "network/listener_probe.h"
#include "network/socket/address.h"
#include "network/socket/tcp_peer_uid.h"
#include "network/socket/tls.h"
#include "network/watchdog.h"
#include "runtime/host.h"
#include "runtime/loop.h"
#include "runtime/task.h"

#include <errno.h>
#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum {
    SUBJECT_BYTES_MAX = API_PRINCIPAL_BYTES - sizeof "User:",
    TEXT_BYTES = LISTENERS_MAX * (ADDRESS_TEXT_BYTES + 1),
    TUNNEL_PORT_OFFSET = 10000, /* broker 2 gets port 19094 for an endpoint on port 9092 */
    EPHEMERAL_PORT_MIN = 32768, /* Linux's default */
};

/** A further port of a loopback endpoint, whose clients are served by another broker. */
struct tunnel_port {
    struct tunnel_port *prev, *next;
    struct tcp_endpoint *endpoint;
    struct loop_fd *watch;
    int32_t node;
    int port;
    int fd;
};

struct tcp_endpoint {
    struct tcp_listener *listener;
    struct endpoint spec;
    const struct endpoint *advertised; /* NULL if advertised.listeners has no entry */
    struct address address;            /* bound address */
    struct loop_fd *watch;
    struct tunnel_port *tunnel_ports;
    char name[ENDPOINT_TEXT_BYTES];
    int fd;
    int listen_errno; /* why `fd` is -1, or 0 */
};

struct tcp_listener {
    struct server *server;
    struct tcp_endpoint endpoints[LISTENERS_MAX];
    struct endpoint advertised[LISTENERS_MAX];
    struct tls *tls;                /* NULL if no endpoint uses TLS */
    struct loop_timer *pause;       /* ends a pause in accepting; NULL if no endpoint uses TLS */
    struct listener_probes *probes; /* of the other brokers; NULL on a single broker */
    int count;                      /* endpoints in use */
    bool is_default;                /* the listeners setting is not set */
    char addresses[TEXT_BYTES];     /* bound addresses, comma-separated */
};

/** A TCP connection. */
struct tcp_connection {
    struct connection connection; /* must be first */
    struct tcp_endpoint *endpoint;
    struct listener_info info; /* target of session.listener */
    struct tls_events events;
    struct task resume; /* target of events.resume */
    char host[ADDRESS_TEXT_BYTES];
    char address[ADDRESS_TEXT_BYTES + 1];
};

/* ---- TLS ------------------------------------------------------------------------------------ */

/** Makes a certificate's subject the principal. Returns 0 or SASL_AUTHENTICATION_FAILED. */
static int
set_certificate_principal(struct session *session, const char *subject)
{
    if (subject[0] == '\0' || strlen(subject) > SUBJECT_BYTES_MAX)
        return err_set(BUS_ERR_SASL_AUTHENTICATION_FAILED,
            "the subject of the client certificate is empty or longer than %d bytes; issue a "
            "certificate with another subject",
            SUBJECT_BYTES_MAX);
    snprintf(session->principal, sizeof session->principal, "User:%s", subject);
    memcpy(session->account, session->principal, sizeof session->account);
    return 0;
}

/**
 * A Kafka client connects again to the host that the broker advertises, and expects that host in
 * the certificate. A single broker that knows no name for itself would advertise a numeric address,
 * so it returns the name that this client has dialed. In a cluster, that name may lead to any
 * broker.
 */
static void
advertise_dialed_name(struct tcp_connection *tcp)
{
    const struct connection *c = &tcp->connection;
    bool advertises_address = tcp->info.host == tcp->host;
    if (!advertises_address || tcp->info.loopback ||
        controller_is_member(c->server->options.controller))
        return;

    const char *name = tls_server_name(&c->stream);
    if (name)
        tcp->info.host = name;
}

/** Takes the principal from the client certificate, unless the listener also requires SASL. */
static void
on_tls_established(void *context, const char *subject)
{
    struct tcp_connection *tcp = context;
    struct connection *c = &tcp->connection;

    advertise_dialed_name(tcp);

    int rc = subject && !tcp->info.sasl ? set_certificate_principal(&c->session, subject) : 0;
    if (rc < 0 || connection_complete_login(c) < 0)
        connection_fail(c, err_text());
}

static void
on_tls_failed(void *context, const char *why)
{
    struct tcp_connection *tcp = context;
    connection_fail(&tcp->connection, why);
}

static void
on_tls_step_done(void *context)
{
    connection_resume(context);
}

static int
begin_tls(struct tcp_connection *tcp)
{
    struct connection *c = &tcp->connection;
    tcp->events = (struct tls_events){on_tls_established, on_tls_failed, tcp, &tcp->resume};
    int rc = task_init(&tcp->resume, c->server->options.tasks, TASK_REQUEST, on_tls_step_done, c);
    return rc < 0 ? rc : tls_begin(tcp->endpoint->listener->tls, &tcp->events, &c->stream);
}

static void
end_tls(struct connection *c)
{
    tls_finish(&c->stream);
    task_fini(&((struct tcp_connection *)c)->resume);
}

/* ---- identity and limits of TCP clients ------------------------------------------------------ */

static uint16_t
advertised_port(const struct tcp_endpoint *endpoint)
{
    return endpoint->advertised && endpoint->advertised->port ? endpoint->advertised->port
                                                              : address_port(&endpoint->address);
}

static struct listener_info
describe_listener(const struct tcp_endpoint *endpoint, const char *host)
{
    const char *given = endpoint->spec.host;
    if (host_classify(given) == HOST_NAME || strcmp(given, "localhost") == 0)
        host = given;
    return (struct listener_info){
        .name = endpoint->name,
        .host = endpoint->advertised ? endpoint->advertised->host : host,
        .port = advertised_port(endpoint),
        .is_advertised = endpoint->advertised != NULL,
        .loopback = address_is_loopback(&endpoint->address),
        .tls = endpoint->spec.tls,
        .sasl = endpoint->spec.sasl,
    };
}

/**
 * Describes the listener for this client. Unless the settings give a name or an advertised address,
 * its host is the address that the client connected to, which it can certainly reach.
 */
static int
fill_listener_info(struct tcp_connection *tcp)
{
    const struct tcp_endpoint *endpoint = tcp->endpoint;
    struct address local;
    int rc = address_local(tcp->connection.stream.fd, &local);
    if (rc < 0)
        return rc;
    address_host(&local, tcp->host);
    tcp->info = describe_listener(endpoint, tcp->host);
    return 0;
}

/**
 * Checks that a client of a default endpoint runs as busd's own user. `lookup` and `uid` are the
 * results of tcp_peer_uid_read(). Root is not admitted, because a forwarder that runs as root would
 * let in every user. Returns 0, NETWORK_EXCEPTION without a message if the client left without
 * sending anything, or another negative error.
 */
static int
check_own_user(const struct connection *c, int lookup, uid_t uid)
{
    static const char hint[] = "the default listener admits only busd's own user; set "
                               "listeners=127.0.0.1:9092 to admit all local users";
    int waiting = 0;

    if (lookup == TCP_PEER_UID_KNOWN && uid == geteuid())
        return 0;
    if (lookup == TCP_PEER_UID_KNOWN)
        return err_set(BUS_ERR_PERMISSION, "%s: %s", c->name, hint);
    if (lookup < 0)
        return err_hint(err_prefix(lookup, "cannot determine the user of %s", c->name), "%s", hint);
    if (lookup == TCP_PEER_UID_REMOTE)
        return err_set(BUS_ERR_PERMISSION, "cannot determine the user of %s: %s", c->name, hint);

    /* A port scan or a health check has sent nothing, and is closed without a log line. */
    if (ioctl(c->stream.fd, SIOCINQ, &waiting) == 0 && waiting == 0)
        return -BUS_ERR_NETWORK_EXCEPTION;
    return err_set(BUS_ERR_PERMISSION,
        "%s sent requests and disconnected before its user could be determined: %s", c->name, hint);
}

/**
 * Looks up the user of a local client, for admission to a default endpoint, for accounting and for
 * authorize_socket_owner(). That user is not the principal, because any forwarder lends its own uid
 * to its clients.
 */
static int
identify_local_user(
    struct connection *c, const struct tcp_listener *listener, const struct address *client)
{
    uid_t uid = (uid_t)-1;
    int lookup = tcp_peer_uid_read(c->stream.fd, &uid);
    if (lookup == TCP_PEER_UID_KNOWN) {
        size_t used = strlen(c->name);
        snprintf(c->name + used, sizeof c->name - used, ", uid %u", (unsigned)uid);
        snprintf(c->session.account, sizeof c->session.account, "uid %u", (unsigned)uid);
        if (address_is_loopback(client))
            c->session.owner = (struct socket_owner){.has_uid = true, .uid = uid};
    }

    if (!listener->is_default)
        return 0;
    return check_own_user(c, lookup, uid);
}

/** Names the account of a client with an unknown user, by addresses that it cannot vary freely. */
static void
set_network_account(struct session *session, const struct address *client)
{
    struct address network = *client;
    char host[ADDRESS_TEXT_BYTES] = "localhost";

    /* One host can use all addresses of an IPv6 /64, and any loopback address. */
    if (network.any.sa_family == AF_INET6 && !IN6_IS_ADDR_V4MAPPED(&network.v6.sin6_addr))
        memset(network.v6.sin6_addr.s6_addr + 8, 0, 8);
    if (!address_is_loopback(client))
        address_host(&network, host);
    snprintf(session->account, sizeof session->account, "address %s", host);
}

static int
identify_client(struct connection *c, uint8_t key[ENTITY_KEY_BYTES])
{
    struct tcp_connection *tcp = (struct tcp_connection *)c;
    struct address client;
    int rc = address_peer(c->stream.fd, &client);
    if (rc == 0)
        rc = fill_listener_info(tcp);
    if (rc < 0)
        return rc;

    char host[ADDRESS_TEXT_BYTES];
    address_text(&client, c->name);
    address_host(&client, host);
    snprintf(tcp->address, sizeof tcp->address, "/%s", host);
    address_key(&client, key);

    c->session.address = tcp->address;
    memcpy(&c->session.network, key, sizeof c->session.network);
    c->session.listener = &tcp->info;
    c->session.authenticated = !tcp->info.sasl;
    c->session.uid = (uid_t)-1;

    set_network_account(&c->session, &client);
    return identify_local_user(c, tcp->endpoint->listener, &client);
}

static int get_tunnel_port(struct session *session, int32_t node);

static const struct connection_kind kind = {
    .listener_kind = API_LISTENER_TCP,
    .bytes = sizeof(struct tcp_connection),
    .entity_name = "the address",
    .lingers = true,
    .is_remote = true,
    .identify = identify_client,
    .fini = end_tls,
    .ops = {.respond = connection_respond,
        .pipeline = connection_pipeline,
        .tunnel_port = get_tunnel_port,
        .close = connection_close_later},
};

/* ---- accepting ------------------------------------------------------------------------------ */

/** Sends small responses without delay, and eventually detects clients that have vanished. */
static void
set_socket_options(int fd)
{
    int on = 1;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
}

static int
add_connection(struct tcp_endpoint *endpoint, int32_t routed_to, int fd)
{
    struct connection *c = connection_new(endpoint->listener->server, &kind, fd);
    if (!c)
        return -BUS_ERR_NO_MEMORY;

    struct tcp_connection *tcp = (struct tcp_connection *)c;
    tcp->endpoint = endpoint;
    c->routed_to = routed_to;
    c->stream.handshaking = endpoint->spec.tls;
    set_socket_options(fd);

    int rc = connection_open(c);
    if (rc == 0 && endpoint->spec.tls) {
        rc = begin_tls(tcp);
        if (rc < 0)
            connection_free(c);
    }
    return rc;
}

static void
resume_accepting(void *context)
{
    struct tcp_listener *listener = context;
    for (int i = 0; i < listener->count; i++) {
        struct tcp_endpoint *endpoint = &listener->endpoints[i];
        if (endpoint->watch)
            loop_fd_set_events(endpoint->watch, LOOP_READABLE);
        for (struct tunnel_port *port = endpoint->tunnel_ports; port; port = port->next)
            if (port->watch)
                loop_fd_set_events(port->watch, LOOP_READABLE);
    }
}

static void
accept_client(
    struct tcp_endpoint *endpoint, int32_t routed_to, int listening_fd, struct loop_fd *watch)
{
    struct tcp_listener *listener = endpoint->listener;
    struct server *server = listener->server;

    /* Accept slowly while the handshake thread is overloaded. New clients then wait in the kernel,
     * instead of evicting those whose handshakes have begun. */
    if (endpoint->spec.tls && tls_is_overloaded(listener->tls)) {
        loop_fd_set_events(watch, 0);
        loop_timer_start(listener->pause, TLS_ACCEPT_PAUSE_MS, 0);
    }

    int fd = server_accept(server, listening_fd);
    /* This broker's lease has just ended, so its metadata may be old. Make the client try
     * another. */
    if (fd >= 0 && watchdog_rejects_clients(server->watchdog)) {
        close(fd);
        return;
    }

    int rc = fd >= 0 ? add_connection(endpoint, routed_to, fd) : 0;
    /* NETWORK_EXCEPTION is a client that has left without sending anything, such as a port scan. */
    if (rc < 0 && rc != -BUS_ERR_NETWORK_EXCEPTION)
        server_log("connection rejected", err_text());
}

static void
on_accept(void *context, unsigned what)
{
    struct tcp_endpoint *endpoint = context;
    (void)what;
    accept_client(endpoint, -1, endpoint->fd, endpoint->watch);
}

static void
on_tunnel_accept(void *context, unsigned what)
{
    struct tunnel_port *port = context;
    (void)what;
    accept_client(port->endpoint, port->node, port->fd, port->watch);
}

/* ---- listening ------------------------------------------------------------------------------ */

static bool
admits_anonymous_remote(
    const struct settings *settings, const struct endpoint *spec, const struct address *address)
{
    bool certified =
        spec->tls && settings_int(settings, BROKER_SSL_CLIENT_AUTH) == TLS_CLIENT_REQUIRED;
    return !spec->sasl && !certified && !address_is_loopback(address);
}

static int
check_endpoint(const struct settings *settings, const struct endpoint *spec)
{
    char name[ENDPOINT_TEXT_BYTES];
    endpoint_format(spec, name);

    struct address address;
    int rc = address_resolve(spec, &address);
    if (rc == 0 && spec->tls)
        rc = err_prefix(tls_check_config(settings), "%s", name);
    if (rc < 0)
        return rc;

    if (!admits_anonymous_remote(settings, spec, &address) ||
        settings_bool(settings, BROKER_ALLOW_ANONYMOUS_REMOTE))
        return 0;
    return err_set(BUS_ERR_INVALID_CONFIG,
        "listener %s would accept unauthenticated clients from the network: use SASL_PLAINTEXT://, "
        "SASL_SSL:// or a loopback address, or set allow.anonymous.remote=true if this is intended",
        name);
}

int
tcp_listener_check_config(const struct settings *settings)
{
    struct endpoint specs[LISTENERS_MAX], advertised_specs[LISTENERS_MAX];
    int count = endpoint_parse_list(settings_text(settings, BROKER_LISTENERS), specs);
    int advertised =
        endpoint_parse_list(settings_text(settings, BROKER_ADVERTISED_LISTENERS), advertised_specs);

    if (count < 0 || advertised < 0)
        return -BUS_ERR_INVALID_CONFIG;
    if (advertised > count)
        return err_set(BUS_ERR_INVALID_CONFIG,
            "advertised.listeners has %d entries, but listeners has only %d", advertised, count);

    int rc = 0;
    for (int i = 0; i < count && rc == 0; i++)
        rc = check_endpoint(settings, &specs[i]);
    return rc;
}

/**
 * Opens a tunnel port. If possible, its number follows from the endpoint and the broker, so that it
 * is the same after a restart.
 */
static int
open_tunnel_port(struct tunnel_port *port)
{
    struct address address = port->endpoint->address;
    int preferred = address_port(&address) + TUNNEL_PORT_OFFSET + port->node;
    address_set_port(&address, (uint16_t)preferred);
    /* An outgoing connection could take a number in the ephemeral range. For such a number, or one
     * that is in use, let the kernel choose the port. */
    port->fd = preferred < EPHEMERAL_PORT_MIN ? address_listen(&address, false) : -1;
    address_set_port(&address, 0);
    if (port->fd < 0 && (port->fd = address_listen(&address, false)) < 0)
        return err_sys(errno, "cannot open a port that leads to broker %d", port->node);

    int rc = address_local(port->fd, &address);
    if (rc == 0)
        rc = loop_fd_new(port->endpoint->listener->server->options.loop, port->fd, on_tunnel_accept,
            port, &port->watch);
    if (rc < 0) {
        close(port->fd);
        return rc;
    }

    loop_fd_set_events(port->watch, LOOP_READABLE);
    port->port = address_port(&address);
    return 0;
}

/** Returns the number of the port that leads to a broker, which it opens if necessary. */
static int
ensure_tunnel_port(struct tcp_endpoint *endpoint, int32_t node)
{
    struct tunnel_port *port;
    for (port = endpoint->tunnel_ports; port; port = port->next)
        if (port->node == node)
            return port->port;

    if (!(port = malloc(sizeof *port)))
        return err_no_memory();
    *port = (struct tunnel_port){.endpoint = endpoint, .node = node};
    int rc = open_tunnel_port(port);
    if (rc < 0) {
        free(port);
        return rc;
    }
    DL_APPEND(endpoint->tunnel_ports, port);
    return port->port;
}

/** Implements session_ops.tunnel_port. */
static int
get_tunnel_port(struct session *session, int32_t node)
{
    struct tcp_connection *tcp = (struct tcp_connection *)session;
    int rc = placement_may_tunnel(&tcp->info)
                 ? ensure_tunnel_port(tcp->endpoint, node)
                 : err_set(BUS_ERR_BROKER_NOT_AVAILABLE,
                       "broker %d has no listener that this client can reach: add one with the "
                       "protocol and the position of %s to its listeners",
                       node, tcp->endpoint->name);
    if (rc < 0)
        server_log(session->name, err_text());
    return rc;
}

/**
 * Opens the ports that were advertised before a restart. A client knows no others if its last
 * metadata omitted this broker, as it does while the broker is fenced.
 */
static void
reopen_tunnel_ports(struct tcp_endpoint *endpoint)
{
    const struct server_options *options = &endpoint->listener->server->options;
    const struct metadata_image *image = &options->controller->image;
    char host[ADDRESS_TEXT_BYTES];
    address_host(&endpoint->address, host);
    struct listener_info info = describe_listener(endpoint, host);

    for (size_t i = 0; i < image->node_count && placement_may_tunnel(&info); i++)
        if (placement_needs_tunnel(options->api, &info, &image->nodes[i]) &&
            ensure_tunnel_port(endpoint, image->nodes[i].id) < 0)
            trace(TRACE_WARNING, "%s", err_text());
}

/**
 * Opens a default endpoint of a broker in a cluster. Several brokers may share a host, so it takes
 * the first free port from the default one on, and the same port for IPv6 as for IPv4.
 */
static int
open_default_socket(struct tcp_endpoint *endpoint)
{
    const struct tcp_endpoint *first = &endpoint->listener->endpoints[0];
    int fd = -1;
    for (int i = 0; fd < 0 && i < (endpoint == first ? CLUSTER_NODES_MAX : 1); i++) {
        address_set_port(&endpoint->address, endpoint == first ? (uint16_t)(endpoint->spec.port + i)
                                                               : address_port(&first->address));
        fd = address_listen(&endpoint->address, false);
    }
    return fd;
}

/** Returns true if the bind failed only because a default endpoint needs IPv6 and there is none. */
static bool
is_optional_ipv6(const struct tcp_endpoint *endpoint, int why)
{
    const struct tcp_listener *listener = endpoint->listener;
    return (why == EADDRNOTAVAIL || why == EAFNOSUPPORT) && listener->addresses[0] != '\0' &&
           listener->is_default;
}

/** Logs a failed bind. It is not fatal, because local clients can still use the Unix socket. */
static void
warn_bind_failed(const struct tcp_endpoint *endpoint, int why)
{
    const char *hint = "set listeners to an address of this machine, or leave it empty";
    if (why == EADDRINUSE)
        hint = "stop the program that uses the port, set listeners to another port, or leave it "
               "empty to disable Kafka clients";
    else if (why == EACCES)
        hint = "set listeners to a port above 1023";
    trace(is_optional_ipv6(endpoint, why) ? TRACE_DEBUG : TRACE_WARNING,
        "cannot listen for Kafka clients on %s: %s; %s", endpoint->name, strerror(why), hint);
}

static int
listen_at(struct tcp_endpoint *endpoint)
{
    struct tcp_listener *listener = endpoint->listener;
    bool all = address_is_all(&endpoint->spec);
    bool may_move = listener->is_default && listener->server->tunnels;
    endpoint->fd =
        may_move ? open_default_socket(endpoint) : address_listen(&endpoint->address, all);
    if (endpoint->fd < 0) {
        endpoint->listen_errno = errno;
        warn_bind_failed(endpoint, errno);
        return 0;
    }

    /* Binding succeeds even if the host does not have the address yet. */
    if (address_check_listener(&endpoint->spec, 0) < 0)
        trace(
            TRACE_WARNING, "cannot accept Kafka clients on %s yet: %s", endpoint->name, err_text());

    int rc = address_local(endpoint->fd, &endpoint->address);
    if (rc == 0)
        rc = loop_fd_new(
            listener->server->options.loop, endpoint->fd, on_accept, endpoint, &endpoint->watch);
    if (rc < 0)
        return rc;
    loop_fd_set_events(endpoint->watch, LOOP_READABLE);

    if (listener->server->tunnels)
        reopen_tunnel_ports(endpoint);

    char text[ADDRESS_TEXT_BYTES];
    address_text(&endpoint->address, text);
    size_t used = strlen(listener->addresses);
    snprintf(listener->addresses + used, sizeof listener->addresses - used, "%s%s",
        used > 0 ? "," : "", text);
    return 0;
}

static int
open_tls(struct tcp_listener *listener)
{
    const struct server_options *options = &listener->server->options;
    int rc = loop_timer_new(options->loop, resume_accepting, listener, &listener->pause);
    return rc < 0 ? rc : tls_open(options->settings, &listener->tls);
}

static int
add_endpoint(struct tcp_listener *listener, const struct endpoint *spec, int advertised)
{
    struct tcp_endpoint *endpoint = &listener->endpoints[listener->count++];
    *endpoint = (struct tcp_endpoint){.listener = listener, .spec = *spec, .fd = -1};
    endpoint_format(spec, endpoint->name);
    if (listener->count <= advertised)
        endpoint->advertised = &listener->advertised[listener->count - 1];

    int rc = address_resolve(spec, &endpoint->address);
    if (rc == 0 && spec->tls && !listener->tls)
        rc = err_prefix(open_tls(listener), "%s", endpoint->name);
    if (rc < 0)
        return rc;

    /* A name in a listener stands for all addresses, which the operator may not expect. */
    if (spec->host[0] && address_is_all(spec) &&
        admits_anonymous_remote(listener->server->options.settings, spec, &endpoint->address))
        trace(TRACE_WARNING,
            "listener %s accepts unauthenticated clients on all addresses of this host; to "
            "restrict it, give a numeric address instead of the name",
            endpoint->name);
    return listen_at(endpoint);
}

static int
add_endpoints(struct tcp_listener *listener)
{
    const struct settings *settings = listener->server->options.settings;
    struct endpoint specs[LISTENERS_MAX];
    int count = endpoint_parse_list(settings_text(settings, BROKER_LISTENERS), specs);
    int advertised = endpoint_parse_list(
        settings_text(settings, BROKER_ADVERTISED_LISTENERS), listener->advertised);
    MUST(advertised >= 0 && advertised <= count);

    int rc = 0;
    for (int i = 0; i < count && rc == 0; i++)
        rc = add_endpoint(listener, &specs[i], advertised);
    return rc;
}

/** Returns true if an endpoint for clients on other hosts could not be opened. */
static bool
lacks_network_endpoint(const struct tcp_listener *listener)
{
    for (int i = 0; i < listener->count; i++)
        if (listener->endpoints[i].fd < 0 && !address_is_loopback(&listener->endpoints[i].address))
            return true;
    return false;
}

int
tcp_listener_open(struct server *server, struct tcp_listener **listener)
{
    *listener = NULL;
    struct tcp_listener *l = calloc(1, sizeof *l);
    if (!l)
        return err_no_memory();
    l->server = server;
    l->is_default =
        settings_source(server->options.settings, BROKER_LISTENERS) == SETTING_FROM_DEFAULT;

    int rc = add_endpoints(l);
    if (rc == 0 && server->tunnels)
        rc = listener_probes_open(server, lacks_network_endpoint(l), &l->probes);
    if (rc < 0) {
        tcp_listener_close(&l);
        return rc;
    }
    *listener = l;
    return 0;
}

void
tcp_listener_quiesce(struct tcp_listener *listener)
{
    for (int i = 0; i < listener->count; i++) {
        struct tcp_endpoint *endpoint = &listener->endpoints[i];
        loop_fd_free(&endpoint->watch);
        for (struct tunnel_port *port = endpoint->tunnel_ports; port; port = port->next)
            loop_fd_free(&port->watch);
    }
}

void
tcp_listener_close(struct tcp_listener **listener)
{
    struct tcp_listener *l = *listener;
    if (!l)
        return;

    tcp_listener_quiesce(l);
    for (int i = 0; i < l->count; i++) {
        if (l->endpoints[i].fd >= 0)
            close(l->endpoints[i].fd);
        for (struct tunnel_port *port = l->endpoints[i].tunnel_ports, *next; port; port = next) {
            next = port->next;
            close(port->fd);
            free(port);
        }
    }

    listener_probes_close(&l->probes);
    loop_timer_free(&l->pause);
    tls_close(&l->tls);
    free(l);
    *listener = NULL;
}

int
tcp_listener_check(const struct tcp_listener *listener)
{
    int rc = 0;
    for (int i = 0; i < listener->count && rc == 0 && !listener->is_default; i++) {
        const struct tcp_endpoint *endpoint = &listener->endpoints[i];
        rc = err_prefix(address_check_listener(&endpoint->spec, endpoint->listen_errno),
            "cannot accept Kafka clients on %s", endpoint->name);
    }
    return rc;
}

int
tcp_listener_check_certificate(const struct tcp_listener *listener)
{
    return listener->tls ? tls_check_dates(listener->tls) : 0;
}

int
tcp_listener_check_broker(const struct tcp_listener *listener, int32_t node)
{
    return listener_probes_check(listener->probes, node);
}

void
tcp_listener_reload(struct tcp_listener *listener)
{
    if (!listener->tls)
        return;
    int rc = tls_reload(listener->tls, listener->server->options.settings);
    if (rc < 0)
        trace(TRACE_ERROR, "cannot reload the TLS certificates, keeping the current ones: %s",
            err_text());
    else
        trace(TRACE_INFO, "reloaded the TLS certificates");
}

const char *
tcp_listener_addresses(const struct tcp_listener *listener)
{
    return listener->addresses;
}

void
tcp_listener_advertise(const struct tcp_listener *listener, struct node_addresses *addresses)
{
    size_t used = 0;
    const struct settings *settings = listener->server->options.settings;
    bool is_behind_nat = *settings_text(settings, BROKER_CLUSTER_ADVERTISED_LISTENER) != '\0';
    addresses->listeners[0] = '\0';

    for (int i = 0; i < listener->count && addresses->host[0]; i++) {
        const struct tcp_endpoint *endpoint = &listener->endpoints[i];
        struct endpoint entry = endpoint->spec;
        entry.port = advertised_port(endpoint);

        if (endpoint->advertised)
            memcpy(entry.host, endpoint->advertised->host, sizeof entry.host);
        else if (is_behind_nat && address_is_loopback(&endpoint->address))
            continue; /* not the loopback interface of the advertised host */
        if (host_classify(entry.host) == HOST_WILDCARD)
            snprintf(entry.host, sizeof entry.host, "%s", addresses->host);

        char text[ENDPOINT_TEXT_BYTES];
        endpoint_format(&entry, text);
        /* Omit an endpoint that could not be opened, or that does not fit into the list. */
        if (endpoint->fd >= 0 && used + 1 + strlen(text) < sizeof addresses->listeners)
            used += (size_t)snprintf(addresses->listeners + used,
                sizeof addresses->listeners - used, "%s%s", used > 0 ? "," : "", text);
    }
}
