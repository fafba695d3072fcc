/* SPDX-License-Identifier: Apache-2.0
 * Implements transport/transport.h without sockets. A connection is a pair of endpoints with the
 * same id. Each end finds out by itself that the other has closed.
 */
#include "sim/cluster/machine/network.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "protocol/messages.h"
#include "record/crc32c.h"
#include "transport/dialer.h"

#include <stdlib.h>
#include <string.h>

enum {
    CHANNELS = PEER_REPLICATION + 1,
    ENDPOINTS = CHANNELS * NODES * 2,
    WINDOW_BYTES = 2048, /* so small that it fills up */
    RETRANSMIT_MS = 200, /* doubles with each loss of the same packet */
};

struct peer_frame {
    struct transport_event event;
    struct buf bytes;
    int64_t due_ms;
    int64_t written_ms; /* its sender waits for the disk until then */
    int64_t resent_ms;  /* its packet was lost, and nothing arrives until then */
    unsigned large;     /* the STALL_* bit that holds it up, or 0 */
    struct peer_frame *prev, *next;
};

struct endpoint {
    enum peer_channel channel;
    int32_t peer;
    bool is_outbound;
    uint64_t connection;          /* 0 if there is none */
    uint8_t key[PEER_KEY_BYTES];  /* of the peer */
    struct peer_frame *in_flight; /* to this end */
    struct peer_frame *held;      /* likewise; see sim_network_hold_calls() */
    size_t in_flight_bytes;
    int64_t opened_ms, heard_ms;
    bool awaits_window;
};

struct members {
    int64_t index;
    struct {
        bool is_member;
        uint8_t key[PEER_KEY_BYTES];
    } nodes[NODES];
};

struct transport {
    struct sim_host *host;
    struct transport_peer self;
    struct uuid incarnation;
    struct members members;
    struct transport_revocation revocations[TRANSPORT_REVOCATIONS_MAX];
    size_t revocation_count;
    const char *revoked_reason;
    int64_t silence_ms;
    struct endpoint endpoints[ENDPOINTS];
    struct channel {
        struct peer_frame *events;
        void (*wake)(void *context);
        void *context;
    } channels[PEER_CHANNELS];
};

static struct transport *transports[NODES];
static int64_t blocked_until_ms[NODES][NODES], delayed_until_ms[NODES][NODES]; /* from, to */
static int64_t dials_blocked_until_ms[NODES][NODES];
static int64_t control_blocked_until_ms[NODES];
static int64_t (*hold_call)(int32_t from, int32_t to, const struct peer_call_request *request);
static unsigned stall_bits[NODES][NODES];
static uint32_t loss_percent[NODES][NODES];
static int64_t latency_ms[NODES][NODES];
static uint64_t last_connection;

/* ---- endpoints ------------------------------------------------------------------------------- */

static struct endpoint *
endpoint_at(struct transport *t, enum peer_channel channel, int32_t peer, bool is_outbound)
{
    return &t->endpoints[((int)channel * NODES + peer) * 2 + is_outbound];
}

static struct endpoint *
find_endpoint(struct transport *t, uint64_t connection)
{
    for (int i = 0; connection != 0 && i < ENDPOINTS; i++)
        if (t->endpoints[i].connection == connection)
            return &t->endpoints[i];
    return NULL;
}

/** Returns the other end of a connection, or NULL if that has closed. */
static struct endpoint *
other_end(const struct transport *t, const struct endpoint *end)
{
    struct transport *peer = transports[end->peer];
    struct endpoint *other =
        peer ? endpoint_at(peer, end->channel, t->self.node, !end->is_outbound) : NULL;
    return other && other->connection == end->connection ? other : NULL;
}

static struct peer_frame *
new_frame(const struct endpoint *to, enum transport_event_type type)
{
    struct peer_frame *frame = calloc(1, sizeof *frame);
    MUST(frame);
    frame->event = (struct transport_event){.type = type,
        .connection = to->connection,
        .node = to->peer,
        .outbound = to->is_outbound,
        .key = to->key,
        .reason = "the simulated connection has closed",
        .frame = frame};
    return frame;
}

