/* SPDX-License-Identifier: Apache-2.0
 * The ends of tunnels: copying bytes in both directions, flow control, and closing.
 * See tunnel.h and docs/design/requests.md.
 *
 * Many tunnels share one connection of the transport, so a client that does not read must not block
 * it. Each end therefore sends only as many bytes as it has credit for. The other end can always
 * queue those as chunks, and returns the credit when it has written them to its socket.
 *
 * The two directions of an end finish separately:
 *
 *     event                                effect
 *     end of file from the socket          input_ended; the origin sends END_INPUT
 *     END_INPUT arrives                    the socket pair is shut down after the last chunk
 *     a write fails                        output_ended; chunks are dropped, and still credited
 *     the serving connection is freed      likewise
 *     END_CLOSED, or the transport closes  no link; chunks are still written, and input is dropped
 *
 * update() frees an end that has nothing left to pass on, which sends END_CLOSED.
 *
 * Invariants:
 * - queued_bytes + credit_owed <= WINDOW_BYTES.
 * - An end without a connection has no chunks. The origin always has its connection.
 */
#include "network/tunnel.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "base/programs.h"
#include "controller/controller.h"
#include "network/connection.h"
#include "network/remote_client.h"
#include "runtime/loop.h"
#include "runtime/task.h"
#include "transport/transport.h"

#include <errno.h>
#include <linux/sockios.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum {
    WINDOW_BYTES = 1 << 20,          /* sent, but not yet written to the socket at the other end */
    MESSAGE_BYTES_MAX = 256 << 10,   /* of data */
    CREDIT_BYTES = WINDOW_BYTES / 4, /* credit that is worth a message of its own */
    EVENTS_PER_RUN = 32,             /* then other work of the loop gets its turn */
};

/** Values of PeerTunnelData.End. */
enum tunnel_end {
    END_NONE = 0,
    END_INPUT = 1,  /* the client has closed its sending side */
    END_CLOSED = 2, /* the sender has forgotten the tunnel */
};

/** A connection of the transport. An outbound one carries the tunnels that start here. */
struct link {
    struct link *prev, *next;
    uint64_t connection;
    int32_t node;
    bool outbound;
    struct tunnel *tunnels; /* hash table by id */
    struct tunnel *blocked; /* FIFO of tunnels that wait for the transport's window */
};

/** Data from the other end that has yet to be written to the socket. */
struct chunk {
    struct chunk *prev, *next;
    int64_t metadata_index; /* write it only after this index has been applied */
    int64_t rights_epoch;   /* of the origin at that index */
    size_t bytes, written;
    uint8_t data[];
};

struct tunnel {
    UT_hash_handle hh;
    int64_t id; /* chosen by the origin */
    struct tunnel *prev, *next;
    struct tunnel *blocked_prev, *blocked_next;
    struct tunnels *owner;
    struct link *link; /* NULL once either end has closed the tunnel */
    /* Is charged for the chunks. On the serving broker it can close first, and is then NULL. */
    struct connection *connection;
    struct socket_stream *stream; /* the connection's at the origin, otherwise `pair` */
    struct loop_fd *watch;        /* likewise borrowed at the origin */
    struct socket_stream pair;    /* this end of the socket pair */
    struct task task;
    struct waiter waiter; /* in controller.apply_waiters */
    struct chunk *chunks;
    int64_t queued_bytes;     /* in `chunks` */
    int64_t credit;           /* bytes that this end may send */
    int64_t credit_owed;      /* bytes written or dropped that the other end has not heard of */
    int64_t brokers_index;    /* origin: applied index as of the last PeerTunnelBrokers */
    int64_t stalled_since_ms; /* the socket has been full since then; -1: it is not */
    int64_t behind_since_ms;  /* the first chunk has waited for its index since then; -1: not */
    int events;               /* being polled; -1: unknown */
    bool is_origin;
    bool is_blocked;    /* in link.blocked */
    bool input_ended;   /* read end of file from the socket */
    bool output_ended;  /* the socket takes no more data; chunks are dropped */
    bool shuts_down;    /* END_INPUT has arrived, and is passed on after the chunks */
    bool login_pending; /* serving broker: the origin has yet to hear of the SASL login */
    bool failed;        /* close without writing the chunks */
};

