/* SPDX-License-Identifier: Apache-2.0
 * Plans reassignments in three stages: give each partition the right number of replicas on brokers
 * that accept them, level the replicas, and level the leaders.
 *
 * Leveling is a flow problem. It repeatedly finds a shortest path of steps from a broker with much
 * to one with at least two less, where each step passes one replica or leadership on. Steps that
 * copy no data are tried first.
 *
 * See "moving replicas" in docs/design/replication.md.
 */
#include "metadata/planner.h"

#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "metadata/image_internal.h"
#include "metadata/origin.h"
#include "metadata/reassignment.h"
#include "metadata/space_budget.h"

#include <stdlib.h>
#include <string.h>

enum { INTERNAL_FACTOR = 3, ROUNDS_MAX = 8 };

/** A partition in the plan. Brokers are indexes into image->nodes here, not ids. */
struct slot {
    const struct topic_image *topic;
    int32_t index;
    struct replica_assignment replicas;
    uint64_t stored; /* the brokers that have a replica now */
    int64_t bytes;   /* that a new replica takes; 0 if that is unknown */
    enum storage_medium medium;
    bool is_exempt;    /* it gains its replicas regardless of the space */
    bool is_movable;   /* its replicas and its leader may change in order to level */
    bool keeps_leader; /* it only gains replicas, which is no reason to disturb its clients */
};

/** The ways in which one broker can pass load to another. */
enum step {
    STEP_FREE,         /* a replica, if that copies no more data than the plan does already */
    STEP_UNREPLICATED, /* an unreplicated partition, from a broker that would lead too many */
    STEP_REPLICA,
    STEP_LEADER,   /* a leadership, to a follower */
    STEP_EXCHANGE, /* a leading replica, in exchange for a following one */
};

struct planner {
    const struct metadata_image *image;
    const struct plan_goal *goal;
    int broker_count;
    /* Sets of brokers. Those that accept replicas are usable unless they are lost, and available if
     * they are also unfenced. */
    uint64_t accepting, usable, available, draining;
    int racks[CLUSTER_NODES_MAX]; /* the first broker with the same rack */
    int32_t replicas[CLUSTER_NODES_MAX], leaders[CLUSTER_NODES_MAX];
    int32_t unreplicated[CLUSTER_NODES_MAX];
    /* For each broker: the bytes of its new replicas in the plan, and the most that fit. */
    int64_t added[CLUSTER_NODES_MAX][STORAGE_MEDIA];
    int64_t room[CLUSTER_NODES_MAX][STORAGE_MEDIA][MOVE_REASONS];
    bool defers_moves; /* a replica that fits nowhere stays, and does not fail the plan */
    bool has_deferred;
    struct slot *slots; /* owned */
    size_t slot_count;
    /* [from][to]: earlier slots allowed no step in this round. That keeps a round linear. */
    uint32_t cursors[CLUSTER_NODES_MAX][CLUSTER_NODES_MAX];
    uint32_t return_cursors[CLUSTER_NODES_MAX][CLUSTER_NODES_MAX]; /* for STEP_EXCHANGE */
};

static bool
is_in(uint64_t set, int broker)
{
    return set >> broker & 1;
}

static int
broker_of(const struct planner *s, int32_t id)
{
    const struct node_info *node = image_find_node(s->image, id);
    MUST(node);
    return (int)(node - s->image->nodes);
}

static const struct partition_info *
partition_of(const struct slot *slot)
{
    return &slot->topic->partitions[slot->index];
}

/** Returns the position of a broker among the replicas, or -1. */
static int
position_of(const struct slot *slot, int broker)
{
    for (int i = 0; i < slot->replicas.count; i++)
        if (slot->replicas.nodes[i] == broker)
            return i;
    return -1;
}

/** Adds a slot to the loads (+1), or takes it out of them (-1). */
static void
count_slot(struct planner *s, const struct slot *slot, int sign)
{
    for (int i = 0; i < slot->replicas.count; i++) {
        int broker = slot->replicas.nodes[i];
        s->replicas[broker] += sign;
        if (!is_in(slot->stored, broker))
            s->added[broker][slot->medium] += sign * slot->bytes;
    }
    s->leaders[slot->replicas.nodes[0]] += sign;
    s->unreplicated[slot->replicas.nodes[0]] += slot->replicas.count == 1 ? sign : 0;
}

