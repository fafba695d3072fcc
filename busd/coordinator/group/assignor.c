/* SPDX-License-Identifier: Apache-2.0
 * The assignors, which compute the target of a consumer group. The target depends only on what is
 * stored and on the topics, so a new coordinator finds the one of its predecessor.
 *
 * Topics with the same subscribers form a pool, whose partitions are interchangeable. A pass over
 * all pools takes O(n log n) for n partitions and subscribed names, and most groups need one.
 *
 * "uniform" takes three steps. It leaves each partition with its owner where it can, gives the
 * other partitions to the members with the fewest, and then moves partitions until no member has
 * two more than another one that could take them. "range" ignores the owners.
 * See docs/design/metadata.md.
 */
#include "coordinator/group/consumer_internal.h"
#include "protocol/arena.h"

#include <stdlib.h>
#include <string.h>

/** The members with one subscription. */
struct subscribers {
    struct candidate *members; /* list, in join order */
    int32_t member_count;
    struct heap by_load;    /* of the members */
    struct heap_node taker; /* queued while the current pool has this subscription */
};

/**
 * The topics of exactly these subscriptions: `subscribers`, and those of `parent`. Pool 0, of the
 * topics without a subscriber, has none.
 */
struct pool {
    struct subscribers *subscribers;
    int32_t parent;
    int32_t child; /* the last pool whose parent this is, or 0 */
    int32_t member_count;
    struct consumer_partition **partitions;
    int32_t partition_count;
};

/** A member while the target is computed. */
struct candidate {
    struct consumer_member *member;
    struct subscribers *subscribers;
    struct candidate *next; /* with the same subscription */
    int32_t load;           /* partitions in its target */
    struct heap_node by_load, giver;
    struct consumer_partition *movable; /* its target in the current pool, through next_target */
};

struct work {
    struct consumer_group *group;
    struct arena arena;
    struct subscribers *subscribers; /* by the index of the subscription */
    int32_t subscription_count;
    struct candidate *candidates; /* by the index of the member */
    struct candidate **selected;  /* the members of the current pool */
    struct pool *pools;
    int32_t pool_count;
    struct pool **used; /* those with partitions; the ones with the fewest members first */
    int32_t used_count;
    struct heap takers; /* the subscription with the least loaded member first */
    struct heap givers; /* the most loaded member first */
};

const char *
consumer_assignor_name(enum consumer_assignor assignor)
{
    static const char *const names[CONSUMER_ASSIGNORS] = {"", "uniform", "range"};
    return names[assignor];
}

uint64_t
assignor_hash_topics(const struct consumer_group *group)
{
    const struct group_ops *ops = &group->groups->ops;
    struct group_topic found;
    uint64_t hash = 0;
    for (const struct consumer_subscription *s = group->subscriptions; s; s = s->next)
        for (int32_t i = 0; i < consumer_interest_count(&s->interest); i++)
            if (ops->find_topic(ops->context, consumer_interest_name(&s->interest, i), &found))
                hash +=
                    (hash_bytes(&found.id, sizeof found.id) | 1) * (uint64_t)found.partition_count;
    return hash;
}

/* ---- pools ----------------------------------------------------------------------------------- */

/** Moves a topic to the pool that has one more subscription, unless its pool has that already. */
static void
join_pool(struct work *w, struct consumer_topic *topic, struct subscribers *subscribers)
{
    struct pool *pool = &w->pools[topic->pool];
    if (pool->subscribers == subscribers)
        return;

    /* Subscriptions are resolved one after another. If another topic has already gone from this
     * pool to one with this subscription, that is the pool's last child. */
    if (w->pools[pool->child].subscribers != subscribers) {
        pool->child = w->pool_count++;
        w->pools[pool->child] = (struct pool){.subscribers = subscribers, .parent = topic->pool};
    }
    topic->pool = pool->child;
}

