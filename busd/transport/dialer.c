/* SPDX-License-Identifier: Apache-2.0
 * Dialing the other brokers, and explaining why that fails.
 *
 * Each channel to a broker either has a connection, which may still be dialing, or waits until the
 * next dial is due. While no target is known to work, each dial takes the next one, so the channels
 * try several at once. A valid Hello makes one target the `working` one, which all channels then
 * use until a dial to it fails. See "addresses" in docs/design/cluster.md.
 */
#include "base/lock_check.h"
#include "config.h"

#include "transport/dialer.h"

#include "base/check.h"
#include "base/list.h"
#include "base/math.h"
#include "base/trace.h"
#include "protocol/messages.h"
#include "transport/internal.h"
#include "transport/resolver.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    REDIAL_MS_MIN = 20, /* doubles with each failure */
    REDIAL_MS_MAX = 250,
    FAILURES_BEFORE_LOGGING = 4, /* restarts and joins cause a few */
    SLOW_LOOKUP_MS = 2000,       /* a look-up that holds up a dial for this long is a fault */
    TARGETS_MAX = (1 + TRANSPORT_BOOTSTRAP_MAX) * RESOLVER_ADDRESSES_MAX + 1,
};

/** A broker that this one dials. */
struct remote_broker {
    struct remote_broker *next;
    struct member listed;
    struct resolver address;    /* the listed one, or a newer one that the broker has announced */
    struct tcp_address source;  /* if that is a name: where it has last connected from, or zeros */
    struct tcp_address working; /* the target to use until it fails, or zeros */
    size_t dial_count;          /* selects the next target */
    bool is_optional;           /* see dialer_set_optional() */
    bool is_failure_logged;     /* since the last control connection */
    struct redial {
        uint64_t connection; /* 0 while waiting to dial */
        int64_t due_ms;
        int64_t failures; /* in a row */
    } channels[PEER_CHANNELS];
    /* The most informative of the last failures at each of its own addresses. */
    struct {
        struct tcp_address target;
        enum dial_failure kind;
        char reason[ERR_TEXT_BYTES_MAX];
    } failure;
    char listen_error[ERR_TEXT_BYTES_MAX]; /* from its last Hello */
    char fault[ERR_TEXT_BYTES_MAX];        /* see transport_check_address() */
};

/** The peer thread changes the list of brokers and their `fault` with transport.lock held. */
struct dialer {
    struct transport *transport;
    struct remote_broker *brokers;
    size_t optional_count; /* see dialer_set_optional(); both are protected by transport.lock */
    int32_t optional[TRANSPORT_PEERS_MAX];
    size_t bootstrap_count;
    struct resolver bootstrap[];
};

struct targets {
    size_t count;
    struct tcp_address all[TARGETS_MAX];
};

static bool
is_same_address(const struct tcp_address *a, const struct tcp_address *b)
{
    return a->port == b->port && strcmp(a->host, b->host) == 0;
}

/** Returns true if a connection with the broker is established; with `outbound`, one to it. */
static bool
is_connected(const struct dialer *dialer, const struct remote_broker *broker, bool outbound)
{
    for (const struct peer_connection *at = dialer->transport->connections; at; at = at->hh.next)
        if (at->node == broker->listed.node && at->was_established && (at->outbound || !outbound))
            return true;
    return false;
}

/* ---- the brokers ----------------------------------------------------------------------------- */

int
dialer_new(struct transport *transport, const struct transport_options *options)
{
    MUST(options->bootstrap_count <= TRANSPORT_BOOTSTRAP_MAX);
    struct dialer *dialer =
        calloc(1, sizeof *dialer + options->bootstrap_count * sizeof *dialer->bootstrap);
    if (!dialer)
        return err_no_memory();

    /* The list may include this broker's own address, which is left out. */
    dialer->transport = transport;
    for (size_t i = 0; i < options->bootstrap_count; i++) {
        const struct transport_address *server = &options->bootstrap[i];
        if (server->port != options->port || strcmp(server->host, options->host) != 0)
            resolver_set(&dialer->bootstrap[dialer->bootstrap_count++], server->host, server->port);
    }

    transport->dialer = dialer;
    return 0;
}

