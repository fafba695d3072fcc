/* SPDX-License-Identifier: Apache-2.0
 * A broker of the cluster model: Raft's store, the consensus thread as in busd/raft/consensus.c,
 * and the event loop as in busd/controller and busd/graceful_stop.c.
 */
#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "controller/image_store.h"
#include "controller/quorum_view.h"
#include "protocol/arena.h"
#include "sim/cluster/cluster.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { PAGE_LEASE_MS = 250, HANDOVER_TIMEOUT_MS = 5000, LEAVE_TIMEOUT_MS = 2000 };

/* ---- Raft's store ---------------------------------------------------------------------------- */

static struct sim_value *
find_value(struct sim_broker *b, int64_t key)
{
    for (size_t i = 0; i < b->value_count; i++)
        if (b->values[i].key == key)
            return &b->values[i];
    return NULL;
}

static int
read_store(void *context, int64_t key, struct buf *value)
{
    const struct sim_value *found = find_value(context, key);
    if (found)
        buf_put(value, found->value.data, found->value.length);
    return found ? 0 : LOG_STORE_NONE;
}

static void
change_store(struct sim_broker *b, const struct log_store_change *change)
{
    struct sim_value *old = find_value(b, change->key);
    if (old) {
        buf_fini(&old->value);
        *old = b->values[--b->value_count];
    }
    if (change->value.len == 0)
        return;
    MUST(ARRAY_RESERVE(b->values, b->value_capacity, b->value_count + 1));
    b->values[b->value_count] = (struct sim_value){.key = change->key};
    buf_put(&b->values[b->value_count++].value, change->value.data, (size_t)change->value.len);
}

/* A write that fails, or in which busd is killed, may still have taken effect. */
static int
write_store(void *context, const struct log_store_change *changes, size_t count)
{
    struct sim_broker *b = context;
    struct sim *sim = b->cluster->sim;
    struct sim_process *p = &b->process;
    bool has_faults = p->is_open && !b->cluster->is_calm, was_dying = p->is_dying;
    p->is_dying |= has_faults && sim->now_ms < b->dies_in_write_until_ms && sim_chance(sim, 30);
    bool fails =
        p->is_dying || (has_faults && sim->now_ms < b->failing_until_ms && sim_chance(sim, 50));
    if (!was_dying && (!fails || sim_chance(sim, 50)))
        for (size_t i = 0; i < count; i++)
            change_store(b, &changes[i]);
    if (has_faults && sim->now_ms < b->slow_until_ms)
        p->writing_until_ms = sim->now_ms + sim_between(sim, 0, b->cluster->session_ms / 2);
    return fails ? err_set(BUS_ERR_DISK_FULL, "the simulated disk has failed") : 0;
}

struct log_store
sim_broker_store(struct sim_broker *b)
{
    return (struct log_store){read_store, write_store, b};
}

/* ---- the consensus thread -------------------------------------------------------------------- */

static void
send_message(void *context, int32_t node, enum peer_message_type type, const void *message)
{
    struct sim_broker *b = context;
    struct buf frame = {0};
    if (type == PEER_RAFT)
        sim_check_raft_message(b, node, message);
    MUST(peer_message_encode(type, message, &frame) == 0);
    sim_net_send(b, node, PEER_CONTROL, frame.data, frame.length);
    buf_fini(&frame);
}

static void
deliver(void *context, struct quorum_item *item)
{
    struct sim_broker *b = context;
    if (item->type == QUORUM_ENTRY && !b->process.is_dying)
        sim_check_entry(b, item);
    DL_APPEND(b->process.items, item);
}

static void
request_snapshot(void *context)
{
    struct sim_broker *b = context;
    b->process.wants_snapshot = true;
}

static void
receive_control(struct sim_broker *b, int32_t from, const struct sim_message *message)
{
    struct quorum *q = b->process.quorum;
    int64_t now_ms = b->cluster->sim->now_ms;
    struct peer_header header;
    struct arena arena;
    void *decoded;
    if (message->size == 0) {
        (message->connection ? quorum_on_connected : quorum_on_closed)(q, now_ms, from);
        return;
    }
    MUST(peer_header_decode(message->data, PEER_CONTROL, &header) == 0);
    MUST(peer_message_decode(&header, message->data + PEER_HEADER_BYTES, &arena, &decoded) == 0);
    quorum_on_message(q, now_ms, from, header.type, decoded);
    arena_fini(&arena);
}

