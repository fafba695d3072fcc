/* SPDX-License-Identifier: Apache-2.0
 * The connections over which replicas are fetched: their events, and the turns of their queues.
 *
 * Two brokers have two such connections. Each sends its requests on the one that it has dialed,
 * which it calls `outbound`, and which the other calls `inbound`. A fetch ends with its connection.
 * See docs/design/replication.md.
 */
#include "replication/peers.h"

#include "replication/component.h"
#include "replication/epoch_ends.h"
#include "replication/follower.h"
#include "replication/leader.h"
#include "replication/mirror/mirror.h"
#include "replication/mirror/mirror_requests.h"
#include "replication/replica_state.h"
#include "replication/scrub/repair.h"
#include "replication/throttle.h"
#include "transport/transport.h"

#include <stdlib.h>

/* Nothing more is received while logs that maintenance holds have this much waiting. */
enum { BACKLOG_BYTES_MAX = 16 << 20 };

static struct replication_peer *
add_peer(struct replication *r, int32_t node)
{
    if (!r->data_entries)
        r->data_entries = calloc(REPLICATION_BATCH_MAX, sizeof *r->data_entries);
    if (!r->fetch_entries)
        r->fetch_entries = calloc(REPLICATION_BATCH_MAX, sizeof *r->fetch_entries);

    /* The table has a fixed size, so reuse the entry of a broker that has left the cluster. Its
     * connections and queues must be empty, or the new broker would inherit them. */
    for (int i = 0; i < r->peer_count; i++) {
        struct replication_peer *peer = &r->peers[i];
        bool is_connected = peer->inbound || peer->outbound;
        bool has_work = peer->streams || peer->backlogs || peer->reports;
        if (!is_connected && !has_work && !image_find_node(r->image, peer->node)) {
            peer->node = node;
            return peer;
        }
    }

    if (!r->data_entries || !r->fetch_entries || r->peer_count == CLUSTER_NODES_MAX)
        return NULL;
    r->peers[r->peer_count] = (struct replication_peer){.node = node};
    return &r->peers[r->peer_count++];
}

bool
peer_is_unstable(const struct replication_peer *peer, int64_t now_ms)
{
    return now_ms < peer->unstable_until_ms;
}

void
peer_track_stability(struct replication_peer *peer, const struct uuid *incarnation, int64_t now_ms,
    int64_t stable_ms)
{
    /* A connection that has ended with the peer's process says nothing about the link. This broker
     * would be blamed for it, as the one that has dialed. */
    if (incarnation && !uuid_equal(incarnation, &peer->incarnation))
        peer->unstable_until_ms = 0;

    /* After a short-lived connection, the link is unstable until the next one has lasted. */
    if (incarnation ? peer_is_unstable(peer, now_ms) : now_ms - peer->opened_ms < stable_ms)
        peer->unstable_until_ms = now_ms + stable_ms;
    if (incarnation) {
        peer->opened_ms = now_ms;
        peer->incarnation = *incarnation;
    }
}

/* Ends all fetches of the old connection, in the direction of one that has opened or closed. */
static void
set_connection(
    struct replication *r, struct replication_peer *peer, const struct transport_event *e)
{
    bool outbound = e->outbound;
    uint64_t connection = e->type == TRANSPORT_CONNECTED ? e->connection : 0;
    int64_t session_ms = settings_int(&r->image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS);

    /* This broker fetches on the outbound connection, as a follower or for a mirror. It serves the
     * fetches of the peer on the inbound one. The time at which the outbound connection is lost
     * lets requests for the peer's partitions wait for the fail-over that may follow. */
    if (outbound && peer->outbound && !connection)
        peer->closed_ms = replication_now_ms(r);
    *(outbound ? &peer->outbound : &peer->inbound) = connection;
    if (outbound)
        peer_track_stability(peer, connection ? &e->incarnation : nullptr, replication_now_ms(r),
            quorum_link_stable_ms(session_ms));

    if (outbound)
        mirrors_on_disconnect(r, peer->node);
    else
        mirror_requests_drop(r, peer->node);

    for (struct replica *replica = r->replicas; replica; replica = replica->hh.next) {
        if (!outbound && replica->role == REPLICA_LEADING) {
            leader_on_disconnect(replica, peer);
        } else if (outbound && replica->role == REPLICA_FOLLOWING &&
                   replica->leader == peer->node) {
            follower_stop(replica, false);
            task_wake(&replica->task);
        }
    }
}

/** Passes on the request or the response of a call. Returns false if there is no receiver. */
static bool
dispatch_call(struct replication *r, const struct transport_event *e)
{
    if (!r->receive_call)
        return false;
    r->receive_call(r->call_context, e);
    return true;
}

/** Passes a request to its handler. Returns false if the message is not a valid request. */
static bool
dispatch_request(
    struct replication *r, struct replication_peer *peer, const struct transport_event *e)
{
    switch (e->message_type) {
    case PEER_REPLICA_FETCH: {
        const struct peer_replica_fetch *fetch = e->message;
        if (fetch->partitions_count > REPLICATION_BATCH_MAX)
            return false;
        leader_on_fetch(r, peer, fetch);
        return true;
    }
    case PEER_REPAIR_REQUEST:
        repair_on_request(r, peer, e->message);
        return true;
    case PEER_MIRROR_FETCH:
        mirror_requests_add(r, peer, e->message);
        return true;
    case PEER_EPOCH_END_REQUEST:
        epoch_ends_on_request(r, e->connection, e->message);
        return true;
    case PEER_CALL_REQUEST:
        return dispatch_call(r, e);
    default:
        return false;
    }
}