/** Adds a subscription's topics to the group, and to its pools. Returns false if out of memory. */
static bool
resolve_subscription(struct work *w, struct consumer_subscription *s)
{
    const struct group_ops *ops = &w->group->groups->ops;

    /* Topics can appear or grow after a join has passed the limits. If the entry became too large
     * to store, the whole group would stop. So such a subscription keeps only the partitions that
     * the group already has, and only its own members fail. */
    s->is_oversized = !consumer_admits_topics(w->group, s);
    for (int32_t i = 0; i < consumer_interest_count(&s->interest); i++) {
        const char *name = consumer_interest_name(&s->interest, i);
        struct group_topic found;
        if (!ops->find_topic(ops->context, name, &found))
            continue;

        struct consumer_topic *topic = s->is_oversized ? consumer_find_topic(w->group, &found.id)
                                                       : consumer_add_topic(w->group, name, &found,
                                                             fair_quota_user(&s->memory));
        if (topic)
            join_pool(w, topic, &w->subscribers[s->index]);
        else if (!s->is_oversized)
            return false;
    }
    return true;
}

static bool
has_owner(const struct consumer_topic *topic)
{
    for (int32_t i = 0; i < topic->partition_count; i++)
        if (topic->partitions[i].owner)
            return true;
    return false;
}

/** Updates the topics of the group, and divides them into pools. */
static bool
resolve_topics(struct work *w)
{
    size_t names = 0;
    for (struct consumer_subscription *s = w->group->subscriptions; s; s = s->next) {
        s->index = -1;
        names += (size_t)consumer_interest_count(&s->interest);
    }

    w->subscribers = arena_array(&w->arena, (size_t)w->group->member_count, sizeof *w->subscribers);
    w->pools = arena_array(&w->arena, names + 1, sizeof *w->pools);
    if (!w->subscribers || !w->pools)
        return false;
    w->pool_count = 1;

    /* Number the subscriptions in the order of their first members. The order decides ties, and a
     * new coordinator must find the same target. It restores the members in the same order, but not
     * the list of subscriptions. */
    for (const struct consumer_member *m = w->group->first; m; m = m->next) {
        if (m->subscription->index >= 0)
            continue;
        m->subscription->index = w->subscription_count++;
        w->subscribers[m->subscription->index].member_count = m->subscription->member_count;
        if (!resolve_subscription(w, m->subscription))
            return false;
    }

    /* A topic without a subscriber stays until its last partition has been revoked. */
    for (struct consumer_topic *topic = w->group->topics, *next; topic; topic = next) {
        next = topic->hh.next;
        if (topic->pool == 0 && !has_owner(topic))
            consumer_drop_topic(w->group, topic);
    }
    return true;
}

static int
compare_pools(const void *a, const void *b)
{
    const struct pool *x = *(struct pool *const *)a, *y = *(struct pool *const *)b;
    if (x->member_count != y->member_count)
        return x->member_count < y->member_count ? -1 : 1;
    return (x > y) - (x < y);
}

/**
 * Lists the partitions of each pool, and the pools that have any. Returns false if out of memory.
 */
static bool
fill_pools(struct work *w)
{
    w->used = arena_array(&w->arena, (size_t)w->pool_count, sizeof(struct pool *));
    if (!w->used)
        return false;

    /* Count the partitions, to allocate the lists. Pool 0 has no member to assign them to. */
    for (const struct consumer_topic *topic = w->group->topics; topic; topic = topic->hh.next)
        w->pools[topic->pool].partition_count += topic->partition_count;
    for (struct pool *pool = w->pools + 1; pool < w->pools + w->pool_count; pool++) {
        if (pool->partition_count == 0)
            continue;
        pool->partitions = arena_array(
            &w->arena, (size_t)pool->partition_count, sizeof(struct consumer_partition *));
        if (!pool->partitions)
            return false;
        pool->partition_count = 0;
        for (const struct pool *p = pool; p->subscribers; p = &w->pools[p->parent])
            pool->member_count += p->subscribers->member_count;
        w->used[w->used_count++] = pool;
    }

    for (struct consumer_topic *topic = w->group->topics; topic; topic = topic->hh.next) {
        struct pool *pool = &w->pools[topic->pool];
        for (int32_t i = 0; topic->pool != 0 && i < topic->partition_count; i++)
            pool->partitions[pool->partition_count++] = &topic->partitions[i];
    }

    /* The partitions with the fewest possible owners are assigned first. */
    qsort(w->used, (size_t)w->used_count, sizeof(struct pool *), compare_pools);
    return true;
}