struct tunnels {
    struct server *server;
    struct controller *controller;
    struct transport *transport;
    struct task event_task, fence_task;
    struct waiter fence_waiter; /* in controller.apply_waiters */
    struct link *links;
    struct tunnel *all;
    int64_t last_id;
    int64_t waived_index; /* a request has waited for this index in vain */
    uint8_t buffer[MESSAGE_BYTES_MAX];
};

static void run_tunnel(void *context);

/* ---- life cycle ------------------------------------------------------------------------------ */

static struct tunnel *
tunnel_new(struct tunnels *tunnels, struct link *link, int64_t id)
{
    struct tunnel *t = malloc(sizeof *t);
    if (!t) {
        err_no_memory();
        return NULL;
    }

    *t = (struct tunnel){.id = id,
        .owner = tunnels,
        .link = link,
        .pair = {.ops = &stream_plain, .fd = -1},
        .credit = WINDOW_BYTES,
        .brokers_index = -1,
        .stalled_since_ms = -1,
        .behind_since_ms = -1,
        .events = -1,
        .is_origin = link->outbound};

    if (task_init(&t->task, tunnels->server->options.tasks, TASK_REQUEST, run_tunnel, t) == 0)
        HASH_ADD(hh, link->tunnels, id, sizeof t->id, t);
    if (!hash_added(&t->hh)) {
        task_fini(&t->task);
        free(t);
        err_no_memory();
        return NULL;
    }

    DL_APPEND(tunnels->all, t);
    task_wake(&t->task);
    return t;
}

static void
unblock(struct tunnel *t)
{
    if (t->is_blocked)
        DL_DELETE2(t->link->blocked, t, blocked_prev, blocked_next);
    t->is_blocked = false;
}

/** Forgets the other end. What it has sent is still written to the socket. */
static void
leave_link(struct tunnel *t)
{
    unblock(t);
    HASH_DEL(t->link->tunnels, t);
    t->link = NULL;
    task_wake(&t->task);
}

static void
send_close(struct tunnels *tunnels, const struct link *link, int64_t id)
{
    struct peer_tunnel_data message = {.id = id, .end = END_CLOSED};
    transport_send(tunnels->transport, link->connection, PEER_TUNNEL_DATA, &message);
}

static void
close_other_end(struct tunnel *t)
{
    if (!t->link)
        return;
    send_close(t->owner, t->link, t->id);
    leave_link(t);
}

static void
pop_chunk(struct tunnel *t)
{
    struct chunk *chunk = t->chunks;
    DL_DELETE(t->chunks, chunk);
    t->queued_bytes -= (int64_t)chunk->bytes;
    t->credit_owed += (int64_t)chunk->bytes;
    t->stalled_since_ms = t->behind_since_ms = -1;
    resource_limit_release(
        &t->connection->limits, RESOURCE_BYTES, (int64_t)(sizeof *chunk + chunk->bytes));
    free(chunk);
}

static void
end_output(struct tunnel *t)
{
    t->output_ended = true;
    while (t->chunks)
        pop_chunk(t);
}

static void
tunnel_free(struct tunnel *t)
{
    close_other_end(t);
    end_output(t);
    if (t->connection)
        t->connection->tunnel = NULL;
    if (!t->is_origin)
        loop_fd_free(&t->watch);
    if (t->pair.fd >= 0)
        close(t->pair.fd);

    DL_DELETE(t->owner->all, t);
    wait_list_remove(&t->waiter);
    task_fini(&t->task);
    free(t);
}

/** Logs the reason, and has the tunnel closed soon. */
static void
fail(struct tunnel *t, const char *why)
{
    if (!t->failed && t->connection)
        connection_fail(t->connection, why);
    t->failed = true;
    task_wake(&t->task);
}

void
tunnel_detach(struct tunnel *t)
{
    if (t->is_origin) {
        tunnel_free(t);
        return;
    }

    /* The connection's last responses may still be in the socket pair. The tunnel stays until it
     * has passed them on. */
    end_output(t);
    t->connection->tunnel = NULL;
    t->connection = NULL;
    task_wake(&t->task);
}

/* ---- from the other end to the socket -------------------------------------------------------- */