static struct remote_broker *
find_broker(const struct dialer *dialer, int32_t node)
{
    struct remote_broker *broker;
    LL_SEARCH_SCALAR(dialer->brokers, broker, listed.node, node);
    return broker;
}

static void
remove_broker(struct dialer *dialer, struct remote_broker *broker)
{
    struct transport *transport = dialer->transport;
    for (struct peer_connection *at = transport->connections; at; at = at->hh.next) {
        pthread_mutex_lock(&at->lock);
        if (at->node == broker->listed.node)
            peer_connection_close(at, "its key is no longer that of a member");
        pthread_mutex_unlock(&at->lock);
    }

    pthread_mutex_lock(&transport->lock);
    LL_DELETE(dialer->brokers, broker);
    pthread_mutex_unlock(&transport->lock);
    resolver_fini(&broker->address);
    free(broker);
}

void
dialer_free(struct dialer *dialer)
{
    while (dialer && dialer->brokers)
        remove_broker(dialer, dialer->brokers);
    for (size_t i = 0; dialer && i < dialer->bootstrap_count; i++)
        resolver_fini(&dialer->bootstrap[i]);
    free(dialer);
}

/** Returns NULL without memory, and makes the next run try again. */
static struct remote_broker *
add_broker(struct dialer *dialer, const struct member *member)
{
    struct remote_broker *broker = calloc(1, sizeof *broker);
    pthread_mutex_lock(&dialer->transport->lock);
    if (broker) {
        broker->listed.node = member->node;
        LL_PREPEND(dialer->brokers, broker);
    } else {
        dialer->transport->members_changed = true;
    }
    pthread_mutex_unlock(&dialer->transport->lock);
    return broker;
}

static void
set_address(struct remote_broker *broker, const char *host, int32_t port)
{
    if (!resolver_set(&broker->address, host, port))
        return;
    broker->source = broker->working = (struct tcp_address){0};
    broker->failure.kind = DIAL_NOT_FAILED;
}

static bool
is_listed(const struct member_list *list, const struct member *member)
{
    for (size_t i = 0; i < list->count; i++)
        if (list->members[i].node == member->node)
            return memcmp(list->members[i].key, member->key, PEER_KEY_BYTES) == 0;
    return false;
}

void
dialer_set_optional(struct transport *transport, const int32_t *nodes, size_t count)
{
    MUST(count <= TRANSPORT_PEERS_MAX);
    pthread_mutex_lock(&transport->lock);
    memcpy(transport->dialer->optional, nodes, count * sizeof *nodes);
    transport->dialer->optional_count = count;
    transport->members_changed = true;
    pthread_mutex_unlock(&transport->lock);
}

static bool
is_optional(const struct dialer *dialer, int32_t node)
{
    bool is_found = false;
    pthread_mutex_lock(&dialer->transport->lock);
    for (size_t i = 0; i < dialer->optional_count; i++)
        is_found |= dialer->optional[i] == node;
    pthread_mutex_unlock(&dialer->transport->lock);
    return is_found;
}