/** Counts the replicas in the rack of `broker`, other than the one on `except`. */
static int
count_in_rack(const struct planner *s, const struct slot *slot, int broker, int except)
{
    int count = 0;
    for (int i = 0; i < slot->replicas.count; i++)
        count += slot->replicas.nodes[i] != except &&
                 s->racks[slot->replicas.nodes[i]] == s->racks[broker];
    return count;
}

/** Returns true if a broker has the space for a replica, besides its other new ones. */
static bool
fits(const struct planner *s, const struct slot *slot, int broker, enum move_reason reason)
{
    /* An empty replica can be requested like a new topic, even on a broker that is full. */
    if (is_in(slot->stored, broker) || (reason == MOVE_REQUESTED && slot->bytes == 0))
        return true;
    return s->added[broker][slot->medium] + slot->bytes <= s->room[broker][slot->medium][reason];
}

/** Returns true if a partition can list its old and new replicas when `to` replaces `from`. */
static bool
can_list_all(const struct slot *slot, int from, int to)
{
    uint64_t all = slot->stored | UINT64_C(1) << to;
    for (int i = 0; i < slot->replicas.count; i++)
        if (slot->replicas.nodes[i] != from)
            all |= UINT64_C(1) << slot->replicas.nodes[i];
    return __builtin_popcountll(all) <= CLUSTER_REPLICAS_MAX;
}

/* ---- the number and the racks of the replicas ------------------------------------------------ */

/** Compares criteria in their order of importance. */
static bool
is_less(const int32_t *a, const int32_t *b, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (a[i] != b[i])
            return a[i] < b[i];
    return false;
}

/**
 * Returns the best broker for a replica that replaces `from` (-1: none), or -1. If the replica fits
 * on none, that is one without the space.
 */
static int
choose_broker(const struct planner *s, const struct slot *slot, int from, enum move_reason reason)
{
    uint64_t candidates = reason == MOVE_REQUESTED ? s->usable : s->available;
    int best = -1;
    int32_t best_cost[5];
    for (int b = 0; b < s->broker_count; b++) {
        if (!is_in(candidates, b) || position_of(slot, b) >= 0 || !can_list_all(slot, from, b))
            continue;

        /* Prefer a broker with the space, then an unfenced one, then a rack with few of the
         * partition's replicas, then a broker that has the data, then one with few replicas. */
        int32_t cost[] = {!fits(s, slot, b, reason), !is_in(s->available, b),
            count_in_rack(s, slot, b, from), !is_in(slot->stored, b), s->replicas[b]};
        if (best < 0 || is_less(cost, best_cost, 5)) {
            best = b;
            memcpy(best_cost, cost, sizeof cost);
        }
    }
    return best;
}

/** Removes the replica that is missed least. */
static void
drop_replica(const struct planner *s, struct slot *slot)
{
    const struct partition_info *p = partition_of(slot);
    struct replica_assignment *replicas = &slot->replicas;
    int worst = -1;
    int32_t worst_cost[5];
    for (int i = 0; i < replicas->count; i++) {
        int b = replicas->nodes[i];
        /* Drop first a replica whose broker is draining or accepts none, then one that is out of
         * sync, then one in a crowded rack, then a follower, then the one on the fullest broker. */
        int32_t cost[] = {is_in(s->draining, b) + !is_in(s->accepting, b),
            !nodes_contain(p->isr, p->isr_count, s->image->nodes[b].id),
            count_in_rack(s, slot, b, b), i > 0, s->replicas[b]};
        if (worst < 0 || is_less(worst_cost, cost, 5)) {
            worst = i;
            memcpy(worst_cost, cost, sizeof cost);
        }
    }

    replicas->count--;
    memmove(&replicas->nodes[worst], &replicas->nodes[worst + 1],
        (size_t)(replicas->count - worst) * sizeof replicas->nodes[0]);
}

/** Returns true if the goal applies to a topic. */
static bool
is_in_goal(const struct planner *s, const struct topic_image *topic)
{
    const struct topic_image *only = s->goal->topic;
    return !only || origin_shares_replicas(s->image, topic, only);
}

