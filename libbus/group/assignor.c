/* SPDX-License-Identifier: Apache-2.0
 * The assignors. The partitions of all topics are numbered consecutively as slots, ordered by topic
 * and partition. Members are numbered in Kafka's sort order.
 */
#include "group/assignor.h"

#include "base/err.h"

#include <stdlib.h>
#include <string.h>

enum { NONE = -1 };

struct slot {
    int32_t topic;
    int32_t partition;
    int32_t owner;          /* a member, or NONE */
    int32_t next, previous; /* the owner's list, newest first */
    int32_t claimant;       /* previous owner; NONE if unclaimed or tied */
    int32_t generation;     /* of the claim */
    bool is_claimed;
};

struct work {
    struct assign_member **members; /* sorted */
    int32_t member_count;
    struct assign_topic *topics; /* the existing topics, sorted */
    int32_t *starts;             /* first slot of each topic */
    int32_t topic_count;
    struct slot *slots;
    int32_t slot_count;
    bool *subscribes; /* [member × topic] */
    int32_t *load;    /* slots per member */
    int32_t *heads;   /* head of each member's list */
    int32_t *ranks;   /* members, least loaded first */
};

static const char *const names[ASSIGN_STRATEGIES] = {
    [ASSIGN_RANGE] = "range",
    [ASSIGN_ROUNDROBIN] = "roundrobin",
    [ASSIGN_STICKY] = "sticky",
    [ASSIGN_COOPERATIVE] = "cooperative-sticky",
};

const char *
assign_name(enum assign_strategy strategy)
{
    return names[strategy];
}

int
assign_find(const char *name, size_t n)
{
    for (int i = 0; i < ASSIGN_STRATEGIES; i++)
        if (strlen(names[i]) == n && memcmp(names[i], name, n) == 0)
            return i;
    return -1;
}

int
assign_parse(const char *text, enum assign_strategy strategies[ASSIGN_STRATEGIES])
{
    int count = 0;
    for (const char *at = text;; at++) {
        size_t n = strcspn(at, ",");
        int found = assign_find(at, n);
        bool duplicate = false;
        for (int i = 0; i < count; i++)
            duplicate = duplicate || (int)strategies[i] == found;
        if (found < 0 || duplicate)
            return err_set(BUS_ERR_INVALID_CONFIG,
                "invalid partition.assignment.strategy \"%s\": expected a comma-separated list of "
                "range, roundrobin, sticky or cooperative-sticky, without duplicates",
                text);
        strategies[count++] = (enum assign_strategy)found;
        at += n;
        if (*at == '\0')
            return count;
    }
}

/* Orders static members first, by instance id, then dynamic members by member id. */
static int
by_member(const void *a, const void *b)
{
    const struct assign_member *left = *(struct assign_member *const *)a;
    const struct assign_member *right = *(struct assign_member *const *)b;
    if (left->instance_id && right->instance_id)
        return strcmp(left->instance_id, right->instance_id);
    if (left->instance_id || right->instance_id)
        return left->instance_id ? -1 : 1;
    return strcmp(left->id, right->id);
}

static int
by_name(const void *a, const void *b)
{
    return strcmp(((const struct assign_topic *)a)->name, ((const struct assign_topic *)b)->name);
}

static int32_t
topic_number(const struct work *work, const char *name)
{
    struct assign_topic key = {.name = name};
    const struct assign_topic *found =
        bsearch(&key, work->topics, (size_t)work->topic_count, sizeof key, by_name);
    return found ? (int32_t)(found - work->topics) : NONE;
}

static bool
subscribes(const struct work *work, int32_t member, int32_t topic)
{
    return work->subscribes[(size_t)member * (size_t)work->topic_count + (size_t)topic];
}

static int
init_topics(struct work *work, const struct assign_topic *topics, size_t count, struct arena *arena)
{
    work->topics = arena_array(arena, count, sizeof *work->topics);
    work->starts = arena_array(arena, count, sizeof *work->starts);
    if (!work->topics || !work->starts)
        return -BUS_ERR_NO_MEMORY;
    size_t total = 0;
    for (size_t i = 0; i < count; i++)
        if (topics[i].partitions > 0)
            work->topics[work->topic_count++] = topics[i];
    qsort(work->topics, (size_t)work->topic_count, sizeof *topics, by_name);
    for (int32_t i = 0; i < work->topic_count; i++) {
        work->starts[i] = (int32_t)total;
        total += (size_t)work->topics[i].partitions;
        if (total > INT32_MAX)
            return err_set(BUS_ERR_NO_MEMORY, "too many partitions for one group");
    }
    work->slots = arena_array(arena, total, sizeof *work->slots);
    if (!work->slots)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < work->topic_count; i++)
        for (int32_t p = 0; p < work->topics[i].partitions; p++)
            work->slots[work->slot_count++] =
                (struct slot){.topic = i, .partition = p, .owner = NONE, .claimant = NONE};
    return 0;
}

