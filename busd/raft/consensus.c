/* SPDX-License-Identifier: Apache-2.0
 * The consensus thread. It alone calls the quorum, and exchanges everything with the event loop
 * under one mutex, which is never held during I/O.
 *
 * Each run of the thread takes the loop's input, handles the events of the transport, lets the
 * quorum work, and publishes the new status. See docs/design/cluster.md.
 */
#include "raft/consensus.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "metastore/raft_store.h"
#include "protocol/messages.h"
#include "runtime/clock_source.h"
#include "runtime/task.h"
#include "runtime/worker.h"
#include "transport/transport.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

enum {
    SNAPSHOT_ENTRIES = 4096,
    TRAILING_ENTRIES = 256,
    EVENTS_PER_RUN = 64, /* so that a flood of messages does not delay the timers */
    BULK_BYTES = 64 << 10,
};

/** The control connections to one broker; 0 if there is none. */
struct link {
    int32_t node;
    uint64_t outbound, inbound;
};

struct consensus {
    /* Constant while the thread runs. */
    const struct clock_source *clock; /* NULL: time stands still */
    struct task *task;
    struct transport *transport;
    struct worker *worker;

    /* Used by the thread that runs the quorum. */
    struct quorum *quorum;
    int64_t now_ms;
    struct link links[QUORUM_NODES_MAX];
    size_t link_count;

    pthread_mutex_t mutex; /* protects the rest */
    struct quorum_item *proposals, *snapshot, *delivered;
    struct quorum_view view;
    bool has_view;
    int32_t lost[QUORUM_NODES_MAX]; /* for quorum_recover() */
    size_t lost_count;
    unsigned notices;
    struct quorum_status status;
};

/* ---- the store ------------------------------------------------------------------------------- */

static int
read_store(void *context, int64_t key, struct buf *value)
{
    int rc = raft_store_read(context, key, value);
    return rc == RAFT_STORE_NONE ? LOG_STORE_NONE : rc;
}

static int
write_store(void *context, const struct log_store_change *changes, size_t count)
{
    int rc = raft_store_begin(context);
    if (rc < 0)
        return rc;
    for (const struct log_store_change *at = changes; rc == 0 && at < changes + count; at++)
        rc = raft_store_put(context, at->key, at->value.data, (size_t)at->value.len);
    return raft_store_end(context, rc);
}

struct log_store
consensus_log_store(struct raft_store *store)
{
    return (struct log_store){read_store, write_store, store};
}

/* ---- the network ----------------------------------------------------------------------------- */

static int64_t
read_clock(struct consensus *c)
{
    if (c->clock)
        c->now_ms = clock_source_mono_ms(c->clock);
    return c->now_ms;
}

/* Returns the entry for a broker, which is added if necessary, or NULL if the table is full. */
static struct link *
get_link(struct consensus *c, int32_t node)
{
    for (size_t i = 0; i < c->link_count; i++)
        if (c->links[i].node == node)
            return &c->links[i];

    /* Make room by dropping the entries without connections, whose brokers may have been
     * removed. */
    for (size_t i = c->link_count; i-- > 0;)
        if (!c->links[i].outbound && !c->links[i].inbound)
            c->links[i] = c->links[--c->link_count];

    if (c->link_count == QUORUM_NODES_MAX)
        return NULL;
    c->links[c->link_count] = (struct link){.node = node};
    return &c->links[c->link_count++];
}

/* Returns true for a message that is so large that it must respect the connection's window. */
static bool
is_bulk(enum peer_message_type type, const void *message)
{
    const struct peer_raft *raft = message;
    const struct peer_propose *propose = message;
    int64_t bytes = type == PEER_RAFT ? raft->snapshot.len : 0;
    for (int32_t i = 0; type == PEER_RAFT && i < raft->entries_count; i++)
        bytes += raft->entries[i].data.len;
    for (int32_t i = 0; type == PEER_PROPOSE && i < propose->proposals_count; i++)
        bytes += propose->proposals[i].record.len;
    return bytes >= BULK_BYTES;
}

/**
 * Either connection will do, so a broker that restarts is answered before it has been dialed again.
 * Whatever is dropped is sent again by the quorum.
 */
static void
send_message(void *context, int32_t node, enum peer_message_type type, const void *message)
{
    struct consensus *c = context;
    const struct link *link = get_link(c, node);
    if (!link)
        return;

    uint64_t connection = link->outbound ? link->outbound : link->inbound;
    if (connection && (!is_bulk(type, message) || transport_is_writable(c->transport, connection)))
        transport_send(c->transport, connection, type, message);
}