/** Returns the number of replicas that the plan gives a partition. */
static int32_t
wanted_factor(const struct planner *s, const struct slot *slot)
{
    int32_t factor = s->goal->topic ? s->goal->factor : slot->replicas.count;
    int32_t internal = min_i32(INTERNAL_FACTOR, __builtin_popcountll(s->available));
    if (!s->goal->topic && factor < internal && topic_name_is_internal(slot->topic->name))
        factor = internal;

    /* Only a drain, which the operator has confirmed, may lower the factor for lack of brokers. */
    uint64_t holders = s->accepting;
    for (int i = 0; i < slot->replicas.count; i++)
        if (!is_in(s->draining, slot->replicas.nodes[i]))
            holders |= UINT64_C(1) << slot->replicas.nodes[i];
    return min_i32(factor, __builtin_popcountll(holders));
}

/** Returns the broker that takes the replica of `from`, which accepts none, or else `from`. */
static int
evacuate_replica(struct planner *s, const struct slot *slot, int from)
{
    int to = choose_broker(s, slot, from, MOVE_REQUESTED);
    if (to >= 0 && s->defers_moves && !fits(s, slot, to, MOVE_REQUESTED)) {
        s->has_deferred = true;
        return from;
    }
    return to >= 0 ? to : from;
}

/** Returns a broker in a less crowded rack that takes the replica of `from`, or else `from`. */
static int
spread_replica(const struct planner *s, const struct slot *slot, int from)
{
    int to = choose_broker(s, slot, from, MOVE_BALANCES);
    bool is_better = to >= 0 && fits(s, slot, to, MOVE_BALANCES) &&
                     count_in_rack(s, slot, to, from) < count_in_rack(s, slot, from, from);
    return is_better ? to : from;
}

/** The first stage: gives a partition the right number of replicas, on brokers that accept them. */
static void
repair_slot(struct planner *s, struct slot *slot)
{
    struct replica_assignment *replicas = &slot->replicas, before = *replicas;
    int32_t factor = wanted_factor(s, slot);

    /* The slot is left out of the loads while it changes. */
    count_slot(s, slot, -1);
    while (replicas->count > factor)
        drop_replica(s, slot);

    /* All groups depend on an internal topic, so it must not stay on a single broker. Compaction
     * keeps it small, and it may use the reserve of a disk. */
    if (replicas->count < factor && topic_name_is_internal(slot->topic->name)) {
        slot->is_exempt = true;
        slot->bytes = 0;
    }

    /* A replica must leave a broker that accepts none, even for a fenced one. Any other replica
     * moves only in order to reach a less crowded rack. That is part of balancing, which involves
     * only unfenced brokers, both as the source and as the destination. */
    for (int i = replicas->count; i-- > 0;) {
        int from = replicas->nodes[i];
        if (!is_in(s->accepting, from))
            replicas->nodes[i] = evacuate_replica(s, slot, from);
        else if (slot->is_movable && is_in(s->available, from))
            replicas->nodes[i] = spread_replica(s, slot, from);
    }

    for (int to;
         replicas->count < factor && (to = choose_broker(s, slot, -1, MOVE_REQUESTED)) >= 0;)
        replicas->nodes[replicas->count++] = to;
    count_slot(s, slot, +1);

    /* A partition that changes anyway may also be used for leveling. The exception is one that is
     * reduced to its leader: like one that was created unreplicated, it stays with the programs of
     * that host. */
    bool stays = replicas->count == 1 && replicas->nodes[0] == before.nodes[0];
    slot->is_movable = slot->is_movable || (!stays && !assignments_equal(replicas, &before));
    /* Gaining replicas is no reason to disturb the clients of a leader, unless the plan is meant to
     * balance. */
    slot->keeps_leader = !s->goal->balances && replicas->count > before.count;
}

/* ---- leveling -------------------------------------------------------------------------------- */

/** Returns true if a replica can move from `from` to `to` without a worse spread over the racks. */
static bool
may_replace(const struct planner *s, const struct slot *slot, int from, int to)
{
    return position_of(slot, from) >= 0 && position_of(slot, to) < 0 &&
           count_in_rack(s, slot, to, from) <= count_in_rack(s, slot, from, from) &&
           can_list_all(slot, from, to);
}

/** Like may_replace(), if the replica also fits. */
static bool
may_move(const struct planner *s, const struct slot *slot, int from, int to)
{
    return may_replace(s, slot, from, to) && fits(s, slot, to, MOVE_BALANCES);
}