static void
run_quorum(struct sim_broker *b)
{
    struct sim_process *p = &b->process;
    int64_t now_ms = b->cluster->sim->now_ms;
    struct quorum_status status;
    for (int32_t from = 1; from <= b->cluster->size; from++)
        for (struct sim_message *m; (m = sim_net_receive(b, from, PEER_CONTROL)); free(m)) {
            receive_control(b, from, m);
            p->tick_ms = 0;
        }
    if (now_ms < p->tick_ms)
        return;
    p->tick_ms = quorum_tick(p->quorum, now_ms);
    quorum_get_status(p->quorum, &status);
    bool is_single = p->image.node_count == 1 && p->image.nodes[0].id == b->node;
    p->lease_ms = is_single ? INT64_MAX : status.lease_ms;
    p->has_left = status.has_left;
}

/* ---- the controller -------------------------------------------------------------------------- */

void
sim_apply_entry(struct metadata_image *image, const struct quorum_item *item)
{
    struct metadata_record record;
    struct metadata_delta delta;
    struct arena arena;
    if (item->size == 0)
        return;
    arena_init(&arena, METADATA_ARENA_BYTES_MAX);
    MUST(metadata_record_decode(item->data, item->size, &record, &arena) == 0);
    if (image_prepare(image, &record, &delta) == 0) {
        image_commit(image, &delta);
        metadata_delta_fini(&delta);
    }
    arena_fini(&arena);
}

static void
ignore_change(void *context, const struct metadata_delta *delta)
{
    (void)context, (void)delta;
}

static void
install_snapshot(struct sim_broker *b, const uint8_t *data, size_t size, int64_t index)
{
    struct metadata_image snapshot;
    image_init(&snapshot, &b->static_settings);
    MUST(snapshot_decode(data, size, &snapshot) == 0);
    image_install(&b->process.image, &snapshot, ignore_change, NULL);
    image_fini(&snapshot);
    b->process.applied_index = index;
}

static void
apply_next_item(struct sim_broker *b)
{
    struct sim_process *p = &b->process;
    struct quorum_item *item = p->items;
    if (item->type == QUORUM_SNAPSHOT) {
        install_snapshot(b, item->data, item->size, item->index);
    } else if (item->type == QUORUM_ENTRY) {
        MUST(item->index == ++p->applied_index);
        sim_apply_entry(&p->image, item);
    }
    if (item->type != QUORUM_FAILURE)
        sim_check_image(b);
    if (item->sequence == p->register_sequence)
        p->register_sequence = 0;
    for (struct sim_replica *r = p->replicas; r < p->replicas + TOPICS; r++)
        if (r->loss == SIM_LOSS_PROPOSED && r->loss_sequence == item->sequence)
            r->loss = item->type == QUORUM_ENTRY ? SIM_LOSS_APPLIED : SIM_LOSS_FOUND;
    DL_DELETE(p->items, item);
    free(item);
    p->view_ms = 0;
}

static void
get_view(const struct sim_broker *b, struct quorum_view *view)
{
    const struct sim_process *p = &b->process;
    quorum_view_init(view, &p->image, p->is_open);
    view->applied_index = p->applied_index;
    view->is_registered = p->is_registered;
    view->is_leaving = p->is_leaving;
}

int64_t
sim_broker_propose(struct sim_broker *b, const struct metadata_record *record, int64_t deadline_ms)
{
    struct buf bytes = {0};
    MUST(metadata_record_encode(record, &bytes) == 0);
    struct quorum_item *item = quorum_item_new(QUORUM_PROPOSAL, bytes.data, bytes.length);
    MUST(item);
    buf_fini(&bytes);
    item->sequence = ++b->process.last_sequence;
    item->deadline_ms = deadline_ms;
    quorum_propose(b->process.quorum, item);
    b->process.tick_ms = 0;
    return b->process.last_sequence;
}

static void
register_broker(struct sim_broker *b)
{
    struct sim_process *p = &b->process;
    const struct node_info *node = image_find_node(&p->image, b->node);
    if (!node || p->register_sequence != 0)
        return;
    struct metadata_record record = {.type = METADATA_NODE_REGISTER,
        .node = b->node,
        .id = {{1, (uint8_t)b->boots, (uint8_t)(b->boots >> 8)}},
        .registration.boots = b->boots,
        .addresses = &node->addresses};
    if (memcmp(&node->boot, &record.id, sizeof record.id) != 0) {
        p->register_sequence = sim_broker_propose(b, &record, INT64_MAX);
    } else if (!p->is_registered) {
        p->is_registered = true;
        p->view_ms = 0;
    }
}

static void
save_image(struct sim_broker *b)
{
    buf_clear(&b->saved_image);
    MUST(snapshot_encode(&b->process.image, &b->saved_image) == 0);
    b->saved_index = b->process.applied_index;
}

