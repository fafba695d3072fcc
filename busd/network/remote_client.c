/* SPDX-License-Identifier: Apache-2.0
 * Describing a client to another broker, and the connections of the clients of other brokers.
 */
#include "network/remote_client.h"

#include "api/api.h"
#include "api/request/authorize.h"
#include "api/request/placement.h"
#include "api/request/request.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/boot.h"
#include "network/connection.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/** The connection of a client of another broker. */
struct remote_connection {
    struct connection connection; /* must be first */
    struct remote_client client;  /* target of session.remote */
    struct listener_info info;    /* target of session.listener, for a Kafka client */
    char address[64];
};

/* ---- at the origin --------------------------------------------------------------------------- */

int
remote_client_describe(struct connection *c, struct peer_tunnel_open *message)
{
    const struct api *api = c->server->options.api;
    struct session *session = &c->session;
    message->address = session->address;
    if (!session->is_forwarded)
        message->boot = boot_stamp(&api->deps.controller->image);
    message->is_tcp = session->listener != NULL;

    if (message->is_tcp) {
        const struct socket_owner *owner = authorize_socket_owner(api, session);
        message->owner = owner->principal;
        message->is_owner_admin = owner->is_admin;
        message->principal = session->principal;
        message->account = session->account;
        message->is_tls = session->listener->tls;
        message->is_sasl = session->listener->sasl;
        return 0;
    }

    struct remote_client client;
    if (authorize_describe(api, session, &client) < 0)
        return -BUS_ERR_NO_MEMORY;
    message->principal = message->account = authorize_principal(api, session);
    message->groups = client.groups;
    message->groups_count = client.group_count;
    message->is_self = client.is_self;
    message->is_admin = client.is_admin;
    message->pid = (int32_t)session->pid;
    message->is_forwarded = session->is_forwarded;
    message->forwarded_pid = session->forwarded_pid;
    return 0;
}

void
remote_client_list_brokers(
    struct connection *c, struct broker_list *list, struct peer_tunnel_brokers *message)
{
    const struct controller *controller = c->server->options.controller;
    message->brokers = list->entries;
    for (size_t i = 0; i < controller->image.node_count && i < CLUSTER_NODES_MAX; i++) {
        struct broker_address *address = &list->addresses[i];
        placement_locate(c->server->options.api, &c->session, &controller->image.nodes[i], address);
        list->entries[message->brokers_count++] = (struct peer_tunnel_brokers_broker){
            .node_id = address->node, .host = address->host, .port = address->port};
    }
}

int
remote_client_note_login(struct connection *c, const char *account)
{
    if (c->logged_in)
        return 0;
    snprintf(c->session.account, sizeof c->session.account, "%s", account);
    c->session.authenticated = true;
    return connection_complete_login(c);
}

/* ---- at the serving broker ------------------------------------------------------------------- */

/** Accounts a libbus client to its user's name, and a Kafka client to its broker and address. */
static int
identify_client(struct connection *c, uint8_t key[ENTITY_KEY_BYTES])
{
    struct session *session = &c->session;
    char text[API_PRINCIPAL_BYTES + 16];
    if (session->listener) {
        snprintf(text, sizeof text, "%d%s", session->remote->node, session->address);
    } else {
        c->is_admin = api_is_admin(c->server->options.api, session);
        snprintf(text, sizeof text, "%s", session->principal);
    }

    session->network = hash_bytes(text, strlen(text));
    memcpy(key, &session->network, sizeof session->network);
    key[sizeof session->network] = c->is_admin;
    return 0;
}

static void
fini_connection(struct connection *c)
{
    free(((struct remote_connection *)c)->client.brokers);
    free(((struct remote_connection *)c)->client.groups);
}

static const struct connection_kind libbus_kind = {
    .listener_kind = API_LISTENER_UNIX,
    .bytes = sizeof(struct remote_connection),
    .entity_name = "the user",
    .may_idle = true,
    .is_remote = true,
    .identify = identify_client,
    .fini = fini_connection,
    .ops = {.respond = connection_respond, .pipeline = connection_pipeline},
};

static const struct connection_kind kafka_kind = {
    .listener_kind = API_LISTENER_TCP,
    .bytes = sizeof(struct remote_connection),
    .entity_name = "the address",
    .is_remote = true,
    .identify = identify_client,
    .fini = fini_connection,
    .ops = {.respond = connection_respond,
        .pipeline = connection_pipeline,
        .close = connection_close_later},
};

/** Copies a string. Returns false if it does not fit; a shortened name could be another user's. */
static bool
copy_text(char *to, size_t bytes, const char *text)
{
    return (size_t)snprintf(to, bytes, "%s", text) < bytes;
}

