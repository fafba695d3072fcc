/* SPDX-License-Identifier: Apache-2.0
 * Tests of the quorum: several brokers with a simulated clock, network and disk, and a small state
 * machine that checks that proposals arrive once and in order.
 */
#include "raft/quorum.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "protocol/arena.h"
#include "raft/quorum_internal.h"
#include "unit/unit.h"

#include <stdlib.h>
#include <string.h>

enum { NODES = 5, SESSION_MS = 2000, GRACE_MS = 200, KEYS = 1 << 14, FIRST_KEY = -4, STEP_MS = 2 };

struct record {
    char type; /* join, fence, unfence or proposal */
    int32_t node;
    int64_t number;
};

struct state {
    int32_t node_count;
    bool is_fenced[NODES];
    enum broker_fault faults[NODES];
    int64_t last_number[NODES];
    int64_t proposals, fences;
    uint64_t hash;
};

struct broker {
    int32_t node;
    struct quorum *quorum; /* NULL while it is down */
    struct buf disk[KEYS];
    int64_t writes;
    bool has_full_disk, is_paused, is_stuck, is_leaving, wants_snapshot;
    bool is_standby_only, lacks_roles;
    struct fault_report report;
    struct state state;
    int64_t applied_index, due_ms, view_ms, wall_offset_ms;
    struct quorum_item *items;
    int64_t proposed, succeeded, failed, snapshots;
};

struct packet {
    int32_t from, to;
    struct buf frame;
    struct packet *prev, *next;
};

static struct world {
    struct broker brokers[NODES];
    struct packet *packets;
    bool is_disconnected[NODES][NODES];
    unsigned random, loss_percent;
    int64_t now_ms, incarnations;
    uint64_t hashes[KEYS]; /* of the state at each index */
} w;

static unsigned
draw(unsigned n)
{
    w.random = w.random * 1103515245 + 12345;
    return (w.random >> 8) % n;
}

/* ---- the callbacks --------------------------------------------------------------------------- */

static int
read_disk(void *context, int64_t key, struct buf *value)
{
    const struct buf *stored = &((struct broker *)context)->disk[key - FIRST_KEY];
    if (stored->length == 0)
        return LOG_STORE_NONE;
    buf_put(value, stored->data, stored->length);
    return 0;
}

static int
write_disk(void *context, const struct log_store_change *changes, size_t count)
{
    struct broker *b = context;
    if (b->has_full_disk)
        return err_set(BUS_ERR_DISK_FULL, "full");

    b->writes++;
    for (size_t i = 0; i < count; i++) {
        MUST(changes[i].key - FIRST_KEY < KEYS);
        struct buf *stored = &b->disk[changes[i].key - FIRST_KEY];
        buf_fini(stored);
        if (changes[i].value.len > 0)
            buf_put(stored, changes[i].value.data, (size_t)changes[i].value.len);
    }
    return 0;
}

static void
send_packet(void *context, int32_t node, enum peer_message_type type, const void *message)
{
    const struct broker *b = context;
    if (w.is_disconnected[b->node][node] || draw(100) < w.loss_percent)
        return;

    struct packet *packet = calloc(1, sizeof *packet);
    MUST(packet && peer_message_encode(type, message, &packet->frame) == 0);
    packet->from = b->node;
    packet->to = node;
    DL_APPEND(w.packets, packet);
}

static void
deliver(void *context, struct quorum_item *item)
{
    DL_APPEND(((struct broker *)context)->items, item);
}

static void
request_snapshot(void *context)
{
    ((struct broker *)context)->wants_snapshot = true;
}

static int
encode_decision(int32_t node, enum quorum_decision decision, struct buf *out)
{
    /* The letters are in the order of enum quorum_decision; 'x' records a fault. */
    char type = decision < DECISION_FAULT ? "furld"[decision] : 'x';
    buf_put(
        out, &(struct record){type, node, (int)decision - DECISION_FAULT}, sizeof(struct record));
    return 0;
}

/* ---- a broker -------------------------------------------------------------------------------- */

static struct quorum_view
view_of(const struct broker *b)
{
    struct quorum_view view = {.applied_index = b->applied_index,
        .session_timeout_ms = SESSION_MS,
        .restart_grace_ms = GRACE_MS,
        .voters = 3,
        .is_registered = true,
        .is_leaving = b->is_leaving,
        .wall_offset_ms = b->wall_offset_ms,
        .report = b->report};
    for (int32_t i = 0; i < b->state.node_count; i++)
        view.nodes[view.node_count++] = (struct quorum_node){.node = i,
            .raft_id = i + 1,
            .is_fenced = b->state.is_fenced[i],
            .is_standby_only = w.brokers[i].is_standby_only || w.brokers[i].lacks_roles,
            .lacks_roles = w.brokers[i].lacks_roles,
            .fault = b->state.faults[i]};
    return view;
}