/** Returns true if the plan copies no more data with `to` in the place of `from`. */
static bool
is_free(const struct planner *s, const struct slot *slot, int from, int to)
{
    const struct partition_info *p = partition_of(slot);
    return !is_in(slot->stored, from) ||
           nodes_contain(p->isr, p->isr_count, s->image->nodes[to].id);
}

/** Returns true if `from` can pass load to `to` by a step of this kind in this partition. */
static bool
allows(const struct planner *s, const struct slot *slot, enum step step, int from, int to)
{
    if (!slot->is_movable)
        return false;
    switch (step) {
    case STEP_FREE:
        return may_move(s, slot, from, to) && is_free(s, slot, from, to);
    case STEP_UNREPLICATED:
        /* The leadership of an unreplicated partition moves only with its data. Move one if the
         * broker's other unreplicated partitions already make up its part of all leaderships. */
        return slot->replicas.count == 1 && may_move(s, slot, from, to) &&
               (size_t)(s->unreplicated[from] - 1) * (size_t)__builtin_popcountll(s->available) >=
                   s->slot_count;
    case STEP_REPLICA:
        return may_move(s, slot, from, to);
    case STEP_LEADER:
        return slot->replicas.nodes[0] == from && position_of(slot, to) > 0 && !slot->keeps_leader;
    case STEP_EXCHANGE:
        return slot->replicas.nodes[0] == from && may_move(s, slot, from, to);
    }
    return false;
}

/** Returns the slot whose follower `to` can give to `from` in an exchange, or NULL. */
static struct slot *
find_return(struct planner *s, int from, int to)
{
    for (uint32_t *at = &s->return_cursors[from][to]; *at < s->slot_count; ++*at)
        if (position_of(&s->slots[*at], to) > 0 &&
            allows(s, &s->slots[*at], STEP_REPLICA, to, from))
            return &s->slots[*at];
    return NULL;
}

/** Returns the next partition that allows the step, or NULL. */
static struct slot *
find_step(struct planner *s, enum step step, int from, int to)
{
    /* An exchange must not undo the leveling of the replicas. Unless `from` has more of them than
     * `to`, it must get a follower in return. */
    if (step == STEP_EXCHANGE && s->replicas[from] <= s->replicas[to] && !find_return(s, from, to))
        return NULL;

    for (uint32_t *at = &s->cursors[from][to]; *at < s->slot_count; ++*at)
        if (allows(s, &s->slots[*at], step, from, to))
            return &s->slots[*at];
    return NULL;
}

/** Puts `to` in the place of `from`, and `from` in the place that `to` had, if any. */
static void
substitute(struct planner *s, struct slot *slot, int from, int to)
{
    int from_position = position_of(slot, from), to_position = position_of(slot, to);
    count_slot(s, slot, -1);
    slot->replicas.nodes[from_position] = to;
    if (to_position >= 0)
        slot->replicas.nodes[to_position] = from;
    count_slot(s, slot, +1);
}

static bool
take_step(struct planner *s, enum step step, int from, int to)
{
    struct slot *slot = find_step(s, step, from, to);
    if (!slot)
        return false;

    if (step == STEP_EXCHANGE && s->replicas[from] <= s->replicas[to])
        substitute(s, find_return(s, from, to), to, from);
    substitute(s, slot, from, to);
    return true;
}

/** Passes one unit of `load` from `source` to the least loaded broker that it can reach. */
static bool
relieve(struct planner *s, enum step step, const int32_t *load, int source, int32_t lowest)
{
    int queue[CLUSTER_NODES_MAX] = {source}, previous[CLUSTER_NODES_MAX], count = 1, best = source;
    uint64_t unvisited = s->available & ~(UINT64_C(1) << source);

    /* Search breadth first, and stop at a broker with the lowest load, since none can be better. */
    for (int at = 0; at < count && load[best] > lowest; at++) {
        for (int to = 0; to < s->broker_count && load[best] > lowest; to++) {
            if (!is_in(unvisited, to) || !find_step(s, step, queue[at], to))
                continue;
            unvisited &= ~(UINT64_C(1) << to);
            previous[to] = queue[at];
            queue[count++] = to;
            if (load[to] < load[best])
                best = to;
        }
    }

    /* With a difference of one, the two brokers would only swap their loads. */
    if (load[best] + 2 > load[source])
        return false;

    /* Each broker within the path gains one unit and loses one, so only the two ends change. */
    for (int to = best; to != source; to = previous[to])
        if (!take_step(s, step, previous[to], to))
            return false; /* an earlier step of the path has changed the slot */
    return true;
}