/** Makes dialer->brokers follow the list of members. */
static void
update_brokers(struct dialer *dialer)
{
    struct transport *transport = dialer->transport;
    struct member_list list;
    pthread_mutex_lock(&transport->lock);
    bool changed = transport->members_changed;
    if (changed)
        list = transport->members;
    transport->members_changed = false;
    pthread_mutex_unlock(&transport->lock);
    if (!changed)
        return;

    /* A broker whose key has changed was replaced. It is removed here, and added again below. */
    struct remote_broker *broker, *next;
    LL_FOREACH_SAFE(dialer->brokers, broker, next)
    if (!is_listed(&list, &broker->listed))
        remove_broker(dialer, broker);

    for (const struct member *member = list.members; member < list.members + list.count; member++) {
        if (member->node == transport->self.node)
            continue;
        if (!(broker = find_broker(dialer, member->node)) && !(broker = add_broker(dialer, member)))
            return;

        /* Adopt the listed address only when it changes. Otherwise it would overwrite a newer one
         * that the broker has announced, and that the metadata does not have yet. */
        if (broker->listed.port != member->port || strcmp(broker->listed.host, member->host) != 0)
            set_address(broker, member->host, member->port);

        memcpy(broker->listed.key, member->key, PEER_KEY_BYTES);
        memcpy(broker->listed.host, member->host, sizeof member->host);
        broker->listed.port = member->port;
        broker->is_optional = is_optional(dialer, member->node);
    }
}

/* ---- targets --------------------------------------------------------------------------------- */

static bool
has_target(const struct targets *targets, const struct tcp_address *target)
{
    for (size_t i = 0; i < targets->count; i++)
        if (is_same_address(&targets->all[i], target))
            return true;
    return false;
}

static void
add_target(struct targets *targets, const struct tcp_address *target)
{
    MUST(targets->count < TARGETS_MAX);
    if (target->port != 0 && !has_target(targets, target))
        targets->all[targets->count++] = *target;
}

static struct tcp_address
get_resolved(const struct resolver *resolver, size_t index)
{
    struct tcp_address target = {.port = resolver->port};
    memcpy(target.host, resolver->addresses.hosts[index], sizeof target.host);
    return target;
}

static bool
is_resolved_to(const struct resolver *resolver, const struct tcp_address *target)
{
    for (size_t i = 0; i < resolver->addresses.count && resolver->port == target->port; i++)
        if (strcmp(resolver->addresses.hosts[i], target->host) == 0)
            return true;
    return false;
}

/* Returns true if any broker is known to be at `target`. */
static bool
is_working(const struct dialer *dialer, const struct tcp_address *target)
{
    for (const struct remote_broker *broker = dialer->brokers; broker; broker = broker->next)
        if (is_same_address(&broker->working, target))
            return true;
    return false;
}

static void
list_targets(
    const struct dialer *dialer, const struct remote_broker *broker, struct targets *targets)
{
    targets->count = 0;
    for (size_t i = 0; i < broker->address.addresses.count; i++) {
        struct tcp_address target = get_resolved(&broker->address, i);
        add_target(targets, &target);
    }
    add_target(targets, &broker->source);

    /* Any member may be at a bootstrap server, unless another has been found there. */
    for (size_t server = 0; server < dialer->bootstrap_count; server++) {
        for (size_t i = 0; i < dialer->bootstrap[server].addresses.count; i++) {
            struct tcp_address target = get_resolved(&dialer->bootstrap[server], i);
            if (!is_working(dialer, &target))
                add_target(targets, &target);
        }
    }
}

/* ---- dialing --------------------------------------------------------------------------------- */

/** Dials without the usual pause, and gives up the dials to other targets than the working one. */
static void
dial_soon(struct dialer *dialer, struct remote_broker *broker)
{
    struct transport *transport = dialer->transport;

    /* Keep a minimal pause. Each Hello leads here, so after an immediate failure, two brokers would
     * otherwise make each other dial in a tight loop. */
    for (int channel = 0; channel < PEER_CHANNELS; channel++)
        broker->channels[channel].due_ms =
            min_i64(broker->channels[channel].due_ms, transport->last_run_ms + REDIAL_MS_MIN);

    /* A dial to a wrong target may hang until its timeout. Detach it from its channel before it is
     * closed, so that it does not count as a failure. */
    for (struct peer_connection *at = transport->connections; at; at = at->hh.next) {
        if (!at->outbound || at->node != broker->listed.node || broker->working.port == 0 ||
            is_same_address(&at->remote, &broker->working))
            continue;
        pthread_mutex_lock(&at->lock);
        if (at->state == CONNECTION_DIALING) {
            broker->channels[at->channel] = (struct redial){0};
            peer_connection_close(at, "the broker is at another address");
        }
        pthread_mutex_unlock(&at->lock);
    }
}