/**
 * Returns true if the first chunk must wait until this broker knows all metadata that the origin
 * knew, such as a topic that the client has just created. Without a quorum it may never catch up,
 * and must still serve its unreplicated partitions, so each index is waited for only once. A missed
 * change of rights fails the tunnel instead, unless the client's rights do not depend on metadata.
 */
static bool
is_behind_origin(struct tunnel *t)
{
    struct tunnels *tunnels = t->owner;
    int64_t index = t->chunks->metadata_index, now_ms = clock_mono_ms();
    if (index <= tunnels->controller->applied_index)
        return false;

    /* Serving with old rights could give out records after a revocation, so that wait is never
     * waived. Root, busd's user and the administrators' group do not get their rights from
     * metadata. */
    const struct remote_client *client = t->connection->session.remote;
    bool has_stale_rights = t->chunks->rights_epoch > tunnels->controller->image.rights_epoch &&
                            client && !client->is_self && !client->is_admin;
    if (!has_stale_rights && index <= tunnels->waived_index)
        return false;

    if (t->behind_since_ms < 0)
        t->behind_since_ms = now_ms;
    int64_t until_ms = t->behind_since_ms + settings_int(tunnels->server->options.settings,
                                                BROKER_BROKER_SESSION_TIMEOUT_MS);

    if (now_ms >= until_ms && has_stale_rights) {
        fail(t, "this broker has not received a change of rights that the client's broker has "
                "applied: see " BUSCTL " cluster status");
        return true;
    }
    if (now_ms >= until_ms) {
        tunnels->waived_index = index;
        return false;
    }

    wait_list_add(&tunnels->controller->apply_waiters, &t->waiter, &t->task);
    task_set_deadline(&t->task, until_ms);
    return true;
}

static void
write_chunks(struct tunnel *t)
{
    while (t->chunks && !is_behind_origin(t)) {
        struct chunk *chunk = t->chunks;
        struct iovec iov = {chunk->data + chunk->written, chunk->bytes - chunk->written};
        struct msghdr message = {.msg_iov = &iov, .msg_iovlen = 1};
        ssize_t n = t->stream->ops->send(t->stream, &message, false);
        if (n < 0 && errno != EAGAIN && errno != EINTR) {
            end_output(t);
            return;
        }

        /* Assume that the socket is full, as of its last progress. pop_chunk() clears that if the
         * whole chunk was written. */
        if (n > 0 || t->stalled_since_ms < 0)
            t->stalled_since_ms = clock_mono_ms();
        if (n > 0)
            chunk->written += (size_t)n;
        if (chunk->written < chunk->bytes)
            return;
        pop_chunk(t);
    }

    /* Pass on the client's end of file after its last request. The flag lets the connection
     * distinguish it from a broken tunnel, which must not remove a member from its group. */
    if (!t->chunks && t->shuts_down) {
        shutdown(t->stream->fd, SHUT_WR);
        t->shuts_down = false;
        /* Once the output has ended, the connection may have been freed. */
        if (!t->output_ended)
            t->connection->end.origin_read_eof = true;
    }
}

static int
queue_chunk(struct tunnel *t, const struct peer_tunnel_data *message)
{
    size_t bytes = (size_t)message->data.len;
    if (t->queued_bytes + t->credit_owed + message->data.len > WINDOW_BYTES)
        return err_set(BUS_ERR_INVALID_REQUEST, "the other broker exceeded the tunnel's window");

    if (t->output_ended) {
        t->credit_owed += message->data.len;
        return 0;
    }

    struct chunk *chunk = malloc(sizeof *chunk + bytes);
    if (!chunk)
        return err_no_memory();
    int rc = resource_limit_charge(
        &t->connection->limits, RESOURCE_BYTES, (int64_t)(sizeof *chunk + bytes));
    if (rc < 0) {
        free(chunk);
        return rc;
    }

    *chunk = (struct chunk){.metadata_index = message->metadata_index,
        .rights_epoch = message->rights_epoch,
        .bytes = bytes};
    memcpy(chunk->data, message->data.data, bytes);
    DL_APPEND(t->chunks, chunk);
    t->queued_bytes += message->data.len;
    return 0;
}

/* ---- from the socket to the other end -------------------------------------------------------- */