static void
run_controller(struct sim_broker *b)
{
    struct sim_process *p = &b->process;
    struct sim *sim = b->cluster->sim;
    while (p->items && sim_chance(sim, 80))
        apply_next_item(b);
    register_broker(b);
    sim_balancer_step(b);
    if (p->wants_snapshot || (b->saved_index < p->applied_index && sim_chance(sim, 2)))
        save_image(b);
    if (sim->now_ms < p->writing_until_ms)
        return;
    if (sim->now_ms >= p->view_ms) {
        struct quorum_view view;
        get_view(b, &view);
        quorum_set_view(p->quorum, sim->now_ms, &view);
        p->view_ms = sim->now_ms + QUORUM_VIEW_INTERVAL_MS;
        p->tick_ms = 0;
    }
    if (p->wants_snapshot) {
        p->wants_snapshot = false;
        quorum_save_snapshot(p->quorum, sim->now_ms, b->saved_index, log_bytes_of(&b->saved_image));
        p->tick_ms = 0;
    }
}

/* ---- replication ----------------------------------------------------------------------------- */

static void
receive_replication(struct sim_broker *b, int32_t from, const struct sim_message *message)
{
    struct sim_replica *replicas = b->process.replicas;
    if (message->size > 0) {
        struct sim_fetch in;
        memcpy(&in, message->data, sizeof in);
        (in.type < SIM_DATA ? sim_leader_receive : sim_follower_receive)(
            &replicas[in.topic], from, &in);
        return;
    }
    for (struct sim_replica *r = replicas; r < replicas + TOPICS; r++)
        if (r->role == SIM_LEADING)
            sim_leader_close_stream(r, from, false);
        else if (r->role == SIM_FOLLOWING && r->leader == from)
            sim_follower_retry(r);
}

static void
run_replication(struct sim_broker *b)
{
    struct sim_process *p = &b->process;
    int64_t now_ms = b->cluster->sim->now_ms, limit_ms = now_ms + PAGE_LEASE_MS;
    bool may_renew = p->is_registered;
    running_clock_read(&p->clock, now_ms);
    for (int32_t from = 1; from <= b->cluster->size; from++)
        for (struct sim_message *m; (m = sim_net_receive(b, from, PEER_REPLICATION)); free(m))
            receive_replication(b, from, m);
    for (int t = 0; t < TOPICS; t++)
        may_renew &= sim_replica_step(&p->replicas[t]);
    if (may_renew)
        b->page_lease_ms = p->lease_ms < limit_ms ? p->lease_ms : limit_ms;
}

/* ---- starting and stopping ------------------------------------------------------------------- */

void
sim_broker_bootstrap(struct sim_broker *b)
{
    struct sim_cluster *c = b->cluster;
    struct metadata_log log = {.store = sim_broker_store(b)};
    struct metadata_delta delta;
    const struct metadata_record record = {.type = METADATA_NODE_REGISTER, .node = b->node};
    MUST(image_prepare(&c->image, &record, &delta) == 0);
    image_commit(&c->image, &delta);
    metadata_delta_fini(&delta);
    c->index = b->saved_index = 1;
    MUST(snapshot_encode(&c->image, &b->saved_image) == 0 && metadata_log_load(&log) == 0);
    MUST(metadata_log_bootstrap(
             &log, &(struct raft_member){1, b->node, true}, 1, log_bytes_of(&b->saved_image)) == 0);
    metadata_log_fini(&log);
}

/* Like controller_open(), which catches up with the stored log before it has a clock or peers. */
static void
open_controller(struct sim_broker *b)
{
    struct sim_process *p = &b->process;
    struct sim *sim = b->cluster->sim;
    struct quorum_view view;
    image_init(&p->image, &b->static_settings);
    p->image.local_node = b->node;
    p->image.local_boots = b->boots;
    if (b->saved_index > 0)
        install_snapshot(b, b->saved_image.data, b->saved_image.length, b->saved_index);
    const struct quorum_options options = {.node = b->node,
        .raft_id = b->raft_id,
        .incarnation = (int64_t)(b->runs * NODES + b->node) << 32 | sim_pick(sim, UINT32_MAX),
        .applied_index = p->applied_index,
        .snapshot_entries = sim_between(sim, 4, 30),
        .trailing_entries = 1 + sim_pick(sim, 4),
        .store = sim_broker_store(b),
        .send = send_message,
        .deliver = deliver,
        .request_snapshot = request_snapshot,
        .encode_decision = quorum_view_encode_decision,
        .context = b};
    get_view(b, &view);
    MUST(quorum_new(&options, &view, 0, &p->quorum) == 0);
    while (quorum_tick(p->quorum, 0), p->items) {
        while (p->items)
            apply_next_item(b);
        get_view(b, &view);
        quorum_set_view(p->quorum, 0, &view);
    }
    p->is_open = true;
}