static int
init_members(struct work *work, struct assign_member *members, size_t count, struct arena *arena)
{
    work->members = arena_array(arena, count, sizeof *work->members);
    work->subscribes =
        arena_array(arena, count, (size_t)work->topic_count * sizeof *work->subscribes);
    work->load = arena_array(arena, count, sizeof *work->load);
    work->heads = arena_array(arena, count, sizeof *work->heads);
    work->ranks = arena_array(arena, count, sizeof *work->ranks);
    if (!work->members || !work->subscribes || !work->load || !work->heads || !work->ranks)
        return -BUS_ERR_NO_MEMORY;
    work->member_count = (int32_t)count;
    for (size_t i = 0; i < count; i++)
        work->members[i] = &members[i];
    qsort(work->members, count, sizeof(struct assign_member *), by_member);
    for (size_t i = 0; i < count; i++) {
        work->heads[i] = NONE;
        for (size_t t = 0; t < work->members[i]->topic_count; t++) {
            int32_t topic = topic_number(work, work->members[i]->topics[t]);
            if (topic != NONE)
                work->subscribes[i * (size_t)work->topic_count + (size_t)topic] = true;
        }
    }
    return 0;
}

static void
assign_slot(struct work *work, int32_t at, int32_t member)
{
    struct slot *slot = &work->slots[at];
    slot->owner = member;
    slot->previous = NONE;
    slot->next = work->heads[member];
    if (slot->next != NONE)
        work->slots[slot->next].previous = at;
    work->heads[member] = at;
    work->load[member]++;
}

static void
unassign_slot(struct work *work, int32_t at)
{
    struct slot *slot = &work->slots[at];
    if (slot->previous != NONE)
        work->slots[slot->previous].next = slot->next;
    else
        work->heads[slot->owner] = slot->next;
    if (slot->next != NONE)
        work->slots[slot->next].previous = slot->previous;
    work->load[slot->owner]--;
    slot->owner = NONE;
}

static void
assign_range(struct work *work)
{
    for (int32_t t = 0; t < work->topic_count; t++) {
        int32_t subscribers = 0, at = work->starts[t], nth = 0;
        for (int32_t m = 0; m < work->member_count; m++)
            subscribers += subscribes(work, m, t);
        for (int32_t m = 0; m < work->member_count; m++) {
            if (!subscribes(work, m, t))
                continue;
            int32_t count = work->topics[t].partitions / subscribers;
            count += nth++ < work->topics[t].partitions % subscribers;
            while (count-- > 0)
                assign_slot(work, at++, m);
        }
    }
}

static void
assign_round_robin(struct work *work)
{
    int32_t next_index = 0;
    for (int32_t at = 0; at < work->slot_count; at++) {
        for (int32_t tries = 0; tries < work->member_count; tries++) {
            int32_t m = next_index;
            next_index = (next_index + 1) % work->member_count;
            if (!subscribes(work, m, work->slots[at].topic))
                continue;
            assign_slot(work, at, m);
            break;
        }
    }
}

/* Returns the slot of the `nth` partition that member `m` claims, or NONE if it does not exist. */
static int32_t
claimed_slot(const struct work *work, int32_t m, size_t nth)
{
    const struct assign_partition *owned = &work->members[m]->owned.items[nth];
    int32_t topic = topic_number(work, owned->topic);
    if (topic == NONE || owned->partition < 0 || owned->partition >= work->topics[topic].partitions)
        return NONE;
    return work->starts[topic] + owned->partition;
}

/* If two members claim a partition, the newer generation wins. */
static void
record_claims(struct work *work)
{
    for (int32_t m = 0; m < work->member_count; m++) {
        const struct assign_member *member = work->members[m];
        for (size_t i = 0; i < member->owned.count; i++) {
            int32_t at = claimed_slot(work, m, i);
            if (at == NONE || work->slots[at].claimant == m)
                continue;
            struct slot *slot = &work->slots[at];
            if (!slot->is_claimed || member->generation > slot->generation) {
                slot->claimant = m;
                slot->generation = member->generation;
            } else if (member->generation == slot->generation) {
                slot->claimant = NONE;
            }
            slot->is_claimed = true;
        }
    }
}

static void
keep_claims(struct work *work)
{
    for (int32_t at = 0; at < work->slot_count; at++) {
        const struct slot *slot = &work->slots[at];
        if (slot->claimant != NONE && subscribes(work, slot->claimant, slot->topic))
            assign_slot(work, at, slot->claimant);
    }
}