static void
apply(struct broker *b, const struct quorum_item *item)
{
    struct state *state = &b->state;
    struct record record = {0};
    CU_ASSERT_EQUAL_FATAL(item->index, b->applied_index + 1);
    memcpy(&record, item->data, item->size);

    if (record.type == 'j')
        state->is_fenced[state->node_count++] = true;
    if (record.type == 'f' || record.type == 'u')
        state->is_fenced[record.node] = record.type == 'f';
    if (record.type == 'x')
        state->faults[record.node] = (enum broker_fault)record.number;
    if (record.type == 'p') {
        CU_ASSERT_FATAL(record.number > state->last_number[record.node]);
        state->last_number[record.node] = record.number;
        state->proposals++;
    }

    state->fences += record.type == 'f';
    state->hash = state->hash * 31 + (uint64_t)(record.type + record.node * 7 + record.number) + 1;
    b->succeeded += item->sequence > 0;
}

static void
apply_all(struct broker *b)
{
    for (struct quorum_item *item; (item = b->items); free(item)) {
        DL_DELETE(b->items, item);
        b->failed += item->type == QUORUM_FAILURE;
        b->snapshots += item->type == QUORUM_SNAPSHOT;
        if (item->type == QUORUM_FAILURE)
            continue;

        if (item->type == QUORUM_SNAPSHOT)
            memcpy(&b->state, item->data, sizeof b->state);
        else
            apply(b, item);
        b->applied_index = item->index;
        /* Every broker must have the same state at the same index. */
        CU_ASSERT_FATAL(!w.hashes[item->index] || w.hashes[item->index] == b->state.hash);
        w.hashes[item->index] = b->state.hash;
    }

    struct quorum_view view = view_of(b);
    quorum_set_view(b->quorum, w.now_ms, &view);
    if (b->wants_snapshot)
        quorum_save_snapshot(b->quorum, w.now_ms, b->applied_index,
            (struct bytes){(const uint8_t *)&b->state, sizeof b->state});
    b->wants_snapshot = false;

    b->view_ms = w.now_ms;
    b->due_ms = 0;
}

static struct broker *
start(int32_t node)
{
    struct broker *b = &w.brokers[node];
    b->node = node;
    b->is_leaving = false;
    b->due_ms = 0;

    struct quorum_view view = view_of(b);
    const struct quorum_options options = {node, node + 1, ++w.incarnations * 7919 + w.random,
        b->applied_index, 40, 10, {read_disk, write_disk, b}, send_packet, deliver,
        request_snapshot, encode_decision, b};
    CU_ASSERT_EQUAL_FATAL(quorum_new(&options, &view, w.now_ms, &b->quorum), 0);

    for (struct broker *other = w.brokers; other < w.brokers + NODES; other++) {
        if (other == b || !other->quorum)
            continue;
        quorum_on_connected(b->quorum, w.now_ms, other->node);
        quorum_on_connected(other->quorum, w.now_ms, node);
        other->due_ms = 0;
    }
    return b;
}

static void
drop_packet(struct packet *packet)
{
    DL_DELETE(w.packets, packet);
    buf_fini(&packet->frame);
    free(packet);
}

static void
crash(struct broker *b)
{
    quorum_free(&b->quorum);
    for (struct quorum_item *item; (item = b->items); free(item))
        DL_DELETE(b->items, item);

    for (struct packet *packet = w.packets, *next; packet; packet = next) {
        next = packet->next;
        if (packet->from == b->node || packet->to == b->node)
            drop_packet(packet);
    }

    for (struct broker *other = w.brokers; other < w.brokers + NODES; other++) {
        other->due_ms = 0;
        if (other->quorum)
            quorum_on_closed(other->quorum, w.now_ms, b->node);
    }
}

static void
propose(struct broker *b, char type)
{
    struct record record = {type, b->node, ++b->proposed};
    struct quorum_item *item = quorum_item_new(QUORUM_PROPOSAL, &record, sizeof record);
    MUST(item);
    item->sequence = b->proposed;
    quorum_propose(b->quorum, item);
    b->due_ms = 0;
}

static struct quorum_status
status_of(const struct broker *b)
{
    struct quorum_status status;
    quorum_get_status(b->quorum, &status);
    return status;
}

/* ---- the cluster ----------------------------------------------------------------------------- */

static void
receive(struct packet *packet)
{
    struct broker *b = &w.brokers[packet->to];
    struct peer_header header;
    struct arena arena;
    void *message;
    MUST(peer_header_decode(packet->frame.data, PEER_CONTROL, &header) == 0);
    MUST(peer_message_decode(&header, packet->frame.data + PEER_HEADER_BYTES, &arena, &message) ==
         0);

    if (b->quorum && !b->is_paused)
        quorum_on_message(b->quorum, w.now_ms, packet->from, header.type, message);
    b->due_ms = 0;
    arena_fini(&arena);
    drop_packet(packet);
}