static void
handle_event(struct consensus *c, const struct transport_event *event)
{
    struct link *link = get_link(c, event->node);
    if (!link)
        return;

    if (event->type == TRANSPORT_MESSAGE)
        quorum_on_message(
            c->quorum, read_clock(c), event->node, event->message_type, event->message);
    if (event->type != TRANSPORT_CONNECTED && event->type != TRANSPORT_CLOSED)
        return;

    /* If one connection closes and the other remains, messages may have been lost, but more can be
     * sent. For the quorum, that is the same as a new connection. */
    *(event->outbound ? &link->outbound : &link->inbound) =
        event->type == TRANSPORT_CONNECTED ? event->connection : 0;
    if (link->outbound || link->inbound)
        quorum_on_connected(c->quorum, read_clock(c), event->node);
    else
        quorum_on_closed(c->quorum, read_clock(c), event->node);
}

/* ---- running the quorum ---------------------------------------------------------------------- */

static void
deliver(void *context, struct quorum_item *item)
{
    struct consensus *c = context;
    pthread_mutex_lock(&c->mutex);
    DL_APPEND(c->delivered, item);
    pthread_mutex_unlock(&c->mutex);
}

static void
request_snapshot(void *context)
{
    struct consensus *c = context;
    pthread_mutex_lock(&c->mutex);
    c->notices |= CONSENSUS_WANTS_SNAPSHOT;
    pthread_mutex_unlock(&c->mutex);
}

/* Passes to the quorum what the event loop has left for it. */
static void
take_input(struct consensus *c)
{
    pthread_mutex_lock(&c->mutex);
    struct quorum_item *proposals = c->proposals, *snapshot = c->snapshot;
    c->proposals = c->snapshot = NULL;
    if (c->has_view)
        quorum_set_view(c->quorum, read_clock(c), &c->view);
    c->has_view = false;
    int32_t lost[QUORUM_NODES_MAX];
    size_t lost_count = c->lost_count;
    memcpy(lost, c->lost, lost_count * sizeof *lost);
    c->lost_count = 0;
    pthread_mutex_unlock(&c->mutex);

    /* These calls can write to the disk and deliver items, so the mutex must not be held. */
    if (lost_count > 0)
        quorum_recover(c->quorum, read_clock(c), lost, lost_count);
    if (snapshot)
        quorum_save_snapshot(c->quorum, read_clock(c), snapshot->index,
            (struct bytes){snapshot->data, (int32_t)snapshot->size});
    free(snapshot);

    for (struct quorum_item *item = proposals, *next; item; item = next) {
        next = item->next;
        quorum_propose(c->quorum, item);
    }
}

/* Updates the status that the event loop reads, and wakes the loop if it has work to do. */
static void
publish(struct consensus *c)
{
    pthread_mutex_lock(&c->mutex);
    int64_t lease_ms = c->status.lease_ms;
    quorum_get_status(c->quorum, &c->status);

    /* If the old lease had already ended, the loop may be waiting for a new one. The clock is read
     * under the mutex, so the loop cannot have seen the lease end while this test misses it. */
    if (c->status.lease_ms > lease_ms && lease_ms <= read_clock(c)) {
        c->notices |= CONSENSUS_LEASE_RENEWED;
        c->status.lease_regained_ms = lease_ms > 0 ? c->status.time_ms : 0;
    }

    bool has_news = c->delivered || c->notices || c->status.rollback != ROLLBACK_NONE;
    pthread_mutex_unlock(&c->mutex);
    if (has_news && c->worker)
        task_wake(c->task);
}

static void
run(void *context)
{
    struct consensus *c = context;
    struct transport_event event;
    int events = 0;

    take_input(c);
    for (; c->transport && events < EVENTS_PER_RUN &&
           transport_next(c->transport, PEER_CONTROL, &event);
         events++) {
        handle_event(c, &event);
        transport_event_fini(c->transport, &event);
    }

    int64_t due_ms = quorum_tick(c->quorum, read_clock(c));
    publish(c);

    if (c->worker && due_ms != INT64_MAX)
        worker_wake_in(c->worker, due_ms - read_clock(c));
    if (events == EVENTS_PER_RUN)
        worker_wake(c->worker);
}

/** Makes the quorum run soon. Thread: any if there is a worker. */
static void
wake(void *context)
{
    struct consensus *c = context;
    if (c->worker)
        worker_wake(c->worker);
}

/* ---- the event loop's side ------------------------------------------------------------------- */

static void
free_items(struct quorum_item *list)
{
    for (struct quorum_item *item = list, *next; item; item = next) {
        next = item->next;
        free(item);
    }
}