static void
discard_frame(struct peer_frame **list, struct peer_frame *frame)
{
    DL_DELETE(*list, frame);
    buf_fini(&frame->bytes);
    free(frame);
}

static void
add_event(struct transport *t, const struct endpoint *end, struct peer_frame *frame)
{
    struct channel *channel = &t->channels[end->channel];
    frame->event.received_ms = sim_now();
    DL_APPEND(channel->events, frame);
    if (channel->wake)
        channel->wake(channel->context);
}

static void
close_endpoint(struct transport *t, struct endpoint *end)
{
    if (!end || !end->connection)
        return;

    struct endpoint *other = other_end(t, end);
    while (other && other->in_flight && random_chance(60)) /* they were not yet sent */
        discard_frame(&other->in_flight, other->in_flight->prev);
    while (end->held)
        discard_frame(&end->held, end->held);
    while (end->in_flight)
        discard_frame(&end->in_flight, end->in_flight);

    add_event(t, end, new_frame(end, TRANSPORT_CLOSED));
    end->connection = 0;
}

static void
open_endpoint(struct transport *t, struct endpoint *end, const struct transport *peer)
{
    close_endpoint(t, end);
    end->connection = last_connection;
    end->in_flight_bytes = 0;
    end->opened_ms = end->heard_ms = sim_now();
    end->awaits_window = false;
    memcpy(end->key, peer->self.key, sizeof end->key);
    struct peer_frame *frame = new_frame(end, TRANSPORT_CONNECTED);
    frame->event.incarnation = peer->incarnation;
    add_event(t, end, frame);
}

/* ---- the network ----------------------------------------------------------------------------- */

static bool
is_blocked(int32_t from, int32_t to)
{
    return sim_fault_lasts(blocked_until_ms[from][to]);
}

static bool
is_dial_blocked(const struct transport *t, const struct endpoint *end)
{
    if (end->channel == PEER_CONTROL && (sim_fault_lasts(control_blocked_until_ms[t->self.node]) ||
                                            sim_fault_lasts(control_blocked_until_ms[end->peer])))
        return true;
    return sim_fault_lasts(end->is_outbound ? dials_blocked_until_ms[t->self.node][end->peer]
                                            : dials_blocked_until_ms[end->peer][t->self.node]);
}

static unsigned
stalls_at(const struct transport *t, const struct endpoint *end)
{
    return cluster.is_calm ? 0 : stall_bits[end->peer][t->self.node];
}

/** Returns true if the next bytes for this end are those of a message that cannot pass. */
static bool
is_stalled(const struct transport *t, const struct endpoint *end)
{
    return (end->in_flight && ((end->in_flight->large & stalls_at(t, end)) ||
                                  sim_fault_lasts(end->in_flight->resent_ms))) ||
           ((stalls_at(t, end) & STALL_PADDING) && end->channel == PEER_REPLICATION &&
               sim_now() - end->opened_ms >= t->silence_ms / 4);
}

/** Returns the time that the retransmissions of one message take. */
static int64_t
draw_loss_ms(int32_t from, int32_t to)
{
    uint32_t percent = cluster.is_calm ? 0 : loss_percent[from][to];
    int64_t ms = 0;
    while (percent > 0 && ms <= cluster.session_ms && random_chance(percent))
        ms = 2 * ms + RETRANSMIT_MS;
    return ms;
}

static unsigned
classify(enum peer_message_type type, const void *message)
{
    const struct peer_raft *raft = message;
    const struct peer_replica_data *data = message;
    if (type == PEER_RAFT && (raft->entries_count > 0 || raft->snapshot.len > 0))
        return STALL_ENTRIES;
    for (int32_t i = 0; type == PEER_REPLICA_DATA && i < data->partitions_count; i++)
        if (data->partitions[i].records.len > 0)
            return STALL_RECORDS;
    return 0;
}

static bool
is_member(const struct transport *t, int32_t node, const uint8_t key[PEER_KEY_BYTES])
{
    return t->members.nodes[node].is_member &&
           memcmp(t->members.nodes[node].key, key, PEER_KEY_BYTES) == 0;
}