static void
run(int64_t duration_ms)
{
    for (int64_t end_ms = w.now_ms + duration_ms; w.now_ms < end_ms; w.now_ms += STEP_MS) {
        struct packet *packet = w.packets, *next;
        size_t count;
        DL_COUNT(w.packets, next, count);
        for (; count-- > 0; packet = next) {
            next = packet->next;
            if (draw(100) >= 2 * w.loss_percent) /* otherwise later ones overtake it */
                receive(packet);
        }

        for (struct broker *b = w.brokers; b < w.brokers + NODES; b++) {
            if (!b->quorum || b->is_paused)
                continue;
            if (!b->is_stuck &&
                (b->items || b->wants_snapshot || w.now_ms - b->view_ms >= QUORUM_VIEW_INTERVAL_MS))
                apply_all(b);
            if (b->due_ms <= w.now_ms)
                b->due_ms = quorum_tick(b->quorum, w.now_ms);
        }
    }
}

static struct broker *
controller_of(const struct broker *b)
{
    int32_t node = status_of(b).controller;
    CU_ASSERT_FATAL(node >= 0);
    return &w.brokers[node];
}

/** Returns the voters as a set of bits. */
static unsigned
voters_of(const struct broker *b)
{
    struct quorum_status status = status_of(b);
    unsigned voters = 0;
    for (size_t i = 0; i < status.member_count; i++)
        voters |= (unsigned)status.members[i].is_voter << i;
    return voters;
}

static void
expect_healthy(int32_t count)
{
    const struct broker *controller = controller_of(w.brokers);
    for (const struct broker *b = w.brokers; b < w.brokers + count; b++) {
        CU_ASSERT_PTR_EQUAL(controller_of(b), controller);
        CU_ASSERT_EQUAL(b->applied_index, status_of(controller).last_index);
        CU_ASSERT(!controller->state.is_fenced[b->node]);
        CU_ASSERT(count == 1 || status_of(b).lease_ms > w.now_ms);
        CU_ASSERT_EQUAL(__builtin_popcount(voters_of(b)), count < 3 ? count : 3);
    }
}

static void
begin(int32_t count, unsigned seed)
{
    memset(&w, 0, sizeof w);
    w.now_ms = 1000;
    w.random = seed;

    struct broker *first = w.brokers;
    first->state.node_count = 1;
    first->applied_index = 1;
    struct metadata_log log = {.store = {read_disk, write_disk, first}, .state.first_index = 1};
    struct bytes data = {(const uint8_t *)&first->state, sizeof first->state};
    MUST(metadata_log_bootstrap(&log, &(struct raft_member){1, 0, true}, 1, data) == 0);

    start(0);
    for (int32_t node = 1; node < count; node++) {
        propose(first, 'j');
        start(node);
    }

    run(1500);
    expect_healthy(count);
}

static void
end(void)
{
    for (struct broker *b = w.brokers; b < w.brokers + NODES; b++) {
        crash(b);
        for (size_t i = 0; i < KEYS; i++)
            buf_fini(&b->disk[i]);
    }
    while (w.packets)
        drop_packet(w.packets);
}

static void
isolate(const struct broker *b, bool sending, bool receiving)
{
    for (int32_t node = 0; node < NODES; node++) {
        w.is_disconnected[b->node][node] = sending;
        w.is_disconnected[node][b->node] = receiving;
    }
}

static struct broker *
next_to(const struct broker *b, int32_t distance)
{
    return &w.brokers[(b->node + distance) % b->state.node_count];
}

/* ---- the cases ------------------------------------------------------------------------------- */

static void
test_single(void)
{
    begin(1, 1);
    struct broker *b = w.brokers;
    int64_t writes = b->writes;

    for (int i = 0; i < 30; i++)
        propose(b, 'p');
    run(10);
    CU_ASSERT_EQUAL(b->succeeded, 30);
    CU_ASSERT_EQUAL(b->writes, writes + 1);

    /* A restart writes nothing, and an idle broker needs no timer. */
    crash(b);
    start(0);
    run(10);
    CU_ASSERT_EQUAL(b->writes, writes + 1);
    CU_ASSERT_EQUAL(b->due_ms, INT64_MAX);

    b->has_full_disk = true;
    propose(b, 'p');
    run(10);
    b->has_full_disk = false;
    propose(b, 'p');
    run(10);
    CU_ASSERT(b->failed == 1 && b->succeeded == 31 && b->state.proposals == 31);
    end();
}