int
consensus_new(const struct consensus_options *options, const struct quorum_view *view,
    struct consensus **consensus)
{
    int64_t incarnation;
    if (getrandom(&incarnation, sizeof incarnation, 0) != (ssize_t)sizeof incarnation)
        return err_sys(errno, "getrandom");

    struct consensus *c = *consensus = calloc(1, sizeof *c);
    if (!c)
        return err_no_memory();
    pthread_mutex_init(&c->mutex, NULL);

    const struct quorum_options quorum = {
        .node = options->node,
        .raft_id = options->raft_id,
        .incarnation = incarnation | 1,
        .applied_index = view->applied_index,
        .snapshot_entries = SNAPSHOT_ENTRIES,
        .trailing_entries = TRAILING_ENTRIES,
        .store = consensus_log_store(options->store),
        .send = send_message,
        .deliver = deliver,
        .request_snapshot = request_snapshot,
        .encode_decision = options->encode_decision,
        .context = c,
    };
    int rc = quorum_new(&quorum, view, c->now_ms, &c->quorum);
    if (rc < 0)
        consensus_free(consensus);
    return rc;
}

void
consensus_free(struct consensus **consensus)
{
    struct consensus *c = *consensus;
    if (!c)
        return;
    MUST(!c->worker);
    quorum_free(&c->quorum);
    free_items(c->proposals);
    free_items(c->delivered);
    free(c->snapshot);
    pthread_mutex_destroy(&c->mutex);
    free(c);
    *consensus = NULL;
}

void
consensus_attach(struct consensus *c, const struct clock_source *clock, struct task *task)
{
    MUST(!c->worker);
    c->clock = clock;
    c->task = task;
}

int
consensus_start_thread(struct consensus *c, struct transport *transport)
{
    MUST(c->task && !c->worker);
    const struct worker_options options = {.name = "busd-consensus", .tick = run, .context = c};
    int rc = worker_start(&options, &c->worker);
    if (rc < 0)
        return rc;

    c->transport = transport;
    if (transport)
        transport_subscribe(transport, PEER_CONTROL, wake, c);
    wake(c);
    return 0;
}

void
consensus_detach(struct consensus *c)
{
    if (c->transport)
        transport_subscribe(c->transport, PEER_CONTROL, NULL, NULL);
    worker_stop(&c->worker);
    c->transport = NULL;
    c->clock = NULL;
    c->task = NULL;
    c->link_count = 0;
}

void
consensus_poll(struct consensus *c)
{
    if (!c->worker)
        run(c);
}

void
consensus_propose(struct consensus *c, struct quorum_item *proposal)
{
    pthread_mutex_lock(&c->mutex);
    DL_APPEND(c->proposals, proposal);
    pthread_mutex_unlock(&c->mutex);
    wake(c);
}

void
consensus_set_view(struct consensus *c, const struct quorum_view *view)
{
    pthread_mutex_lock(&c->mutex);
    c->view = *view;
    c->has_view = true;
    pthread_mutex_unlock(&c->mutex);
    wake(c);
}

void
consensus_save_snapshot(struct consensus *c, struct quorum_item *snapshot)
{
    pthread_mutex_lock(&c->mutex);
    free(c->snapshot);
    c->snapshot = snapshot;
    pthread_mutex_unlock(&c->mutex);
    wake(c);
}

void
consensus_recover(struct consensus *c, const int32_t *lost, size_t count)
{
    MUST(count > 0 && count <= QUORUM_NODES_MAX);
    pthread_mutex_lock(&c->mutex);
    memcpy(c->lost, lost, count * sizeof *lost);
    c->lost_count = count;
    pthread_mutex_unlock(&c->mutex);
    wake(c);
}

void
consensus_take_items(struct consensus *c, struct quorum_item **list)
{
    pthread_mutex_lock(&c->mutex);
    DL_CONCAT(*list, c->delivered);
    c->delivered = NULL;
    pthread_mutex_unlock(&c->mutex);
}

unsigned
consensus_take_notices(struct consensus *c)
{
    pthread_mutex_lock(&c->mutex);
    unsigned notices = c->notices;
    c->notices = 0;
    pthread_mutex_unlock(&c->mutex);
    return notices;
}

void
consensus_get_status(struct consensus *c, struct quorum_status *status)
{
    pthread_mutex_lock(&c->mutex);
    *status = c->status;
    pthread_mutex_unlock(&c->mutex);
}

int64_t
consensus_lease_ms(struct consensus *c)
{
    pthread_mutex_lock(&c->mutex);
    int64_t lease_ms = c->status.lease_ms;
    pthread_mutex_unlock(&c->mutex);
    return lease_ms;
}