static bool
list_candidates(struct work *w)
{
    size_t count = (size_t)w->group->member_count;
    w->candidates = arena_array(&w->arena, count, sizeof *w->candidates);
    w->selected = arena_array(&w->arena, count, sizeof(struct candidate *));
    if (!w->candidates || !w->selected || !heap_reserve(&w->takers, count) ||
        !heap_reserve(&w->givers, count))
        return false;

    /* Go backwards, so that prepending leaves each subscription's members in join order. */
    struct consumer_member *m = w->group->first;
    for (int32_t index = w->group->member_count - 1; index >= 0; index--) {
        m = m->prev; /* that of the first member is the last one */
        m->index = index;
        struct subscribers *s = &w->subscribers[m->subscription->index];
        struct candidate *c = &w->candidates[index];
        *c = (struct candidate){.member = m, .subscribers = s, .next = s->members};
        c->by_load.order = c->giver.order = s->taker.order = (uint64_t)index;
        s->members = c;
        if (!heap_reserve(&s->by_load, (size_t)s->member_count))
            return false;
        heap_set(&s->by_load, &c->by_load, 0);
    }
    return true;
}

/* ---- range ----------------------------------------------------------------------------------- */

/** Gives each member of a pool a contiguous range of each topic. */
static void
assign_range(struct work *w, struct pool *pool)
{
    int32_t count = 0; /* further members would get nothing */
    for (const struct pool *p = pool; p->subscribers; p = &w->pools[p->parent])
        for (struct candidate *c = p->subscribers->members; c && count < pool->partition_count;
             c = c->next)
            w->selected[count++] = c;

    for (int32_t i = 0; i < pool->partition_count; i++) {
        struct consumer_partition *p = pool->partitions[i];
        int32_t each = p->topic->partition_count / pool->member_count;
        int32_t larger = p->topic->partition_count % pool->member_count; /* have one more */
        bool is_in_larger = p->index < larger * (each + 1);
        p->target =
            w->selected[is_in_larger ? p->index / (each + 1) : (p->index - larger) / each]->member;
    }
}

/* ---- uniform --------------------------------------------------------------------------------- */

static void
queue_taker(struct work *w, struct subscribers *subscribers)
{
    heap_set(&w->takers, &subscribers->taker, heap_first(&subscribers->by_load)->key);
}

/** Changes the load of a member of the current pool. */
static void
add_load(struct work *w, struct candidate *c, int32_t partitions)
{
    c->load += partitions;
    heap_set(&c->subscribers->by_load, &c->by_load, c->load);
    queue_taker(w, c->subscribers);
}

static void
set_target(struct work *w, struct consumer_partition *p, struct candidate *c)
{
    p->target = c->member;
    add_load(w, c, 1);
}

/** Makes a pool the current one. */
static void
open_pool(struct work *w, const struct pool *pool)
{
    while (heap_first(&w->takers))
        heap_remove(&w->takers, heap_first(&w->takers));
    for (; pool->subscribers; pool = &w->pools[pool->parent])
        queue_taker(w, pool->subscribers);
}

static struct candidate *
least_loaded(const struct work *w)
{
    struct subscribers *s = HEAP_OWNER(heap_first(&w->takers), struct subscribers, taker);
    return HEAP_OWNER(heap_first(&s->by_load), struct candidate, by_load);
}

/**
 * Leaves each partition with its owner, unless that is revoking it or no longer subscribes to it.
 * The subscriptions of the current pool are those that are queued as takers.
 */
static void
keep_assigned(struct work *w, struct pool *pool)
{
    open_pool(w, pool);
    for (int32_t i = 0; i < pool->partition_count; i++) {
        struct consumer_partition *p = pool->partitions[i];
        struct candidate *owner = p->owner ? &w->candidates[p->owner->index] : NULL;
        if (owner && !p->is_revoking && heap_node_is_queued(&owner->subscribers->taker))
            set_target(w, p, owner);
    }
}

static void
assign_remaining(struct work *w, struct pool *pool)
{
    open_pool(w, pool);
    for (int32_t i = 0; i < pool->partition_count; i++)
        if (!pool->partitions[i]->target)
            set_target(w, pool->partitions[i], least_loaded(w));
}

/**
 * Orders partitions by their cost of moving, highest first. Those that the member is reading
 * already move last. Going by the index makes a member give up some of each topic, not all of one.
 */