static void
test_killed_controller(void)
{
    for (unsigned seed = 0; seed < 10; seed++) {
        begin(3, seed);
        struct broker *old = controller_of(w.brokers), *other = next_to(old, 1);
        CU_ASSERT_EQUAL(other->snapshots, 1); /* which includes its own joining */

        /* Each seed kills the controller at another stage of the proposal. */
        propose(other, 'p');
        run((int64_t)seed * STEP_MS);
        crash(old);

        run(GRACE_MS - 10);
        CU_ASSERT(!other->state.is_fenced[old->node]);
        run(150);
        CU_ASSERT(other->state.is_fenced[old->node]);
        CU_ASSERT(other->succeeded == 1 && other->state.proposals == 1);

        start(old->node);
        run(300);
        expect_healthy(3);
        end();
    }
}

static void
test_restart_and_pause(void)
{
    begin(3, 1);

    for (int32_t node = 0; node < 3; node++) {
        crash(&w.brokers[node]);
        run(node == 0 ? 0 : GRACE_MS / 2);
        start(node);
        run(300);
        expect_healthy(3);
    }

    /* All brokers are paused at once. */
    w.now_ms += 10 * SESSION_MS;
    run(300);
    expect_healthy(3);
    CU_ASSERT_EQUAL(w.brokers->state.fences, 0);
    end();
}

static void
test_partitions(void)
{
    /* The victim is the controller or a follower. It is paused, or cannot send, or cannot receive,
     * or neither sends nor receives. */
    for (int i = 0; i < 8; i++) {
        begin(3, (unsigned)i);
        struct broker *victim = next_to(controller_of(w.brokers), i / 4);
        struct broker *other = next_to(victim, 1);

        victim->is_paused = i % 4 == 0;
        isolate(victim, i & 1, i & 2);
        run(SESSION_MS + 250);
        CU_ASSERT(other->state.is_fenced[victim->node]);

        /* The victim runs, but stays cut off. It must lose its lease and cause no election. */
        int64_t term = status_of(other).term;
        isolate(victim, victim->is_paused || i & 1, victim->is_paused || i & 2);
        victim->is_paused = false;
        run(SESSION_MS);
        CU_ASSERT(status_of(victim).lease_ms < w.now_ms && status_of(other).lease_ms > w.now_ms);
        run(5 * SESSION_MS);
        CU_ASSERT(status_of(other).term == term && other->state.fences == 1);

        isolate(victim, false, false);
        run(1000);
        expect_healthy(3);
        end();
    }
}

/**
 * The controller's messages do not reach one broker. A snapshot on a slow link has this effect, and
 * a new controller would only send the snapshot again.
 */
static void
test_partial_partition(void)
{
    begin(3, 1);
    struct broker *controller = controller_of(w.brokers), *victim = next_to(controller, 1);

    w.is_disconnected[controller->node][victim->node] = true;
    run(10 * SESSION_MS);

    CU_ASSERT_PTR_EQUAL(controller_of(next_to(controller, 2)), controller);
    CU_ASSERT(controller->state.is_fenced[victim->node] && controller->state.fences == 1);
    CU_ASSERT(status_of(victim).lease_ms < w.now_ms);
    end();
}

static void
test_controller_misses_heartbeats(void)
{
    for (int is_mutual = 0; is_mutual < 2; is_mutual++) {
        begin(3, 1);
        struct broker *first = controller_of(w.brokers), *victim = next_to(first, 1);
        struct broker *third = next_to(first, 2);

        w.is_disconnected[victim->node][first->node] = true;
        w.is_disconnected[first->node][victim->node] = is_mutual;
        run(5 * SESSION_MS);
        expect_healthy(3);
        CU_ASSERT_PTR_EQUAL(controller_of(third), third);

        int64_t term = status_of(third).term;
        run(10 * SESSION_MS);
        CU_ASSERT(status_of(third).term == term && third->state.fences == 1);
        CU_ASSERT_EQUAL(third->state.faults[victim->node], FAULT_NONE);
        end();
    }
}

/** Expects that after some time, all three brokers have these faults in their metadata. */
static void
expect_faults(enum broker_fault first, enum broker_fault second, enum broker_fault third)
{
    const enum broker_fault faults[] = {first, second, third};
    run(5 * SESSION_MS);
    for (int i = 0; i < 3; i++)
        CU_ASSERT(memcmp(w.brokers[i].state.faults, faults, sizeof faults) == 0);
}

static void
test_blocked_listener(void)
{
    begin(3, 1);
    struct fault_report *a = &w.brokers[0].report, *b = &w.brokers[1].report;
    struct fault_report *c = &w.brokers[2].report;

    a->blocked = (struct blocked_brokers){2, {1, 2}}; /* its own firewall is the cause */
    expect_faults(FAULT_NONE, FAULT_NONE, FAULT_NONE);

    a->blocked = b->blocked = (struct blocked_brokers){1, {2}};
    expect_faults(FAULT_NONE, FAULT_NONE, FAULT_BLOCKED);

    b->fault = FAULT_DISK_FULL;
    expect_faults(FAULT_NONE, FAULT_DISK_FULL, FAULT_NONE);
    b->fault = FAULT_NONE;
    expect_faults(FAULT_NONE, FAULT_NONE, FAULT_BLOCKED);

    /* Brokers 0 and 2 are both reported by the two others, so neither is blamed. */
    b->blocked = (struct blocked_brokers){2, {0, 2}};
    c->blocked = (struct blocked_brokers){1, {0}};
    expect_faults(FAULT_NONE, FAULT_NONE, FAULT_NONE);
    end();
}