/** Fills in the session from the origin's description. Returns false if that is invalid. */
static bool
read_identity(struct remote_connection *remote, const struct peer_tunnel_open *message)
{
    struct connection *c = &remote->connection;
    struct session *session = &c->session;
    struct remote_client *client = &remote->client;
    session->remote = client;
    client->boot = message->boot;
    /* Uids differ between hosts, so only names count here. */
    session->uid = (uid_t)-1;
    session->address = remote->address;

    bool is_named = strncmp(message->principal, "User:", strlen("User:")) == 0;
    if (!copy_text(session->principal, sizeof session->principal, message->principal) ||
        !copy_text(session->account, sizeof session->account, message->account) ||
        !copy_text(session->owner.principal, sizeof session->owner.principal,
            message->owner ? message->owner : "") ||
        !copy_text(remote->address, sizeof remote->address, message->address))
        return false;

    if (message->is_tcp) {
        /* Only loopback listeners have tunnel ports. */
        remote->info = (struct listener_info){.name = "tunnel",
            .host = "",
            .loopback = true,
            .tls = message->is_tls,
            .sasl = message->is_sasl};
        session->listener = &remote->info;
        session->authenticated = !message->is_sasl;
        session->owner.is_admin = message->is_owner_admin;
        /* An anonymous client's account is a uid or an address, which has a meaning only on its own
         * host. Add the broker, so that clients of different hosts do not share an account. Only an
         * account that is the client's principal means the same on every host. */
        if (!is_named || strcmp(message->account, message->principal) != 0)
            snprintf(session->account, sizeof session->account, "%.64s on broker %d",
                message->account, client->node);
        snprintf(c->name, sizeof c->name, "%.46s on broker %d", remote->address + 1, client->node);
        /* An address has Kafka's form, "/192.0.2.1". A Kafka client has no principal if it is
         * anonymous, or has yet to log in here. */
        return remote->address[0] == '/' && (is_named || !message->principal[0]);
    }

    /* A libbus client was identified by the kernel of its own host, and always has a name. */
    session->authenticated = true;
    session->pid = message->pid;
    session->is_forwarded = message->is_forwarded;
    session->forwarded_pid = message->forwarded_pid;
    client->is_self = message->is_self;
    client->is_admin = message->is_admin;
    snprintf(c->name, sizeof c->name, "%.40s, pid %d on broker %d", session->principal,
        message->pid, client->node);
    return is_named;
}

static int
copy_groups(struct remote_client *client, const struct peer_tunnel_open *message)
{
    if (message->is_tcp || message->groups_count <= 0)
        return 0;

    size_t bytes = 0;
    for (int32_t i = 0; i < message->groups_count; i++)
        bytes += sizeof(char *) + strlen(message->groups[i]) + 1;
    client->groups = malloc(bytes);
    if (!client->groups)
        return err_no_memory();

    client->group_count = message->groups_count;
    char *next = (char *)(client->groups + client->group_count);
    for (int i = 0; i < client->group_count; i++) {
        client->groups[i] = next;
        next = mempcpy(next, message->groups[i], strlen(message->groups[i]) + 1);
    }
    return 0;
}

int
remote_client_accept(struct server *server, int32_t node, const struct peer_tunnel_open *message,
    int fd, struct connection **connection)
{
    struct connection *c = connection_new(server, message->is_tcp ? &kafka_kind : &libbus_kind, fd);
    if (!c)
        return -BUS_ERR_NO_MEMORY;

    struct remote_connection *remote = (struct remote_connection *)c;
    remote->client.node = node;
    if (!read_identity(remote, message)) {
        close(fd);
        free(c);
        return err_set(BUS_ERR_INVALID_REQUEST, "broker %d sent an invalid client identity", node);
    }

    int rc = connection_open(c);
    if (rc == 0 && (rc = copy_groups(&remote->client, message)) < 0)
        connection_free(c);
    if (rc == 0)
        *connection = c;
    return rc;
}

int
remote_client_set_brokers(struct connection *c, const struct peer_tunnel_brokers *message)
{
    struct remote_client *client = &((struct remote_connection *)c)->client;
    if (message->brokers_count > CLUSTER_NODES_MAX)
        return err_set(BUS_ERR_INVALID_REQUEST, "broker %d listed too many brokers", client->node);

    struct broker_address *brokers = calloc((size_t)message->brokers_count + 1, sizeof *brokers);
    if (!brokers)
        return err_no_memory();
    for (int32_t i = 0; i < message->brokers_count; i++) {
        brokers[i].node = message->brokers[i].node_id;
        brokers[i].port = message->brokers[i].port;
        snprintf(brokers[i].host, sizeof brokers[i].host, "%s", message->brokers[i].host);
    }

    free(client->brokers);
    client->brokers = brokers;
    client->broker_count = message->brokers_count;
    return 0;
}