bool
sim_network_knows(int32_t node, int32_t other, const uint8_t *key)
{
    return transports[node] && is_member(transports[node], other, key);
}

static void
adopt_members(struct transport *t, const struct members *members)
{
    if (members->index < t->members.index)
        return;

    t->members = *members;
    for (struct endpoint *end = t->endpoints; end < t->endpoints + ENDPOINTS; end++)
        if (end->connection && !is_member(t, end->peer, end->key))
            close_endpoint(t, end);
}

/* The two brokers exchange their lists of members, as they do in Hello. */
static void
dial(struct transport *t, struct endpoint *end)
{
    struct transport *peer = transports[end->peer];
    int32_t node = t->self.node;
    if (!peer || peer == t || !is_member(t, end->peer, peer->self.key) ||
        sim_fault_lasts(peer->host->paused_until_ms) || is_blocked(node, end->peer) ||
        is_blocked(end->peer, node) || is_dial_blocked(t, end) || !random_chance(30))
        return;

    for (size_t i = 0; i < peer->revocation_count; i++)
        if (memcmp(peer->revocations[i].key, t->self.key, PEER_KEY_BYTES) == 0 && random_chance(5))
            t->revoked_reason = peer->revocations[i].reason;
    if (!is_member(peer, node, t->self.key))
        return;

    last_connection++;
    open_endpoint(t, end, peer);
    open_endpoint(peer, endpoint_at(peer, end->channel, node, false), t);

    adopt_members(t, &peer->members);
    adopt_members(peer, &t->members);
}

/* Delivers the frames that are due at one end, and closes that end if the connection is dead. */
static void
receive(struct transport *t, struct endpoint *end)
{
    const struct endpoint *other = other_end(t, end);
    const struct sim_host *peer = sim_host(end->peer);
    bool is_open = !is_blocked(end->peer, t->self.node) && !is_dial_blocked(t, end);

    for (struct peer_frame *frame; is_open && !is_stalled(t, end) && (frame = end->in_flight) &&
                                   frame->due_ms <= sim_now() &&
                                   !sim_fault_lasts(frame->written_ms);) {
        DL_DELETE(end->in_flight, frame);
        end->in_flight_bytes -= frame->bytes.length;
        add_event(t, end, frame);
    }

    for (struct peer_frame *frame;
        is_open && (frame = end->held) && !sim_fault_lasts(frame->due_ms);) {
        DL_DELETE(end->held, frame);
        add_event(t, end, frame);
    }

    /* Keep-alive messages are not simulated: the peer is heard whenever its bytes could pass. */
    if (is_open && other && !sim_fault_lasts(peer->paused_until_ms) &&
        (!is_stalled(t, end) || (stalls_at(t, end) & STALL_TRICKLES)))
        end->heard_ms = sim_now();

    if (end->awaits_window && other && other->in_flight_bytes < WINDOW_BYTES) {
        end->awaits_window = false;
        add_event(t, end, new_frame(end, TRANSPORT_WRITABLE));
    }

    /* A host that has power reports that its end has closed. Otherwise only silence shows it. */
    if ((is_open && !other && (!end->in_flight || is_stalled(t, end)) && peer->is_powered) ||
        sim_now() - end->heard_ms > t->silence_ms)
        close_endpoint(t, end);
}

void
sim_network_step(void)
{
    struct transport *t = transports[sim_host_current()->node];
    for (struct endpoint *end = t->endpoints; end < t->endpoints + ENDPOINTS; end++)
        if (end->connection)
            receive(t, end);
        else if (end->is_outbound)
            dial(t, end);
}

void
sim_network_block(int32_t from, int32_t to, int64_t until_ms)
{
    blocked_until_ms[from][to] = until_ms;
}

void
sim_network_block_dials(int32_t from, int32_t to, int64_t until_ms)
{
    dials_blocked_until_ms[from][to] = until_ms;
}

void
sim_network_block_control(int32_t node, int64_t until_ms)
{
    control_blocked_until_ms[node] = until_ms;
}