static void
test_time_without_roles(void)
{
    begin(3, 1);
    struct broker *device = w.brokers, *other = device + 1, *laptop = device + 2;
    other->lacks_roles = laptop->lacks_roles = true;
    other->wall_offset_ms = laptop->wall_offset_ms = 3600000;
    run(2 * SESSION_MS);
    CU_ASSERT_EQUAL(status_of(device).wall_source, WALL_SINGLE);
    CU_ASSERT(
        status_of(laptop).wall_source == WALL_MEDIAN && status_of(laptop).wall.max_ms < SESSION_MS);

    /* A replica that does not vote has a say, and the laptop does not break the tie. */
    other->lacks_roles = false;
    other->is_standby_only = true;
    run(2 * SESSION_MS);
    CU_ASSERT(status_of(device).wall.min_ms == 0 && status_of(device).wall.max_ms > SESSION_MS);

    crash(other);
    run(2 * SESSION_MS);
    CU_ASSERT_EQUAL(status_of(device).wall_source, WALL_UNKNOWN);
    end();
}

static void
test_faults_without_roles(void)
{
    begin(3, 1);
    w.brokers[2].lacks_roles = true;
    w.brokers[2].report = (struct fault_report){.link_count = 1, .links = {{.node_id = 0}}};
    expect_faults(FAULT_NONE, FAULT_NONE, FAULT_NONE);
    CU_ASSERT_EQUAL(status_of(&w.brokers[2]).members[2].fault, FAULT_CANNOT_DIAL);

    /* Neither its fault nor its vote hides that of another broker. */
    w.brokers[0].report.blocked = (struct blocked_brokers){1, {1}};
    expect_faults(FAULT_NONE, FAULT_BLOCKED, FAULT_NONE);
    end();
}

static void
test_restarting_peer(void)
{
    /* Broker 1 never runs for long enough to have a link in either direction. */
    begin(2, 1);
    struct broker *healthy = &w.brokers[0], *peer = &w.brokers[1];
    healthy->report = (struct fault_report){.link_count = 1, .links = {{.node_id = 1}}};
    peer->report = (struct fault_report){.link_count = 1, .links = {{.node_id = 0}}};
    for (int i = 0; i < 50; i++) {
        crash(peer);
        start(1);
        run(SESSION_MS / 10);
        CU_ASSERT_EQUAL_FATAL(status_of(healthy).members[0].fault, FAULT_NONE);
    }

    run(2 * SESSION_MS);
    CU_ASSERT_EQUAL(status_of(healthy).members[0].fault, FAULT_BROKEN_LINK);
    end();

    /* The restarts of one broker do not hide that another reaches none. */
    begin(3, 1);
    peer->report =
        (struct fault_report){.link_count = 2, .links = {{.node_id = 0}, {.node_id = 2}}};
    for (int i = 0; i < 10; i++) {
        crash(&w.brokers[2]);
        start(2);
        run(SESSION_MS / 2);
    }
    CU_ASSERT_EQUAL(status_of(healthy).members[1].fault, FAULT_CANNOT_DIAL);
    end();
}

static void
test_blames_itself(void)
{
    begin(3, 1);
    const struct slow_node *found = &w.brokers[0].quorum->slow;
    CU_ASSERT_EQUAL(found->delay_ms, 0);

    w.brokers[1].report.slow = (struct slow_node){.node = 1, .delay_ms = 400};
    run(SESSION_MS);
    CU_ASSERT(found->node == 1 && found->delay_ms == 400);

    w.brokers[1].report.slow = (struct slow_node){0};
    run(SESSION_MS);
    CU_ASSERT_EQUAL(found->delay_ms, 0);
    end();
}

/** Cuts and restores random links. No connection closes, so every fence is for silence. */
static void
test_lease_ends_first(void)
{
    int64_t fences = 0;
    for (unsigned seed = 0; seed < 30; seed++) {
        begin(NODES, seed);
        for (int step = 0; step < 1500; step++) {
            for (int i = 0; step % 130 == 0 && i < NODES * NODES; i++)
                if (draw(2))
                    w.is_disconnected[i / NODES][i % NODES] = draw(4) == 0;
            run(10);

            /* A broker that is fenced, but has not learned of it yet, must have no lease. */
            for (int i = 0; i < NODES * NODES; i++) {
                const struct broker *holder = &w.brokers[i / NODES], *other = &w.brokers[i % NODES];
                if (other->state.is_fenced[holder->node] &&
                    !holder->state.is_fenced[holder->node] &&
                    other->applied_index > holder->applied_index)
                    CU_ASSERT_FATAL(status_of(holder).lease_ms <= w.now_ms);
            }
        }

        fences += w.brokers->state.fences;
        end();
    }
    CU_ASSERT(fences > 30);
}