/* Returns the least loaded member that subscribes to the topic. */
static int32_t
least_loaded(const struct work *work, int32_t topic)
{
    int32_t best = NONE;
    for (int32_t m = 0; m < work->member_count; m++)
        if (subscribes(work, m, topic) && (best == NONE || work->load[m] < work->load[best]))
            best = m;
    return best;
}

/* Assigns the unowned slots. Topics with few subscribers go first, as they leave less choice. */
static void
assign_remaining(struct work *work)
{
    for (int32_t subscribers = 1; subscribers <= work->member_count; subscribers++) {
        for (int32_t t = 0; t < work->topic_count; t++) {
            int32_t count = 0;
            for (int32_t m = 0; m < work->member_count; m++)
                count += subscribes(work, m, t);
            if (count != subscribers)
                continue;
            for (int32_t at = work->starts[t]; at < work->starts[t] + work->topics[t].partitions;
                 at++)
                if (work->slots[at].owner == NONE)
                    assign_slot(work, at, least_loaded(work, t));
        }
    }
}

static int
by_load(const void *a, const void *b, void *context)
{
    const struct work *work = context;
    int32_t left = *(const int32_t *)a, right = *(const int32_t *)b;
    if (work->load[left] != work->load[right])
        return work->load[left] < work->load[right] ? -1 : 1;
    return left < right ? -1 : left > right;
}

/* Moves one partition to a member that has at least two fewer. Returns false if none can move. */
static bool
move_one(struct work *work, int32_t from, int32_t to)
{
    for (int32_t at = work->heads[from]; at != NONE; at = work->slots[at].next) {
        if (!subscribes(work, to, work->slots[at].topic))
            continue;
        unassign_slot(work, at);
        assign_slot(work, at, to);
        return true;
    }
    return false;
}

/* Moves one partition from the most loaded member to the least loaded one that can take it. */
static bool
balance_step(struct work *work)
{
    for (int32_t m = 0; m < work->member_count; m++)
        work->ranks[m] = m;
    qsort_r(work->ranks, (size_t)work->member_count, sizeof *work->ranks, by_load, work);
    for (int32_t high = work->member_count - 1; high > 0; high--) {
        int32_t from = work->ranks[high];
        for (int32_t low = 0; low < high; low++) {
            int32_t to = work->ranks[low];
            if (work->load[to] + 1 >= work->load[from])
                break;
            if (move_one(work, from, to))
                return true;
        }
    }
    return false;
}

static void
assign_sticky(struct work *work)
{
    record_claims(work);
    keep_claims(work);
    assign_remaining(work);
    while (balance_step(work)) {
    }
}

/* Leaves unassigned in this generation any partition that another member may still be reading. */
static void
withhold_moved(struct work *work)
{
    for (int32_t at = 0; at < work->slot_count; at++) {
        const struct slot *slot = &work->slots[at];
        if (slot->owner != NONE && slot->is_claimed && slot->claimant != slot->owner)
            unassign_slot(work, at);
    }
}

static int
fill_shares(struct work *work, struct arena *arena)
{
    for (int32_t m = 0; m < work->member_count; m++) {
        struct assign_list *assignment = &work->members[m]->assignment;
        assignment->count = 0;
        assignment->items = arena_array(arena, (size_t)work->load[m], sizeof *assignment->items);
        if (!assignment->items)
            return -BUS_ERR_NO_MEMORY;
    }
    for (int32_t at = 0; at < work->slot_count; at++) {
        const struct slot *slot = &work->slots[at];
        if (slot->owner == NONE)
            continue;
        struct assign_list *assignment = &work->members[slot->owner]->assignment;
        assignment->items[assignment->count++] = (struct assign_partition){
            .topic = work->topics[slot->topic].name, .partition = slot->partition};
    }
    return 0;
}

int
assign_solve(enum assign_strategy strategy, struct assign_member *members, size_t member_count,
    const struct assign_topic *topics, size_t topic_count, struct arena *arena)
{
    struct work work = {0};
    int rc = init_topics(&work, topics, topic_count, arena);
    if (rc == 0)
        rc = init_members(&work, members, member_count, arena);
    if (rc < 0)
        return rc;
    if (strategy == ASSIGN_RANGE)
        assign_range(&work);
    else if (strategy == ASSIGN_ROUNDROBIN)
        assign_round_robin(&work);
    else
        assign_sticky(&work);
    if (strategy == ASSIGN_COOPERATIVE)
        withhold_moved(&work);
    return fill_shares(&work, arena);
}