void
sim_network_hold_calls(
    int64_t (*hold)(int32_t from, int32_t to, const struct peer_call_request *request))
{
    hold_call = hold;
}

void
sim_network_release_calls(void)
{
    for (int32_t node = 1; node <= cluster.size; node++)
        for (int i = 0; transports[node] && i < ENDPOINTS; i++)
            for (struct peer_frame *f = transports[node]->endpoints[i].held; f; f = f->next)
                f->due_ms = sim_now();
}

void
sim_network_drop_held(int32_t dialer, int32_t listener)
{
    struct endpoint *end = endpoint_at(transports[listener], PEER_REPLICATION, dialer, false);
    while (end->held)
        discard_frame(&end->held, end->held);
}

void
sim_network_stall(int32_t from, int32_t to, unsigned stalls)
{
    stall_bits[from][to] = stalls;
}

void
sim_network_lose(int32_t from, int32_t to, uint32_t percent)
{
    loss_percent[from][to] = percent;
}

void
sim_network_set_latency(int32_t from, int32_t to, int64_t ms)
{
    latency_ms[from][to] = ms;
}

void
sim_network_delay(int32_t from, int32_t to, int64_t until_ms)
{
    delayed_until_ms[from][to] = until_ms;
}

void
sim_network_reset(int32_t node, int32_t peer)
{
    struct transport *t = transports[node];
    enum peer_channel channel = (enum peer_channel)random_below(CHANNELS);
    if (t)
        close_endpoint(t, endpoint_at(t, channel, peer, random_chance(50)));
}

/* ---- transport.h ----------------------------------------------------------------------------- */

struct transport *
sim_transport_new(const uint8_t key[PEER_KEY_BYTES])
{
    struct sim_host *host = sim_host_current();
    struct transport *t = transports[host->node] = calloc(1, sizeof *t);
    MUST(t);
    static uint64_t created;
    created++;
    memcpy(t->incarnation.b, &created, sizeof created);
    t->host = host;
    t->self = (struct transport_peer){.node = host->node, .host = "host", .port = host->node};
    memcpy(t->self.key, key, PEER_KEY_BYTES);
    t->silence_ms = cluster.session_ms;

    for (int i = 0; i < ENDPOINTS; i++)
        t->endpoints[i] = (struct endpoint){.channel = (enum peer_channel)(i / 2 / NODES),
            .peer = i / 2 % NODES,
            .is_outbound = i % 2};
    return t;
}

void
transport_free(struct transport **transport)
{
    struct transport *t = *transport;
    if (!t)
        return;

    for (int i = 0; i < ENDPOINTS; i++)
        close_endpoint(t, &t->endpoints[i]);
    for (int i = 0; i < CHANNELS; i++)
        while (t->channels[i].events)
            discard_frame(&t->channels[i].events, t->channels[i].events);

    transports[t->self.node] = *transport = NULL;
    free(t);
}

const struct transport_peer *
transport_self(const struct transport *t)
{
    return &t->self;
}

/* The simulated network does not log failed dials. */
void
dialer_set_optional(struct transport *t, const int32_t *nodes, size_t count)
{
    (void)t;
    (void)nodes;
    (void)count;
}

void
transport_set_silence(struct transport *t, int64_t silence_ms)
{
    t->silence_ms = silence_ms;
}

int
transport_set_peers(
    struct transport *t, int64_t index, const struct transport_peer *peers, size_t count)
{
    struct members members = {.index = index};
    for (const struct transport_peer *peer = peers; peer < peers + count; peer++) {
        MUST(peer->node < NODES);
        members.nodes[peer->node].is_member = true;
        memcpy(members.nodes[peer->node].key, peer->key, PEER_KEY_BYTES);
    }
    adopt_members(t, &members);
    return 0;
}

void
transport_set_revocations(
    struct transport *t, const struct transport_revocation *revocations, size_t count)
{
    memcpy(t->revocations, revocations, count * sizeof *revocations);
    t->revocation_count = count;
}

int
transport_check_revoked(struct transport *t)
{
    return t->revoked_reason
               ? err_set(BUS_ERR_CLUSTER_AUTHORIZATION_FAILED, "%s", t->revoked_reason)
               : 0;
}

