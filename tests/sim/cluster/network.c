/* SPDX-License-Identifier: Apache-2.0
 * The network of the cluster model. As with TCP, a connection delivers a prefix of what was sent on
 * it: a partition holds messages back until it ends, or until the connection is closed for silence.
 */
#include "base/check.h"
#include "base/list.h"
#include "sim/cluster/cluster.h"

#include <stdlib.h>
#include <string.h>

static struct sim_message *
enqueue(struct sim_link *link, int64_t due_ms, size_t size)
{
    struct sim_message *message = malloc(sizeof *message + size);
    MUST(message);
    *message = (struct sim_message){.due_ms = due_ms, .size = size};
    DL_APPEND(link->queue, message);
    return message;
}

static void
discard(struct sim_link *link, struct sim_message *message)
{
    DL_DELETE(link->queue, message);
    free(message);
}

static bool
is_cut(const struct sim_cluster *c, int32_t from, int32_t to)
{
    return !c->is_calm && c->sim->now_ms < c->cut_until_ms[from][to];
}

void
sim_net_send(struct sim_broker *from, int32_t to, int channel, const void *data, size_t size)
{
    struct sim_cluster *c = from->cluster;
    struct sim_link *link = &c->links[channel][from->node][to];
    int64_t due_ms = c->sim->now_ms;
    if (from->process.is_dying || !link->connection || !c->brokers[to].process.quorum ||
        link->connection != from->process.connections[channel][to])
        return;
    if (channel == PEER_CONTROL && due_ms < from->process.writing_until_ms)
        due_ms = from->process.writing_until_ms;
    bool is_slow = !c->is_calm && c->sim->now_ms < c->slow_until_ms[from->node][to];
    due_ms += sim_between(c->sim, 0, is_slow ? c->session_ms : 2);
    memcpy(enqueue(link, due_ms, size)->data, data, size);
}

struct sim_message *
sim_net_receive(struct sim_broker *to, int32_t from, int channel)
{
    struct sim_cluster *c = to->cluster;
    struct sim_link *link = &c->links[channel][from][to->node];
    struct sim_message *message = link->queue;
    if (!message || message->due_ms > c->sim->now_ms ||
        (message->size > 0 && is_cut(c, from, to->node)))
        return NULL;
    DL_DELETE(link->queue, message);
    if (message->size == 0)
        to->process.connections[channel][from] = message->connection;
    return message;
}

static void
set_connection(struct sim_cluster *c, int channel, int32_t from, int32_t to, int64_t connection)
{
    struct sim_link *link = &c->links[channel][from][to];
    while (link->queue && link->queue->prev->size > 0 &&
           (is_cut(c, from, to) || sim_chance(c->sim, 60)))
        discard(link, link->queue->prev);
    link->connection = connection;
    link->blocked_ms = -1;
    if (c->brokers[to].process.quorum)
        enqueue(link, c->sim->now_ms, 0)->connection = connection;
}

void
sim_net_reset(struct sim_cluster *c, int channel, int32_t a, int32_t b)
{
    if (!c->links[channel][a][b].connection)
        return;
    set_connection(c, channel, a, b, 0);
    set_connection(c, channel, b, a, 0);
}

void
sim_net_on_exit(struct sim_broker *broker)
{
    struct sim_cluster *c = broker->cluster;
    for (int channel = 0; channel < CHANNELS; channel++)
        for (int32_t peer = 1; peer <= c->size; peer++) {
            struct sim_link *link = &c->links[channel][peer][broker->node];
            while (link->queue)
                discard(link, link->queue);
            if (broker->is_powered && !is_cut(c, broker->node, peer))
                sim_net_reset(c, channel, broker->node, peer);
        }
}

static bool
is_reachable(const struct sim_cluster *c, int32_t from, int32_t to)
{
    const struct sim_process *process = &c->brokers[from].process;
    return process->quorum && c->sim->now_ms >= process->stopped_until_ms && !is_cut(c, from, to);
}

/** Returns true if `by` refuses the key of `node`. With `works`, it may also say why. */
static bool
is_refused(struct sim_cluster *c, int32_t node, int32_t by, bool works)
{
    const struct sim_process *process = &c->brokers[by].process;
    bool is_revoked = process->quorum && sim_is_revoked(&process->image, &c->brokers[node]);
    c->brokers[node].knows_revocation |= is_revoked && works && sim_chance(c->sim, 2);
    return is_revoked;
}

static void
step_connection(struct sim_cluster *c, int channel, int32_t a, int32_t b)
{
    struct sim_link *link = &c->links[channel][a][b];
    bool works = is_reachable(c, a, b) && is_reachable(c, b, a);
    if (is_refused(c, a, b, works) || is_refused(c, b, a, works)) {
        sim_net_reset(c, channel, a, b);
    } else if (!link->connection && works && sim_chance(c->sim, 30)) {
        set_connection(c, channel, a, b, ++c->last_connection);
        set_connection(c, channel, b, a, c->last_connection);
    } else if (works || !link->connection) {
        link->blocked_ms = -1;
    } else if (link->blocked_ms < 0) {
        link->blocked_ms = c->sim->now_ms;
    } else if (c->sim->now_ms - link->blocked_ms > c->session_ms) {
        sim_net_reset(c, channel, a, b);
    }
}

void
sim_net_step(struct sim_cluster *c)
{
    for (int channel = 0; channel < CHANNELS; channel++)
        for (int32_t a = 1; a <= c->size; a++)
            for (int32_t b = a + 1; b <= c->size; b++)
                step_connection(c, channel, a, b);
}