/** Records that the broker has connected from `source`. */
static void
set_source(struct remote_broker *broker, const struct tcp_address *source)
{
    struct tcp_address target = *source;
    target.port = broker->address.port;

    /* With a numeric address, the source adds nothing. A name, however, may not resolve here, or to
     * an old address. So dial back to the source, unless it is unchanged and a target works. */
    if (host_classify(broker->address.host) != HOST_NAME) {
        if (broker->address.addresses.count == 1)
            broker->working = get_resolved(&broker->address, 0);
    } else if (source->port != 0) {
        if (broker->working.port == 0 || !is_same_address(&broker->source, &target))
            broker->working = target;
        broker->source = target;
    }
}

void
dialer_on_hello(
    struct dialer *dialer, const struct peer_connection *connection, const struct peer_hello *hello)
{
    update_brokers(dialer);
    struct remote_broker *broker = find_broker(dialer, hello->node_id);
    if (broker) {
        set_address(broker, hello->host, hello->port);
        snprintf(broker->listen_error, sizeof broker->listen_error, "%s", hello->listen_error);
        if (connection->outbound) {
            broker->working = connection->remote;
            broker->failure.kind = DIAL_NOT_FAILED;
        } else {
            set_source(broker, &connection->remote);
        }
        dial_soon(dialer, broker);
    }

    /* The sender also passes on the addresses of the brokers that it is connected with. Use one
     * only for a broker without a connection, since a broker's own Hello is more reliable. */
    for (int32_t i = 0; i < hello->announcements_count; i++) {
        const struct peer_hello_announcement *other = &hello->announcements[i];
        if (other->node_id != hello->node_id && (broker = find_broker(dialer, other->node_id)) &&
            !is_connected(dialer, broker, false))
            set_address(broker, other->host, other->port);
    }
}

int32_t
dialer_get_announcements(const struct dialer *dialer, struct peer_hello_announcement *announcements)
{
    int32_t count = 0;
    for (const struct remote_broker *broker = dialer->brokers; broker; broker = broker->next)
        if (is_connected(dialer, broker, false))
            announcements[count++] = (struct peer_hello_announcement){
                broker->listed.node, broker->address.host, broker->address.port};
    return count;
}

/**
 * Selects the target of a dial, and starts the look-ups for later ones. Returns zeros if there is
 * none.
 */
static struct tcp_address
select_target(struct dialer *dialer, struct remote_broker *broker, int64_t now_ms)
{
    struct targets targets;
    resolver_refresh(&broker->address, now_ms);
    if (broker->working.port != 0)
        return broker->working;

    for (size_t i = 0; i < dialer->bootstrap_count; i++)
        resolver_refresh(&dialer->bootstrap[i], now_ms);
    list_targets(dialer, broker, &targets);
    return targets.count > 0 ? targets.all[broker->dial_count++ % targets.count]
                             : (struct tcp_address){0};
}

static void
dial(struct dialer *dialer, struct remote_broker *broker, enum peer_channel channel, int64_t now_ms)
{
    struct redial *redial = &broker->channels[channel];
    const struct resolver *address = &broker->address;
    struct tcp_address target = select_target(dialer, broker, now_ms);
    if (target.port == 0 && address->lookup && !address->error) {
        /* The first look-up is still running, and nothing announces its end. Poll it, at growing
         * intervals. */
        redial->due_ms = now_ms + min_i64(1 + (now_ms - address->started_ms) / 2, REDIAL_MS_MAX);
        return;
    }

    struct peer_connection *connection = peer_connection_new(dialer->transport, true);
    if (!connection) {
        redial->due_ms = now_ms + REDIAL_MS_MAX;
        return;
    }

    redial->connection = connection->id;
    pthread_mutex_lock(&connection->lock);
    connection->node = broker->listed.node;
    connection->channel = channel;
    connection->remote = target;
    memcpy(connection->key, broker->listed.key, PEER_KEY_BYTES);

    if (target.port != 0) {
        peer_format_address(connection->address, target.host, target.port);
        /* Hello waits in the queue until the TLS handshake is complete. */
        hello_send(connection, NULL);
        peer_connection_dial(connection);
    } else {
        /* A connection that fails at once reports this like any other failure of a dial. */
        connection->failure = DIAL_NO_ADDRESS;
        peer_connection_close(connection, "the name does not resolve (%s)",
            address->error ? address->error : "it is invalid");
    }
    pthread_mutex_unlock(&connection->lock);
}