void
transport_subscribe(
    struct transport *t, enum peer_channel channel, void (*wake)(void *context), void *context)
{
    t->channels[channel].wake = wake;
    t->channels[channel].context = context;
}

bool
transport_next(struct transport *t, enum peer_channel channel, struct transport_event *event)
{
    struct peer_frame *frame = t->channels[channel].events;
    struct peer_header header;
    if (!frame)
        return false;

    DL_DELETE(t->channels[channel].events, frame);
    *event = frame->event;
    if (event->type == TRANSPORT_MESSAGE) {
        MUST(peer_header_decode(frame->bytes.data, channel, &header) == 0);
        MUST(peer_message_decode(&header, frame->bytes.data + PEER_HEADER_BYTES, &event->arena,
                 &event->message) == 0);
        event->message_type = header.type;
    }
    return true;
}

void
transport_event_fini(struct transport *t, struct transport_event *event)
{
    (void)t;
    if (event->type == TRANSPORT_MESSAGE)
        arena_fini(&event->arena);
    buf_fini(&event->frame->bytes);
    free(event->frame);
}

void
transport_send(
    struct transport *t, uint64_t connection, enum peer_message_type type, const void *message)
{
    const struct endpoint *end = find_endpoint(t, connection);
    struct endpoint *other = end ? other_end(t, end) : NULL;
    if (!other || t->host->is_dying)
        return;

    struct peer_frame *frame = new_frame(other, TRANSPORT_MESSAGE);
    bool is_delayed = sim_fault_lasts(delayed_until_ms[t->self.node][end->peer]);
    MUST(peer_message_encode(type, message, &frame->bytes) == 0);

    frame->written_ms = sim_now() + t->host->io_ms;
    frame->due_ms = sim_now() + random_between(0, is_delayed ? cluster.session_ms : 2);
    frame->due_ms += cluster.is_calm ? 0 : latency_ms[t->self.node][end->peer];
    frame->resent_ms = sim_now() + draw_loss_ms(t->self.node, end->peer);
    frame->large = classify(type, message);

    if (hold_call && (type == PEER_CALL_REQUEST || type == PEER_CALL_RESPONSE)) {
        frame->due_ms += t->host->io_ms + hold_call(t->self.node, end->peer,
                                              type == PEER_CALL_REQUEST ? message : NULL);
        DL_APPEND(other->held, frame);
    } else {
        DL_APPEND(other->in_flight, frame);
        other->in_flight_bytes += frame->bytes.length;
    }

    /* An error message may name the directory of the run, which differs when a seed is repeated. */
    const struct buf *sent = &frame->bytes;
    bool has_path = memmem(sent->data, sent->length, cluster.dir, strlen(cluster.dir));
    sim_digest(cluster.sim, has_path ? sent->length : crc32c(sent->data, sent->length));
}

bool
transport_is_writable(struct transport *t, uint64_t connection)
{
    struct endpoint *end = find_endpoint(t, connection);
    const struct endpoint *other = end ? other_end(t, end) : NULL;
    if (other && other->in_flight_bytes >= WINDOW_BYTES)
        end->awaits_window = true;
    return end && (!other || other->in_flight_bytes < WINDOW_BYTES);
}

size_t
transport_turn_bytes(struct transport *t, uint64_t connection, size_t bytes_max)
{
    (void)t;
    (void)connection;
    return bytes_max < WINDOW_BYTES ? bytes_max : WINDOW_BYTES;
}

void
transport_close(struct transport *t, uint64_t connection, const char *reason)
{
    struct endpoint *end = find_endpoint(t, connection);
    if (!end || t->host->is_dying)
        return;

    SIM_TRACE("node %d closes a connection to node %d: %s", t->self.node, end->peer, reason);
    struct peer_frame **events = &t->channels[end->channel].events;
    for (struct peer_frame *frame = *events, *next; frame; frame = next) {
        next = frame->next;
        if (frame->event.connection == connection && frame->event.type == TRANSPORT_MESSAGE)
            discard_frame(events, frame);
    }

    close_endpoint(t, end);
}