/** Passes a response to its handler. Returns false if the message is not a valid response. */
static bool
dispatch_response(
    struct replication *r, struct replication_peer *peer, const struct transport_event *e)
{
    switch (e->message_type) {
    case PEER_REPLICA_DATA: {
        const struct peer_replica_data *data = e->message;
        if (data->partitions_count > REPLICATION_BATCH_MAX)
            return false;
        follower_on_data(r, peer, data);
        return true;
    }
    case PEER_REPAIR_RESPONSE:
        repair_on_response(r, peer, e->message);
        return true;
    case PEER_MIRROR_DATA:
        mirrors_on_data(r, e->message);
        return true;
    case PEER_EPOCH_END_RESPONSE:
        epoch_ends_on_response(r, e->message);
        return true;
    default:
        return false;
    }
}

/*
 * Dispatches a message. Requests must arrive on the connection that the peer has dialed, and
 * responses on the other one. Only the response to a call is sent on both; see call.c.
 */
static void
on_message(struct replication *r, struct replication_peer *peer, const struct transport_event *e)
{
    bool is_handled = false;
    if (e->message_type == PEER_CALL_RESPONSE)
        is_handled = dispatch_call(r, e);
    else if (e->connection == peer->inbound)
        is_handled = dispatch_request(r, peer, e);
    else if (e->connection == peer->outbound)
        is_handled = dispatch_response(r, peer, e);

    if (!is_handled)
        transport_close(r->transport, e->connection, "unexpected replication message");
}

static void
on_event(struct replication *r, const struct transport_event *event)
{
    struct replication_peer *peer = replication_find_peer(r, event->node);
    if (!peer && event->type == TRANSPORT_CONNECTED && !(peer = add_peer(r, event->node)))
        transport_close(r->transport, event->connection, "out of memory");
    if (!peer)
        return;

    switch (event->type) {
    case TRANSPORT_CONNECTED:
    case TRANSPORT_CLOSED:
        set_connection(r, peer, event);
        break;
    case TRANSPORT_MESSAGE:
        on_message(r, peer, event);
        break;
    case TRANSPORT_WRITABLE:
        /* Followers and mirrors share the connection, and the task that runs first may fill its
         * window again. Tasks run in the order in which they are woken, so alternate that order. */
        peer->mirrors_go_first = !peer->mirrors_go_first;
        if (!peer->mirrors_go_first)
            task_wake(&r->send_task);
        wait_list_wake(&r->mirror_requests.writable_waiters);
        task_wake(&r->send_task);
        break;
    case TRANSPORT_REFUSED:
        break;
    }
}

void
peers_receive(void *context)
{
    struct replication *r = context;
    struct transport_event event;
    int64_t until_ms = replication_now_ms(r) + REPLICATION_SLICE_MS;
    while (r->backlog_bytes < BACKLOG_BYTES_MAX) {
        if (!transport_next(r->transport, PEER_REPLICATION, &event))
            return;
        on_event(r, &event);
        transport_event_fini(r->transport, &event);
        if (replication_now_ms(r) >= until_ms) {
            task_wake(&r->receive_task);
            return;
        }
    }

    /* Too many batches wait for maintenance. Leave further messages in the transport, whose flow
     * control then slows the leaders. */
    task_set_deadline(&r->receive_task, replication_now_ms(r) + REPLICATION_BUSY_RETRY_MS);
}

/*
 * Sends one message from each queue of each peer, and then lets other tasks run. A follower with
 * older rights than its leader would show new records to revoked readers, and one with newer rights
 * would help to commit the records of revoked writers. Its streams wait until both agree.
 */
void
peers_send(void *context)
{
    struct replication *r = context;
    bool has_more = false;

    /* Announce new rights only once no revoked client has a log mapped here any more. */
    if (!r->is_revoking)
        r->rights_epoch = r->image->rights_epoch;
    throttle_release(r);

    for (int i = 0; i < r->peer_count; i++) {
        struct replication_peer *peer = &r->peers[i];
        /* A leader learns this broker's rights epoch from its fetch messages. So a new epoch needs
         * a message even if there is nothing to report. */
        bool has_new_rights = peer->outbound && peer->sent_rights_epoch != r->rights_epoch;
        if ((peer->reports || has_new_rights) &&
            transport_is_writable(r->transport, peer->outbound)) {
            follower_send(r, peer);
            has_more = has_more || peer->reports;
        }

        if ((peer->streams || peer->backlogs) && peer->rights_epoch == r->image->rights_epoch &&
            transport_is_writable(r->transport, peer->inbound)) {
            leader_send(r, peer);
            has_more = has_more || peer->streams || peer->backlogs;
        }
    }

    if (has_more)
        task_wake(&r->send_task);
}