/**
 * Runs one round: relieves the most loaded broker for as long as possible. Returns true if any load
 * has moved.
 */
static bool
level(struct planner *s, enum step step)
{
    const int32_t *load = step >= STEP_LEADER ? s->leaders : s->replicas;
    bool has_changed = false;
    memset(s->cursors, 0, sizeof s->cursors);
    memset(s->return_cursors, 0, sizeof s->return_cursors);

    for (uint64_t sources = s->available; sources != 0;) {
        int source = -1;
        int32_t lowest = INT32_MAX;
        for (int b = 0; b < s->broker_count; b++) {
            if (is_in(sources, b) && (source < 0 || load[b] > load[source]))
                source = b;
            if (is_in(s->available, b))
                lowest = min_i32(lowest, load[b]);
        }

        MUST(source >= 0);
        if (load[source] < lowest + 2)
            break;
        if (relieve(s, step, load, source, lowest))
            has_changed = true;
        else
            sources &= ~(UINT64_C(1) << source);
    }

    return has_changed;
}

/** Repeats level(), because a step can enable another in a slot that the cursors have passed. */
static void
level_fully(struct planner *s, enum step step)
{
    for (int round = 0; round < ROUNDS_MAX && level(s, step); round++)
        continue;
}

/**
 * Levels the replicas, and then the leaders. Steps that copy more data are taken only for a goal
 * that balances.
 */
static void
level_all(struct planner *s)
{
    level_fully(s, STEP_FREE);
    if (s->goal->balances) {
        level_fully(s, STEP_UNREPLICATED);
        level_fully(s, STEP_REPLICA);
    }

    level_fully(s, STEP_LEADER);
    for (int round = 0; s->goal->balances && round < ROUNDS_MAX && level(s, STEP_EXCHANGE); round++)
        level_fully(s, STEP_LEADER);
}

/** Returns the brokers that only their space has kept from taking this replica of `from`. */
static uint64_t
find_brokers_without_space(const struct planner *s, const struct slot *slot, int from)
{
    uint64_t brokers = 0;
    if (!slot->is_movable || !is_in(s->available, from))
        return 0;

    for (int to = 0; to < s->broker_count; to++)
        if (is_in(s->available, to) && s->replicas[to] + 2 <= s->replicas[from] &&
            may_replace(s, slot, from, to) && !fits(s, slot, to, MOVE_BALANCES))
            brokers |= UINT64_C(1) << to;
    return brokers;
}

/* ---- plans ----------------------------------------------------------------------------------- */

static int
compare_by_name(const void *left, const void *right)
{
    const struct slot *a = left, *b = right;
    return a->topic != b->topic ? strcmp(a->topic->name, b->topic->name) : a->index - b->index;
}

/** Interleaves the topics, so that each gives up a part of its partitions, not one of them all. */
static int
compare_interleaved(const void *left, const void *right)
{
    const struct slot *a = left, *b = right;
    /* Compare (index + 1/2) / partition_count, the relative position in the topic, without
     * dividing. */
    int32_t x = (2 * a->index + 1) * b->topic->partition_count;
    int32_t y = (2 * b->index + 1) * a->topic->partition_count;
    if (x != y)
        return x < y ? -1 : 1;
    return compare_by_name(left, right);
}

static int
compare_largest_first(const void *left, const void *right)
{
    const struct slot *a = left, *b = right;
    if (a->bytes != b->bytes)
        return a->bytes > b->bytes ? -1 : 1;
    return compare_interleaved(left, right);
}

/** A drain may begin although a broker is down, since its moves wait until the space is known. */
static bool
has_space_limit(const struct planner *s, int broker)
{
    const struct space_budget *space = s->goal->space;
    return space &&
           (!s->goal->drained || space_budget_has_report(space, s->image->nodes[broker].id));
}