static void
test_lease_outlasts_election(void)
{
    for (unsigned seed = 0; seed < 10; seed++) {
        begin(3, seed);
        run(seed * 20);
        struct broker *controller = controller_of(w.brokers);

        controller->is_paused = true;
        for (int step = 0; step < 2 * SESSION_MS / 10; step++) {
            run(10);
            CU_ASSERT_FATAL(status_of(next_to(controller, 1)).lease_ms > w.now_ms &&
                            status_of(next_to(controller, 2)).lease_ms > w.now_ms);
        }
        end();
    }
}

static void
test_unavailable(void)
{
    for (int i = 0; i < 4; i++) {
        begin(3, 1);
        struct broker *victim = next_to(controller_of(w.brokers), i / 2);
        struct broker *other = next_to(victim, 1);

        *(i % 2 ? &victim->is_stuck : &victim->has_full_disk) = true;
        propose(other, 'p');
        run(8000);
        CU_ASSERT(other->state.is_fenced[victim->node] && other->succeeded == 1);

        victim->is_stuck = victim->has_full_disk = false;
        run(7000);
        expect_healthy(3);
        end();
    }
}

static void
test_two_leave_in_turn(void)
{
    begin(2, 1);
    for (int i = 0; i < 4; i++) {
        struct broker *leaver = next_to(controller_of(w.brokers), i / 2);
        struct broker *other = next_to(leaver, 1);

        leaver->is_leaving = true;
        apply_all(leaver);
        for (int64_t end_ms = w.now_ms + 100; !status_of(leaver).has_left; run(STEP_MS))
            CU_ASSERT_FATAL(w.now_ms < end_ms);
        crash(leaver);

        crash(other);
        start(other->node);
        propose(other, 'p');
        run(3 * SESSION_MS);
        CU_ASSERT(other->state.proposals == i + 1 && status_of(other).lease_ms > w.now_ms);

        start(leaver->node);
        run(1000);
        expect_healthy(2);
    }
    end();
}

/** The second broker must vote although it has never seen its promotion. */
static void
test_crash_during_promotion(void)
{
    begin(1, 1);
    propose(w.brokers, 'j');
    struct broker *second = start(1);
    while (voters_of(w.brokers) != 3)
        run(STEP_MS);

    crash(w.brokers);
    CU_ASSERT_EQUAL(voters_of(second), 1);

    start(0);
    run(1000);
    expect_healthy(2);
    end();
}

static void
test_voter_is_replaced(void)
{
    begin(4, 1);
    CU_ASSERT_EQUAL(voters_of(w.brokers), 7);

    /* After a minute, the voters change from the brokers 0 to 2 to the brokers 1 to 3. */
    crash(&w.brokers[0]);
    run(59000);
    CU_ASSERT_EQUAL(voters_of(&w.brokers[1]), 7);
    run(2000);
    CU_ASSERT_EQUAL(voters_of(&w.brokers[1]), 14);

    start(0);
    run(1000);
    expect_healthy(4);
    end();
}

/* Requests a recovery of the quorum without the brokers 0 and 1. */
static void
recover(struct broker *b)
{
    quorum_recover(b->quorum, w.now_ms, (const int32_t[]){0, 1}, 2);
    b->due_ms = 0;
    run(1000);
}

static void
test_recover(void)
{
    struct broker *voter = &w.brokers[2], *standby = &w.brokers[3];
    begin(4, 1);

    /* A recovery has no effect while there is a quorum. */
    recover(voter);
    CU_ASSERT_EQUAL(voters_of(voter), 7);

    /* The standby misses an entry, and then two of the three voters are lost. */
    crash(standby);
    propose(voter, 'p');
    run(1000);
    crash(&w.brokers[0]);
    crash(&w.brokers[1]);
    start(3);
    run(2 * SESSION_MS);
    CU_ASSERT(status_of(standby).members[2].has_newer_log);

    recover(standby);
    CU_ASSERT_EQUAL(status_of(standby).controller, -1);

    recover(voter);
    propose(standby, 'p');
    run(2000);
    CU_ASSERT(status_of(standby).controller == 2 && standby->state.proposals == 2);
    CU_ASSERT_EQUAL(voters_of(standby), 12);
    end();
}