/* ---- failures -------------------------------------------------------------------------------- */

/** Keeps one of the failures, so that the report does not alternate between the targets. */
static void
record_failure(struct remote_broker *broker, const struct peer_connection *connection)
{
    const struct resolver *address = &broker->address;

    /* A bootstrap server or a source address is only a guess. A failure there says nothing about
     * this broker, unless the broker itself has answered. */
    if (!is_resolved_to(address, &connection->remote) && connection->failure != DIAL_NO_ADDRESS &&
        connection->failure != DIAL_REJECTED)
        return;

    /* Keep the earlier failure if it says at least as much, and is not outdated. It is outdated by
     * a new result from the same target or, unless the broker itself had answered, when the name no
     * longer leads there. */
    if (connection->failure <= broker->failure.kind &&
        !is_same_address(&connection->remote, &broker->failure.target) &&
        (is_resolved_to(address, &broker->failure.target) || broker->failure.kind == DIAL_REJECTED))
        return;

    broker->failure.target = connection->remote;
    broker->failure.kind = connection->failure;
    memcpy(broker->failure.reason, connection->reason, sizeof connection->reason);
}

static void
log_failure(struct remote_broker *broker)
{
    char address[PEER_ADDRESS_BYTES];
    peer_format_address(address, broker->address.host, broker->address.port);

    if (!broker->is_optional)
        trace(TRACE_WARNING, "cannot connect to broker %d at %s: %s", broker->listed.node, address,
            broker->failure.reason);
    else if (!broker->is_failure_logged)
        trace(TRACE_INFO,
            "cannot connect to broker %d at %s, which has no roles and may be absent: %s",
            broker->listed.node, address, broker->failure.reason);
    broker->is_failure_logged = true;
}

const char *
dialer_on_closed(struct dialer *dialer, const struct peer_connection *connection, int64_t now_ms)
{
    MUST_HOLD(&connection->lock);

    struct remote_broker *broker = find_broker(dialer, connection->node);
    struct redial *redial = broker ? &broker->channels[connection->channel] : NULL;
    /* The broker has been removed, or dial_soon() has abandoned this dial. */
    if (!redial || redial->connection != connection->id)
        return NULL;

    /* The pause doubles with each failed dial. The limit on the exponent only keeps the shift from
     * overflowing, since the pause has reached REDIAL_MS_MAX by then. */
    int64_t failures = connection->was_established ? 0 : redial->failures + 1;
    int64_t pause_ms = REDIAL_MS_MIN << min_i64(failures, FAILURES_BEFORE_LOGGING);
    *redial =
        (struct redial){.due_ms = now_ms + min_i64(pause_ms, REDIAL_MS_MAX), .failures = failures};
    if (connection->was_established && connection->channel == PEER_CONTROL)
        broker->is_failure_logged = false;
    if (connection->was_established)
        return NULL;

    if (is_same_address(&connection->remote, &broker->working))
        broker->working = (struct tcp_address){0};
    record_failure(broker, connection);

    /* Nothing is recorded yet if only guessed addresses have failed. */
    if (broker->failure.kind == DIAL_NOT_FAILED)
        return NULL;
    /* All channels fail alike, so only one of them logs. */
    if (connection->channel == PEER_CONTROL && failures >= FAILURES_BEFORE_LOGGING)
        log_failure(broker);

    /* Report the failure only when there has been an attempt for each target, since the next one
     * may work. Without any target, there is no such round to wait for. */
    struct targets targets;
    list_targets(dialer, broker, &targets);
    return targets.count == 0 || (size_t)failures % targets.count == 0 ? broker->failure.reason
                                                                       : NULL;
}