static void
send_data(struct tunnel *t, size_t bytes, enum tunnel_end end)
{
    struct tunnels *tunnels = t->owner;
    struct peer_tunnel_data message = {.id = t->id,
        .metadata_index = t->is_origin ? tunnels->controller->applied_index : 0,
        .rights_epoch = t->is_origin ? tunnels->controller->image.rights_epoch : 0,
        .credit = (int32_t)t->credit_owed,
        .end = (int8_t)end,
        .data = {.data = tunnels->buffer, .len = (int32_t)bytes}};

    /* SASL runs at the serving broker. Until the origin learns of the login, it treats its
     * connection as unauthenticated, and may evict it. */
    if (t->login_pending && t->connection && t->connection->logged_in) {
        message.account = t->connection->session.account;
        t->login_pending = false;
    }

    t->credit -= (int64_t)bytes;
    t->credit_owed = 0;
    transport_send(tunnels->transport, t->link->connection, PEER_TUNNEL_DATA, &message);
}

/** Sends the addresses that the serving broker advertises to a Kafka client, if they may be new. */
static void
send_brokers(struct tunnel *t)
{
    struct tunnels *tunnels = t->owner;
    if (!t->is_origin || !t->connection->session.listener ||
        t->brokers_index == tunnels->controller->applied_index)
        return;

    t->brokers_index = tunnels->controller->applied_index;
    struct peer_tunnel_brokers message = {.id = t->id};
    struct broker_list list;
    remote_client_list_brokers(t->connection, &list, &message);
    transport_send(tunnels->transport, t->link->connection, PEER_TUNNEL_BROKERS, &message);
}

/** Returns the number of bytes that the connection had read before the tunnel took over. */
static size_t
early_input_bytes(const struct tunnel *t)
{
    return t->is_origin ? frame_reader_buffered(&t->connection->reader) : 0;
}

/** Reads up to `capacity` bytes into the shared buffer, and returns their number. */
static size_t
read_socket(struct tunnel *t, size_t capacity)
{
    uint8_t *buffer = t->owner->buffer;
    size_t bytes = early_input_bytes(t) < capacity ? early_input_bytes(t) : capacity;
    if (bytes > 0) {
        struct frame_reader *reader = &t->connection->reader;
        memcpy(buffer, reader->data + reader->start, bytes);
        reader->start += bytes;
    }

    while (bytes < capacity) {
        ssize_t n = t->stream->ops->receive(t->stream, buffer + bytes, capacity - bytes);
        if (n <= 0) {
            t->input_ended = n == 0 || (errno != EAGAIN && errno != EINTR);
            break;
        }
        bytes += (size_t)n;
    }
    return bytes;
}

/** Returns true if the tunnel wants input. After the other end has closed, it is discarded. */
static bool
may_read(const struct tunnel *t)
{
    return !t->input_ended && (!t->link || (t->credit > 0 && !t->is_blocked));
}

/** Passes on one message's worth of input. With `has_turn`, it goes ahead of blocked tunnels. */
static void
forward_input(struct tunnel *t, bool has_turn)
{
    if (!may_read(t))
        return;

    /* Without a link, the input has nowhere to go, and is dropped. */
    struct link *link = t->link;
    if (!link) {
        (void)read_socket(t, MESSAGE_BYTES_MAX);
        return;
    }

    /* While the transport is full, or other tunnels wait for it, leave the input in the socket and
     * queue up. on_writable() gives each tunnel its turn. */
    if (!has_turn &&
        (link->blocked || !transport_is_writable(t->owner->transport, link->connection))) {
        DL_APPEND2(link->blocked, t, blocked_prev, blocked_next);
        t->is_blocked = true;
        return;
    }

    size_t bytes = read_socket(t, transport_turn_bytes(t->owner->transport, link->connection,
                                      (size_t)min_i64(t->credit, MESSAGE_BYTES_MAX)));
    /* The serving broker must have the current addresses before it answers these requests. */
    if (bytes > 0)
        send_brokers(t);
    /* Only the origin announces the end of its input. At the serving broker, it means that the
     * connection has closed, so END_CLOSED follows. */
    if (bytes > 0 || t->input_ended)
        send_data(t, bytes, t->input_ended && t->is_origin ? END_INPUT : END_NONE);
}

/* ---- scheduling ------------------------------------------------------------------------------ */