static void
test_recover_during_promotion(void)
{
    struct broker *leader = w.brokers, *voter = &w.brokers[2], *standby = &w.brokers[4];
    begin(5, 1);
    CU_ASSERT_FATAL(controller_of(leader) == leader && voters_of(leader) == 7);
    crash(&w.brokers[1]);

    /* Broker 3 replaces broker 1 as a voter, but only broker 4 learns of the promotion. */
    for (int64_t end_ms = w.now_ms + 70000; voters_of(leader) != 13; run(STEP_MS))
        CU_ASSERT_FATAL(w.now_ms < end_ms);
    voter->is_paused = w.brokers[3].is_paused = true;
    run(10 * STEP_MS);
    crash(leader);
    voter->is_paused = w.brokers[3].is_paused = false;
    CU_ASSERT_FATAL(voters_of(voter) == 5 && voters_of(standby) == 13);

    run(SESSION_MS / 2);
    CU_ASSERT(status_of(standby).has_quorum); /* an election could still be in progress */
    run(SESSION_MS);
    recover(voter);
    CU_ASSERT(status_of(voter).controller == -1 && !status_of(standby).has_quorum);

    recover(standby);
    run(2000);
    CU_ASSERT(status_of(voter).controller == 4 && voters_of(voter) == 28);
    end();
}

/* ---- rollbacks ------------------------------------------------------------------------------- */

static struct broker copy;

static void
copy_broker(struct broker *to, const struct broker *from)
{
    for (size_t i = 0; i < KEYS; i++) {
        buf_fini(&to->disk[i]);
        if (from->disk[i].length > 0)
            buf_put(&to->disk[i], from->disk[i].data, from->disk[i].length);
    }
    to->state = from->state;
    to->applied_index = from->applied_index;
}

/** Returns a broker that is down to the state in `copy`, and frees that. */
static void
roll_back(struct broker *b)
{
    copy_broker(b, &copy);
    for (size_t i = 0; i < KEYS; i++)
        buf_fini(&copy.disk[i]);
}

/**
 * Expects that a broker stops because of `rollback`, also after a restart, and that `witness` knows
 * the reason.
 */
static void
expect_stopped(struct broker *b, enum rollback rollback, const struct broker *witness)
{
    for (int i = 0; i < 2; i++) {
        if (i > 0)
            start(b->node);
        run(200);
        CU_ASSERT(status_of(b).rollback == rollback && status_of(b).lease_ms == 0);
        crash(b);
    }

    CU_ASSERT_EQUAL(status_of(witness).members[b->node].fault,
        rollback == ROLLBACK_OWN ? FAULT_ROLLED_BACK : FAULT_DIVERGED);
    CU_ASSERT_EQUAL(status_of(witness).rollback, ROLLBACK_NONE);
}

/** The victim is rolled back as soon as its acknowledgement has committed an entry. */
static void
test_rolled_back_disk(void)
{
    begin(3, 1);
    struct broker *controller = controller_of(w.brokers), *victim = next_to(controller, 1);
    copy_broker(&copy, victim);

    next_to(controller, 2)->is_paused = true;
    propose(controller, 'p');
    while (controller->state.proposals == 0)
        run(STEP_MS);

    crash(victim);
    crash(controller);
    roll_back(victim);

    start(controller->node);
    start(victim->node);
    expect_stopped(victim, ROLLBACK_OWN, controller);

    struct broker *third = next_to(controller, 2); /* it has heard nothing of all that */
    third->is_paused = false;
    run(SESSION_MS);
    CU_ASSERT(third->state.proposals == 1 && third->state.is_fenced[victim->node]);
    CU_ASSERT_EQUAL(status_of(third).members[victim->node].fault, FAULT_ROLLED_BACK);
    end();
}

/**
 * Only the controller and the victim have an entry, all brokers restart, and the controller returns
 * last. The third broker finds the rollback unless it went down before the copy was outdated.
 */
static void
test_rollback_with_all_down(void)
{
    for (int has_heard = 0; has_heard <= 1; has_heard++) {
        begin(3, 1);
        struct broker *last = controller_of(w.brokers);
        struct broker *victim = next_to(last, 1), *third = next_to(last, 2);
        copy_broker(&copy, victim);
        if (has_heard)
            propose(last, 'p');
        run(500);

        crash(third);
        propose(last, 'p');
        run(500);

        crash(last);
        crash(victim);
        roll_back(victim);
        if (!has_heard) /* the history that these indexes had is lost */
            memset(w.hashes, 0, sizeof w.hashes);

        start(victim->node);
        start(third->node);
        run(2 * SESSION_MS);
        CU_ASSERT_EQUAL(status_of(third).controller < 0, has_heard);
        for (int i = 0; !has_heard && i < 5; i++, run(100))
            propose(third, 'p');

        start(last->node);
        run(SESSION_MS);
        if (has_heard) {
            expect_stopped(victim, ROLLBACK_OWN, third);
            CU_ASSERT_EQUAL(third->state.proposals, 2);
        } else {
            expect_stopped(last, ROLLBACK_OTHER, third);
        }
        end();
    }
}