/** Returns an error if the address of the broker is at fault, rather than its process or a link. */
static int
find_fault(const struct dialer *dialer, const struct remote_broker *broker, int64_t now_ms)
{
    const struct resolver *address = &broker->address;
    enum dial_failure failure = broker->failure.kind;
    /* This is a fault even while another target works. */
    if (address->error)
        return err_set(
            BUS_ERR_NETWORK_EXCEPTION, "the name does not resolve here (%s)", address->error);

    if (is_connected(dialer, broker, true))
        return 0;
    /* The error is from the broker's last Hello, and is current only while it is connected. */
    if (broker->listen_error[0] && is_connected(dialer, broker, false))
        return err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", broker->listen_error);
    if (address->lookup && address->addresses.count == 0 &&
        now_ms - address->started_ms >= SLOW_LOOKUP_MS)
        return err_set(BUS_ERR_NETWORK_EXCEPTION, "the name service does not answer here");
    if (failure == DIAL_NO_ROUTE || failure == DIAL_OTHER_SERVER)
        return err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", broker->failure.reason);
    return 0;
}

static void
update_fault(const struct dialer *dialer, struct remote_broker *broker, int64_t now_ms)
{
    char address[PEER_ADDRESS_BYTES];
    int rc = find_fault(dialer, broker, now_ms);
    if (rc == 0 && !broker->fault[0])
        return;

    peer_format_address(address, broker->address.host, broker->address.port);
    pthread_mutex_lock(&dialer->transport->lock);
    snprintf(broker->fault, sizeof broker->fault, "%.100s: %.400s", address, err_text());
    if (rc == 0)
        broker->fault[0] = '\0';
    pthread_mutex_unlock(&dialer->transport->lock);
}

int
transport_check_address(struct transport *transport, int32_t node)
{
    pthread_mutex_lock(&transport->lock);
    const struct remote_broker *broker = find_broker(transport->dialer, node);
    int rc =
        broker && broker->fault[0] ? err_set(BUS_ERR_NETWORK_EXCEPTION, "%s", broker->fault) : 0;
    pthread_mutex_unlock(&transport->lock);
    return rc;
}

int64_t
dialer_run(struct dialer *dialer, int64_t now_ms)
{
    int64_t next_ms = INT64_MAX;
    bool is_joining = dialer->transport->self.node < 0;

    update_brokers(dialer);
    for (size_t i = 0; i < dialer->bootstrap_count; i++)
        resolver_poll(&dialer->bootstrap[i], TRACE_WARNING);

    for (struct remote_broker *broker = dialer->brokers; broker; broker = broker->next) {
        resolver_poll(&broker->address, broker->is_optional ? TRACE_DEBUG : TRACE_WARNING);
        /* Repeat a failed look-up even while another target works and nothing is dialed, so that
         * the fault ends when the name resolves again. */
        if (broker->address.error)
            resolver_refresh(&broker->address, now_ms);

        /* A broker that is joining dials only PEER_JOINING, and a member only the other
         * channels. */
        for (enum peer_channel channel = 0; channel < PEER_CHANNELS; channel++) {
            struct redial *redial = &broker->channels[channel];
            if (redial->connection || is_joining != (channel == PEER_JOINING))
                continue;
            if (redial->due_ms <= now_ms)
                dial(dialer, broker, channel, now_ms);
            if (!redial->connection)
                next_ms = min_i64(next_ms, redial->due_ms);
        }

        update_fault(dialer, broker, now_ms);
    }
    return next_ms;
}