static void
load_room(struct planner *s, int broker)
{
    const struct space_budget *space = s->goal->space;
    int32_t node = s->image->nodes[broker].id;
    for (enum storage_medium medium = 0; medium < STORAGE_MEDIA; medium++)
        for (enum move_reason reason = 0; reason < MOVE_REASONS; reason++)
            s->room[broker][medium][reason] = has_space_limit(s, broker)
                                                  ? space_budget_room(space, node, medium, reason)
                                                  : INT64_MAX;
}

static void
load_brokers(struct planner *s)
{
    const struct node_info *nodes = s->image->nodes;
    s->broker_count = (int)s->image->node_count;
    for (int b = 0; b < s->broker_count; b++) {
        bool is_draining = nodes[b].is_draining || &nodes[b] == s->goal->drained;
        bool accepts = node_accepts_replicas(&nodes[b]) && !is_draining;
        s->draining |= (uint64_t)is_draining << b;
        s->accepting |= (uint64_t)accepts << b;
        s->usable |= (uint64_t)(accepts && !nodes[b].is_lost) << b;
        s->available |= (uint64_t)(accepts && !nodes[b].is_fenced) << b;

        load_room(s, b);
        while (!nodes_share_rack(&nodes[s->racks[b]], &nodes[b]))
            s->racks[b]++;
    }
}

static void
load_slots(struct planner *s, const struct topic_image *topic)
{
    for (int32_t i = 0; i < topic->partition_count; i++) {
        const struct partition_info *p = &topic->partitions[i];
        struct slot *slot = &s->slots[s->slot_count++];
        int64_t bytes = s->goal->space ? space_budget_partition_bytes(s->goal->space, topic, i) : 0;
        *slot = (struct slot){.topic = topic,
            .index = i,
            .replicas = reassignment_result(p),
            .bytes = max_i64(bytes, 0),
            .medium = topic_medium(topic)};
        slot->is_movable = s->goal->balances && p->leader >= 0 && bytes >= 0 &&
                           (slot->replicas.count > 1 || s->goal->moves_unreplicated);

        for (int j = 0; j < slot->replicas.count; j++)
            slot->replicas.nodes[j] = broker_of(s, slot->replicas.nodes[j]);
        for (int j = 0; j < p->replica_count; j++)
            slot->stored |= UINT64_C(1) << broker_of(s, p->replicas[j]);
        count_slot(s, slot, +1);
    }
}

/** Adds a move to the plan for each partition whose replicas have changed. */
static void
list_moves(struct planner *s, struct plan *plan)
{
    qsort(s->slots, s->slot_count, sizeof *s->slots, compare_by_name);
    for (struct slot *slot = s->slots; slot < s->slots + s->slot_count; slot++) {
        struct replica_assignment now = reassignment_result(partition_of(slot));
        struct partition_change move = {.topic_id = slot->topic->id,
            .partition = slot->index,
            .partition_epoch = partition_of(slot)->partition_epoch};
        for (int i = 0; i < slot->replicas.count; i++) {
            int broker = slot->replicas.nodes[i];
            move.isr.nodes[move.isr.count++] = s->image->nodes[broker].id;
            plan->needs_space |= !is_in(slot->stored, broker) && !slot->is_exempt;
            plan->lacks_space |= find_brokers_without_space(s, slot, broker);
        }
        if (!assignments_equal(&move.isr, &now))
            plan->moves[plan->count++] = move;
    }
}

/** Fails if the first stage had to give a broker more than it can take. */
static int
check_space(const struct planner *s)
{
    int rc = 0;
    for (int b = 0; b < s->broker_count; b++) {
        if (!has_space_limit(s, b))
            continue;
        for (enum storage_medium medium = 0; rc == 0 && medium < STORAGE_MEDIA; medium++)
            rc = space_budget_check(
                s->goal->space, s->image->nodes[b].id, medium, s->added[b][medium]);
    }
    return rc;
}

static int
make_plan(struct planner *s, struct plan *plan)
{
    load_brokers(s);
    for (size_t t = 0; t < s->image->topic_count; t++)
        load_slots(s, s->image->by_name[t]);

    /* Small partitions could take the only space in which a large one fits. */
    qsort(s->slots, s->slot_count, sizeof *s->slots, compare_largest_first);
    for (size_t i = 0; i < s->slot_count; i++)
        if (is_in_goal(s, s->slots[i].topic))
            repair_slot(s, &s->slots[i]);

    qsort(s->slots, s->slot_count, sizeof *s->slots, compare_interleaved);
    level_all(s);

    list_moves(s, plan);
    plan->awaits_space = s->has_deferred;
    return check_space(s);
}