/** Returns true if all input has been passed on, and no response can reach the socket's peer. */
static bool
is_drained(const struct tunnel *t)
{
    /* With no events requested, poll() reports only a hang-up or an error. */
    struct pollfd state = {.fd = t->stream->fd};
    return t->input_ended && (t->output_ended || poll(&state, 1, 0) > 0);
}

/** Frees the tunnel if it is finished. Otherwise returns credit, and polls for what it needs. */
static void
update(struct tunnel *t)
{
    struct connection *c = t->connection;

    /* An end whose link is closed stays until it has written its last chunks. The origin then
     * closes the client's connection. The serving connection, if it still exists, only has to
     * notice that its socket pair has closed. */
    if (t->failed || (!t->link && !t->chunks) || is_drained(t)) {
        bool is_origin = t->is_origin;
        tunnel_free(t);
        if (is_origin)
            connection_end_tunnel(c);
        else if (c)
            connection_resume_later(c);
        return;
    }

    /* Credit normally travels with data, but there may be none in this direction. */
    if (t->link && t->credit_owed >= CREDIT_BYTES)
        send_data(t, 0, END_NONE);

    int events = t->stalled_since_ms >= 0 ? LOOP_WRITABLE : 0;
    if (may_read(t))
        events |= (int)stream_receive_events(t->stream);
    if (events != t->events)
        loop_fd_set_events(t->watch, (unsigned)events);
    t->events = events;

    /* No event will announce input that the connection or TLS has already read from the socket. */
    if (may_read(t) && (early_input_bytes(t) > 0 || t->stream->ops->pending(t->stream)))
        task_wake(&t->task);
}

static void
run_tunnel(void *context)
{
    struct tunnel *t = context;
    if (!t->failed) {
        write_chunks(t);
        forward_input(t, false);
    }
    update(t);
}

void
tunnel_on_ready(struct tunnel *t, unsigned what)
{
    if (what & LOOP_BROKEN)
        t->events = -1; /* a poll error stops polling */
    run_tunnel(t);
}

static void
on_pair_ready(void *context, unsigned what)
{
    tunnel_on_ready(context, what);
}

void
tunnel_check_timeouts(struct tunnel *t, int64_t now_ms)
{
    MUST(t->is_origin);
    /* See connection_check_timeouts(): a slow client's socket may not be reported as writable. */
    if (t->stalled_since_ms >= 0)
        write_chunks(t);

    int64_t send_ms =
        settings_int(t->owner->server->options.settings, BROKER_RESPONSE_SEND_TIMEOUT_MS);
    if (t->stalled_since_ms >= 0 && now_ms - t->stalled_since_ms >= send_ms)
        fail(t, "the client stopped reading responses (response.send.timeout.ms)");
    task_wake(&t->task); /* a disconnect that follows the end of input causes no event */
}

bool
tunnel_is_busy(const struct tunnel *t)
{
    int unread = 0;
    if (t->is_origin)
        return t->chunks != NULL;
    return ioctl(t->pair.fd, SIOCINQ, &unread) == 0 && unread > 0;
}

/* ---- opening --------------------------------------------------------------------------------- */

static struct link *
find_outbound_link(const struct tunnels *tunnels, int32_t node)
{
    struct link *found = NULL;
    for (struct link *link = tunnels->links; link; link = link->next)
        if (link->outbound && link->node == node)
            found = link;
    return found;
}

int
tunnels_check_broker(const struct tunnels *tunnels, int32_t node)
{
    const struct node_info *info =
        tunnels ? image_find_node(&tunnels->controller->image, node) : NULL;
    if (!info)
        return err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "the cluster has no broker %d", node);
    if (info->is_fenced || !find_outbound_link(tunnels, node))
        return err_set(BUS_ERR_BROKER_NOT_AVAILABLE,
            "broker %d at %s:%d is %s: see " BUSCTL " cluster status", node, info->addresses.host,
            info->addresses.port, info->is_fenced ? "fenced" : "unreachable");
    return 0;
}