/**
 * The victim's memory returns to a snapshot, after which nothing was written to its disk. It is
 * then cut off for longer than the time that it has lost.
 */
static void
test_rolled_back_memory(void)
{
    for (int distance = 0; distance <= 1; distance++) {
        begin(3, 1);
        struct broker *victim = next_to(controller_of(w.brokers), distance);
        int64_t round = victim->quorum->round;
        run(300);

        isolate(victim, true, true);
        run(10);
        victim->quorum->round = round;
        run(600);

        isolate(victim, false, false);
        run(200);
        expect_stopped(victim, ROLLBACK_OWN, next_to(victim, 1));
        end();
    }
}

/** A copy with the same votes and entries is as good as the original. */
static void
test_current_copy(void)
{
    begin(3, 1);
    struct broker *victim = next_to(controller_of(w.brokers), 1);
    int64_t writes = victim->writes;
    copy_broker(&copy, victim);

    run(10 * SESSION_MS);
    CU_ASSERT_EQUAL(victim->writes, writes);

    crash(victim);
    roll_back(victim);
    start(victim->node);
    run(300);
    expect_healthy(3);
    end();
}

static void
inject_fault(struct broker *b)
{
    unsigned fault = draw(12);
    b->has_full_disk = fault == 0 && b->quorum;
    b->is_paused = fault == 1 && b->quorum;
    isolate(b, fault == 2 || fault == 3, fault == 3 || fault == 4);
    if (!b->quorum)
        start(b->node);
    else if (fault == 5 || fault == 6)
        crash(b);
    b->is_leaving = fault == 7;
}

static void
test_random_faults(void)
{
    for (unsigned seed = 0; seed < 12; seed++) {
        int32_t count = 2 + (int32_t)seed % 4;
        begin(count, seed);
        w.loss_percent = seed % 3 * 5;

        for (int round = 0; round < 1000; round++) {
            struct broker *b = &w.brokers[draw((unsigned)count)];
            if (draw(8) == 0)
                inject_fault(b);
            else if (b->quorum)
                propose(b, 'p');
            run(draw(4) == 0 ? draw(300) : STEP_MS);
        }

        /* End all faults. */
        w.loss_percent = 0;
        memset(w.is_disconnected, 0, sizeof w.is_disconnected);
        for (struct broker *b = w.brokers; b < w.brokers + count; b++) {
            b->has_full_disk = b->is_paused = b->is_leaving = false;
            if (!b->quorum)
                start(b->node);
        }
        run(10000);

        for (struct broker *b = w.brokers; b < w.brokers + count; b++)
            propose(b, 'p');
        run(100);

        expect_healthy(count);
        for (struct broker *b = w.brokers; b < w.brokers + count; b++)
            CU_ASSERT_EQUAL(w.brokers->state.last_number[b->node], b->proposed);
        end();
    }
}

static const struct unit_case cases[] = {
    {"a single broker batches, needs no timer, and reports a full disk", test_single},
    {"a proposal survives the death of the controller", test_killed_controller},
    {"a quick restart or a pause of all brokers fences none", test_restart_and_pause},
    {"a broker that is stopped or cut off in either direction is fenced once", test_partitions},
    {"a broker that only the controller cannot reach stays fenced", test_partial_partition},
    {"a controller that alone misses heartbeats hands over once",
        test_controller_misses_heartbeats},
    {"a blocked listener is a fault if most report it, and there is no other",
        test_blocked_listener},
    {"only a broker without roles has no say in the time", test_time_without_roles},
    {"a broker without roles is no evidence about the others", test_faults_without_roles},
    {"a broker is not blamed for its link to one that keeps restarting", test_restarting_peer},
    {"a broker that reports itself as slow is believed on a fast network", test_blames_itself},
    {"a lease ends before any controller fences its holder for silence", test_lease_ends_first},
    {"the others keep their leases while a controller is replaced", test_lease_outlasts_election},
    {"a broker that cannot apply or store entries is fenced", test_unavailable},
    {"one of two voters gives up its vote when it leaves", test_two_leave_in_turn},
    {"a crash during the second voter's promotion is survived", test_crash_during_promotion},
    {"a standby replaces a voter that has been fenced for a minute", test_voter_is_replaced},
    {"only the survivor with the newest log recovers a lost quorum", test_recover},
    {"a standby recovers if no voter has the last change of voters", test_recover_during_promotion},
    {"a broker whose disk was rolled back stops", test_rolled_back_disk},
    {"a rollback while all brokers are down", test_rollback_with_all_down},
    {"a broker whose memory was rolled back stops", test_rolled_back_memory},
    {"a copy with the same metadata log is accepted", test_current_copy},
    {"all agree after random faults, and no proposal is applied twice", test_random_faults},
    {NULL, NULL},
};

void
register_quorum(void)
{
    unit_register("quorum", cases);
}