static int
run_planner(const struct metadata_image *image, const struct plan_goal *goal, bool defers_moves,
    struct plan *plan)
{
    MUST(image->node_count <= CLUSTER_NODES_MAX && !(goal->topic && goal->balances));
    *plan = (struct plan){0};
    int rc = goal->topic ? image_check_factor(image, goal->factor) : 0;
    if (rc < 0 || image->partition_total == 0 || image_replica_node_count(image) == 0)
        return rc;

    struct planner *s = calloc(1, sizeof *s);
    struct slot *slots = calloc((size_t)image->partition_total, sizeof *slots);
    plan->moves = calloc((size_t)image->partition_total, sizeof *plan->moves);
    if (s && slots && plan->moves) {
        s->image = image;
        s->goal = goal;
        s->slots = slots;
        s->defers_moves = defers_moves;
        rc = make_plan(s, plan);
    } else {
        rc = err_no_memory();
    }

    if (rc < 0)
        plan_fini(plan);
    free(slots);
    free(s);
    return rc;
}

int
planner_run(const struct metadata_image *image, const struct plan_goal *goal, struct plan *plan)
{
    return run_planner(image, goal, false, plan);
}

static bool
uses_only_accepting(const struct metadata_image *image, const struct replica_assignment *replicas)
{
    for (int32_t i = 0; i < replicas->count; i++)
        if (!node_accepts_replicas(image_find_node(image, replicas->nodes[i])))
            return false;
    return true;
}

/** Returns true if a plan with a zeroed goal may have moves. This is cheaper than computing it. */
static bool
needs_repair(const struct metadata_image *image)
{
    bool all_accept = (size_t)image_replica_node_count(image) == image->node_count;
    int32_t available = 0;
    for (size_t i = 0; i < image->node_count; i++)
        available += node_accepts_replicas(&image->nodes[i]) && !image->nodes[i].is_fenced;

    for (size_t t = 0; t < image->topic_count; t++) {
        const struct topic_image *topic = image->by_name[t];
        int32_t least =
            topic_name_is_internal(topic->name) ? min_i32(INTERNAL_FACTOR, available) : 0;
        for (int32_t i = 0; i < topic->partition_count && (least > 1 || !all_accept); i++) {
            struct replica_assignment replicas = reassignment_result(&topic->partitions[i]);
            if (replicas.count < least || !uses_only_accepting(image, &replicas))
                return true;
        }
    }
    return false;
}

const struct node_info *
planner_find_new_node(const struct metadata_image *image)
{
    for (size_t i = 0; i < image->node_count; i++)
        if (image->nodes[i].is_new && !image->nodes[i].is_fenced)
            return &image->nodes[i];
    return NULL;
}

int
planner_run_automatic(
    const struct metadata_image *image, const struct space_budget *space, struct plan *plan)
{
    const struct node_info *node = planner_find_new_node(image);
    struct plan_goal goal = {
        .balances = node && node_accepts_replicas(node) &&
                    settings_bool(&image->settings, BROKER_CLUSTER_AUTO_REBALANCE),
        .space = space};
    *plan = (struct plan){0};
    return goal.balances || needs_repair(image) ? run_planner(image, &goal, true, plan) : 0;
}

bool
planner_has_automatic_work(const struct metadata_image *image)
{
    return image->node_count > 1 && (planner_find_new_node(image) || needs_repair(image));
}

size_t
plan_record(const struct plan *plan, size_t first, struct metadata_record *record)
{
    MUST(first < plan->count);
    const struct uuid *id = &plan->moves[first].topic_id;
    size_t end = first;
    while (end < plan->count && uuid_equal(&plan->moves[end].topic_id, id))
        end++;

    *record = (struct metadata_record){.type = METADATA_PARTITION_REASSIGN,
        .id = *id,
        .partitions = &plan->moves[first],
        .partition_count = end - first};
    return end;
}

void
plan_fini(struct plan *plan)
{
    free(plan->moves);
    *plan = (struct plan){0};
}