static void
start(struct sim_broker *b)
{
    struct sim_cluster *c = b->cluster;
    struct sim_process *p = &b->process;
    for (int channel = 0; channel < CHANNELS; channel++)
        for (int32_t peer = 1; peer <= c->size; peer++)
            sim_net_reset(c, channel, b->node, peer);
    b->runs++;
    b->is_powered = true;
    open_controller(b);
    sim_trace(c->sim, "node %d starts at index %" PRId64, b->node, p->applied_index);
    sim_must(c->sim, p->applied_index >= b->last_applied_index,
        "node %d had applied index %" PRId64 ", but starts at %" PRId64, b->node,
        b->last_applied_index, p->applied_index);
    for (int t = 0; t < TOPICS; t++) {
        const struct topic_image *topic = image_find_topic(&p->image, c->topics[t].name);
        p->replicas[t] = (struct sim_replica){.broker = b,
            .number = t,
            .log = &b->logs[t],
            .led_epoch = topic ? topic->partitions->leader_epoch : -1,
            .cut_offset = -1,
            .isr.leader_epoch = -1};
    }
}

void
sim_broker_kill(struct sim_broker *b, int64_t down_ms)
{
    struct sim_process *p = &b->process;
    b->start_ms = b->cluster->sim->now_ms + down_ms;
    if (!p->quorum)
        return;
    sim_trace(b->cluster->sim, "node %d ends", b->node);
    b->last_applied_index = p->applied_index;
    quorum_free(&p->quorum);
    image_fini(&p->image);
    for (struct quorum_item *item = p->items, *next; item; item = next) {
        next = item->next;
        free(item);
    }
    memset(p, 0, sizeof *p);
    sim_net_on_exit(b);
}

static bool
is_handed_over(const struct sim_broker *b)
{
    for (const struct sim_replica *r = b->process.replicas; r < b->process.replicas + TOPICS; r++)
        if (r->topic && r->topic->partitions->replica_count > 1 &&
            r->topic->partitions->leader == b->node && r->loss == SIM_INTACT &&
            !(sim_replica_is(r, SIM_LEADING) && r->isr.may_stop))
            return false;
    return true;
}

static void
continue_stop(struct sim_broker *b)
{
    struct sim_process *p = &b->process;
    struct sim *sim = b->cluster->sim;
    if (p->stop_deadline_ms == 0)
        p->stop_deadline_ms = sim->now_ms + HANDOVER_TIMEOUT_MS;
    bool is_late = sim->now_ms >= p->stop_deadline_ms;
    if (p->is_leaving && (is_late || p->has_left)) {
        b->page_lease_ms = 0;
        sim_broker_kill(b, sim_between(sim, 0, 2 * b->cluster->session_ms));
    } else if (!p->is_leaving && (is_late || is_handed_over(b))) {
        p->is_leaving = true;
        p->view_ms = 0;
        p->stop_deadline_ms = sim->now_ms + LEAVE_TIMEOUT_MS;
    }
}

bool
sim_broker_is_serving(const struct sim_broker *b)
{
    const struct sim_process *p = &b->process;
    int64_t now_ms = b->cluster->sim->now_ms;
    return p->quorum && !p->is_dying && now_ms >= p->stopped_until_ms &&
           now_ms >= p->stalled_until_ms;
}

void
sim_broker_step(struct sim_broker *b)
{
    struct sim_process *p = &b->process;
    struct sim *sim = b->cluster->sim;
    sim_logs_step(b);
    if (!p->quorum && sim->now_ms >= b->start_ms && sim_may_start(b))
        start(b);
    if (p->quorum && sim->now_ms >= p->stopped_until_ms && sim->now_ms >= p->writing_until_ms)
        run_quorum(b);
    if (sim_broker_is_serving(b))
        run_controller(b);
    if (sim_broker_is_serving(b))
        run_replication(b);
    b->knows_revocation |= p->quorum && sim_is_revoked(&p->image, b);
    if (p->is_dying || (b->knows_revocation && sim_broker_is_serving(b) && sim_chance(sim, 5)))
        sim_broker_kill(b, sim_between(sim, 0, 300));
    else if (p->is_stopping && sim_broker_is_serving(b))
        continue_stop(b);
}