static int
compare_cost(const void *a, const void *b)
{
    const struct consumer_partition *x = *(struct consumer_partition *const *)a;
    const struct consumer_partition *y = *(struct consumer_partition *const *)b;
    bool reads_x = x->owner == x->target && !x->is_revoking;
    bool reads_y = y->owner == y->target && !y->is_revoking;
    if (reads_x != reads_y)
        return reads_x ? -1 : 1;
    if (x->index != y->index)
        return x->index < y->index ? -1 : 1;
    return strcmp(x->topic->name, y->topic->name);
}

static void
queue_giver(struct work *w, struct candidate *c)
{
    if (c->movable)
        heap_set(&w->givers, &c->giver, -c->load);
    else
        heap_remove(&w->givers, &c->giver);
}

static void
push_movable(struct work *w, struct consumer_partition *p)
{
    struct candidate *c = &w->candidates[p->target->index];
    p->next_target = c->movable;
    c->movable = p;
    queue_giver(w, c);
}

/** Moves partitions to members that have at least two fewer. Returns true if any has moved. */
static bool
balance(struct work *w, struct pool *pool)
{
    bool moved = false;
    open_pool(w, pool);
    qsort(pool->partitions, (size_t)pool->partition_count, sizeof(struct consumer_partition *),
        compare_cost);
    for (int32_t i = 0; i < pool->partition_count; i++)
        push_movable(w, pool->partitions[i]);

    /* Compare the most loaded member with the least loaded one. With a difference of one, a move
     * would only swap their roles, so that giver is finished. */
    while (heap_first(&w->givers)) {
        struct candidate *giver = HEAP_OWNER(heap_first(&w->givers), struct candidate, giver);
        struct candidate *taker = least_loaded(w);
        struct consumer_partition *p = giver->movable;
        if (giver->load - taker->load < 2) {
            giver->movable = NULL;
        } else {
            giver->movable = p->next_target;
            add_load(w, giver, -1);
            set_target(w, p, taker);
            push_movable(w, p);
            moved = true;
        }
        queue_giver(w, giver);
    }
    return moved;
}

static void
assign_uniform(struct work *w)
{
    for (int32_t i = 0; i < w->used_count; i++)
        keep_assigned(w, w->used[i]);
    for (int32_t i = 0; i < w->used_count; i++)
        assign_remaining(w, w->used[i]);

    /* A move in one pool can unbalance another, so go round until all pools in a row are balanced.
     * That ends, because each move lowers the sum of the squared loads. */
    for (int32_t i = 0, balanced = 0; balanced < w->used_count; i = (i + 1) % w->used_count)
        balanced = balance(w, w->used[i]) ? 1 : balanced + 1;
}

/* ---- the target ------------------------------------------------------------------------------ */

/** Returns the assignor that most members prefer. */
static enum consumer_assignor
vote(const struct consumer_group *group)
{
    int32_t votes[CONSUMER_ASSIGNORS] = {0};
    for (const struct consumer_member *m = group->first; m; m = m->next)
        votes[m->assignor]++;
    return votes[CONSUMER_ASSIGNOR_RANGE] > votes[CONSUMER_ASSIGNOR_UNIFORM]
               ? CONSUMER_ASSIGNOR_RANGE
               : CONSUMER_ASSIGNOR_UNIFORM;
}

bool
assignor_run(struct consumer_group *group)
{
    struct work w = {.group = group};
    arena_init(&w.arena, SIZE_MAX / 2); /* the limits of the group bound it */

    for (struct consumer_topic *topic = group->topics; topic; topic = topic->hh.next) {
        topic->pool = 0;
        for (int32_t i = 0; i < topic->partition_count; i++)
            topic->partitions[i].target = NULL;
    }

    group->assignor = vote(group);
    group->topics_hash = assignor_hash_topics(group);

    bool is_ready = resolve_topics(&w) && list_candidates(&w) && fill_pools(&w);
    if (is_ready && group->assignor == CONSUMER_ASSIGNOR_UNIFORM)
        assign_uniform(&w);
    else if (is_ready)
        for (int32_t i = 0; i < w.used_count; i++)
            assign_range(&w, w.used[i]);

    /* Rebuild the lists even after a failure, since partitions may have moved in memory. */
    consumer_link_partitions(group);

    for (int32_t i = 0; i < w.subscription_count; i++)
        heap_fini(&w.subscribers[i].by_load);
    heap_fini(&w.takers);
    heap_fini(&w.givers);
    arena_fini(&w.arena);
    return is_ready;
}