int
tunnel_start(struct connection *c, int32_t node)
{
    struct tunnels *tunnels = c->server->tunnels;
    int rc = tunnels_check_broker(tunnels, node);
    if (rc < 0)
        return rc;

    struct link *link = find_outbound_link(tunnels, node);
    struct peer_tunnel_open message = {.id = ++tunnels->last_id};
    rc = remote_client_describe(c, &message);
    struct tunnel *t = rc == 0 ? tunnel_new(tunnels, link, message.id) : NULL;
    if (!t) {
        free(message.groups);
        return -BUS_ERR_NO_MEMORY;
    }

    t->connection = c;
    t->stream = &c->stream;
    t->watch = c->watch;
    c->tunnel = t;

    transport_send(tunnels->transport, link->connection, PEER_TUNNEL_OPEN, &message);
    free(message.groups);
    return 0;
}

/** Creates the serving end of a tunnel. After a failure, the origin has been notified. */
static int
accept_tunnel(struct tunnels *tunnels, struct link *link, const struct peer_tunnel_open *message)
{
    struct server *server = tunnels->server;
    struct tunnel *t = tunnel_new(tunnels, link, message->id);
    if (!t) {
        send_close(tunnels, link, message->id);
        return -BUS_ERR_NO_MEMORY;
    }

    int fds[2];
    int rc = socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, fds);
    if (rc < 0) {
        rc = err_sys(errno, "cannot create a socket pair for a client of broker %d", link->node);
    } else {
        t->pair.fd = fds[0];
        t->stream = &t->pair;
        rc = remote_client_accept(server, link->node, message, fds[1], &t->connection);
    }

    if (rc == 0) {
        t->connection->tunnel = t;
        t->login_pending = !t->connection->logged_in;
        rc = loop_fd_new(server->options.loop, t->pair.fd, on_pair_ready, t, &t->watch);
    }
    if (rc < 0)
        tunnel_free(t);
    return rc;
}

/* ---- events of the transport ----------------------------------------------------------------- */

static void
on_data(struct tunnel *t, const struct peer_tunnel_data *message)
{
    int rc = 0;
    /* The other end cannot return more credit than this one has used. */
    if (message->credit < 0 || message->credit > WINDOW_BYTES - t->credit)
        rc = err_set(BUS_ERR_INVALID_REQUEST, "the other broker sent invalid credit for a tunnel");
    else
        t->credit += message->credit;

    /* SASL runs at the serving broker, which reports the login to the origin with `account`. In the
     * other direction the field is ignored, as is an END_INPUT that is not from the origin. */
    if (rc == 0 && message->account && t->is_origin)
        rc = remote_client_note_login(t->connection, message->account);
    if (rc == 0 && message->data.len > 0)
        rc = queue_chunk(t, message);
    if (rc < 0)
        fail(t, err_text());

    if (message->end == END_INPUT && !t->is_origin)
        t->shuts_down = true;
    if (message->end == END_CLOSED)
        leave_link(t);

    if (!t->failed)
        write_chunks(t);
    update(t);
}

static void
on_message(struct tunnels *tunnels, struct link *link, const struct transport_event *event)
{
    const struct peer_tunnel_open *open = event->message;
    const struct peer_tunnel_brokers *brokers = event->message;
    const struct peer_tunnel_data *data = event->message;
    enum peer_message_type type = event->message_type;

    int64_t id;
    if (type == PEER_TUNNEL_OPEN)
        id = open->id;
    else if (type == PEER_TUNNEL_BROKERS)
        id = brokers->id;
    else
        id = data->id;
    struct tunnel *t;
    HASH_FIND(hh, link->tunnels, &id, sizeof id, t);

    /* A message for an unknown tunnel has crossed the one that closed it, and is ignored. Only the
     * origin may open a tunnel or list brokers, and it never uses an id twice. On an outbound link,
     * this broker is the origin. A quiesced server handles no more requests, so it closes a new
     * tunnel at once. */
    if (type == PEER_TUNNEL_DATA) {
        if (t)
            on_data(t, data);
    } else if (link->outbound || (type == PEER_TUNNEL_OPEN && t)) {
        transport_close(tunnels->transport, link->connection, "invalid message about a tunnel");
    } else if (type == PEER_TUNNEL_BROKERS) {
        if (t && t->connection && remote_client_set_brokers(t->connection, brokers) < 0)
            fail(t, err_text());
    } else if (tunnels->server->quiesced) {
        send_close(tunnels, link, id);
    } else if (accept_tunnel(tunnels, link, open) < 0) {
        server_log("connection rejected", err_text());
    }
}

/** Gives the blocked tunnels one message each, in order, while the transport takes them. */
static void
on_writable(struct tunnels *tunnels, struct link *link)
{
    while (link->blocked && transport_is_writable(tunnels->transport, link->connection)) {
        struct tunnel *t = link->blocked;
        unblock(t);
        forward_input(t, true);
        update(t);
    }
}

static void
link_free(struct tunnels *tunnels, struct link *link)
{
    while (link->tunnels)
        leave_link(link->tunnels);
    DL_DELETE(tunnels->links, link);
    free(link);
}

static void
on_event(struct tunnels *tunnels, const struct transport_event *event)
{
    struct link *link = tunnels->links;
    while (link && link->connection != event->connection)
        link = link->next;

    /* If no link can be allocated, the tunnels of the peer would be ignored, so close its
     * connection instead. */
    if (event->type == TRANSPORT_CONNECTED && (link = malloc(sizeof *link))) {
        *link = (struct link){
            .connection = event->connection, .node = event->node, .outbound = event->outbound};
        DL_APPEND(tunnels->links, link);
    } else if (event->type == TRANSPORT_CONNECTED) {
        transport_close(tunnels->transport, event->connection, "out of memory");
    } else if (link && event->type == TRANSPORT_MESSAGE) {
        on_message(tunnels, link, event);
    } else if (link && event->type == TRANSPORT_WRITABLE) {
        on_writable(tunnels, link);
    } else if (link && event->type == TRANSPORT_CLOSED) {
        link_free(tunnels, link);
    }
}

static void
run_events(void *context)
{
    struct tunnels *tunnels = context;
    const struct server_options *options = &tunnels->server->options;
    struct transport_event event;
    for (int i = 0; i < EVENTS_PER_RUN; i++) {
        if (!transport_next(tunnels->transport, PEER_TUNNEL, &event))
            return;
        if (options->take_event(options->context, &event))
            continue;
        on_event(tunnels, &event);
        transport_event_fini(tunnels->transport, &event);
    }

    task_wake(&tunnels->event_task);
}

static void
wake_events(void *context)
{
    struct tunnels *tunnels = context;
    task_wake(&tunnels->event_task);
}

/** Closes the tunnels to fenced brokers, so that their clients look for the new leaders. */
static void
close_fenced(void *context)
{
    struct tunnels *tunnels = context;
    struct controller *controller = tunnels->controller;
    for (struct link *link = tunnels->links; link; link = link->next) {
        const struct node_info *node = image_find_node(&controller->image, link->node);
        while (link->outbound && link->tunnels && (!node || node->is_fenced))
            close_other_end(link->tunnels);
    }
    wait_list_add(&controller->apply_waiters, &tunnels->fence_waiter, &tunnels->fence_task);
}

int
tunnels_open(struct server *server, struct tunnels **out)
{
    struct task_queue *tasks = server->options.tasks;
    struct tunnels *tunnels = calloc(1, sizeof *tunnels);
    if (!tunnels)
        return err_no_memory();

    tunnels->server = server;
    tunnels->controller = server->options.controller;
    tunnels->transport = tunnels->controller->transport;
    *out = tunnels;

    int rc = task_init(&tunnels->event_task, tasks, TASK_SYSTEM, run_events, tunnels);
    if (rc == 0)
        rc = task_init(&tunnels->fence_task, tasks, TASK_SYSTEM, close_fenced, tunnels);
    if (rc < 0) {
        tunnels_close(out);
        return rc;
    }

    transport_subscribe(tunnels->transport, PEER_TUNNEL, wake_events, tunnels);
    task_wake(&tunnels->event_task);
    task_wake(&tunnels->fence_task);
    return 0;
}

void
tunnels_close(struct tunnels **tunnels)
{
    struct tunnels *old = *tunnels;
    *tunnels = NULL;
    if (!old)
        return;

    transport_subscribe(old->transport, PEER_TUNNEL, NULL, NULL);
    while (old->all)
        tunnel_free(old->all); /* NOLINT(*.Malloc): unlinks the tunnel */
    while (old->links)
        link_free(old, old->links);

    wait_list_remove(&old->fence_waiter);
    task_fini(&old->event_task);
    task_fini(&old->fence_task);
    free(old);
}
