/* SPDX-License-Identifier: Apache-2.0
 * Finds and removes the owners of partitions; see owners.h.
 */
#include "coordinator/group/owners.h"

#include "coordinator/group/consumer_internal.h"
#include "protocol/arena.h"
#include "protocol/assignment.h"

#include <stdlib.h>
#include <string.h>

constexpr size_t ASSIGNMENT_BYTES_MAX = 16 << 20; /* decoded; a larger one counts as unreadable */

/** Sorted by topic and index. */
struct partition_set {
    struct owned_partition *items;
    size_t count;
};

static int
compare_topics(const void *a, const void *b)
{
    const struct owned_partition *left = a, *right = b;
    if (left->n != right->n)
        return left->n < right->n ? -1 : 1;
    return memcmp(left->topic, right->topic, left->n);
}

static int
compare_partitions(const void *a, const void *b)
{
    const struct owned_partition *left = a, *right = b;
    int order = compare_topics(a, b);
    return order != 0 ? order : (left->index > right->index) - (left->index < right->index);
}

/** Records that a partition has an owner. Returns false if it is not in the set. */
static bool
mark_owned(struct partition_set *set, const char *topic, int32_t index)
{
    const struct owned_partition key = {.topic = topic, .n = strlen(topic), .index = index};
    struct owned_partition *found =
        bsearch(&key, set->items, set->count, sizeof key, compare_partitions);
    if (found)
        found->has_owner = true;
    return found != nullptr;
}

/* ---- consumer groups ------------------------------------------------------------------------- */

static int32_t
remove_consumers(struct consumer_group *group, int64_t time_ms, struct partition_set *set)
{
    int32_t before = group->member_count;
    for (struct consumer_member *m = group->first, *next; m; m = next) {
        next = m->next;
        const struct consumer_partition *p = m->owned;
        while (p && !mark_owned(set, p->topic->name, p->index))
            p = p->next_owned;
        if (p)
            consumer_remove(m, time_ms);
    }

    int32_t removed = before - group->member_count;
    consumer_finish(group);
    return removed;
}

/* ---- classic groups -------------------------------------------------------------------------- */

/** Returns true if the member's assignment has a partition of the set, or cannot be parsed. */
static bool
is_assigned_any(const struct group_member *member, struct partition_set *set)
{
    if (strcmp(member->group->protocol_type, SUBSCRIPTION_CONSUMER) != 0)
        return true;

    struct consumer_protocol_assignment assignment;
    struct arena arena;
    arena_init(&arena, ASSIGNMENT_BYTES_MAX);
    bool is_readable = assignment_decode(member->assignment, &assignment, &arena) == 0;

    bool has_any = false;
    for (int32_t i = 0; is_readable && i < assignment.assigned_partitions_count; i++) {
        auto topic = &assignment.assigned_partitions[i];
        for (int32_t k = 0; k < topic->partitions_count; k++)
            has_any |= mark_owned(set, topic->topic, topic->partitions[k]);
    }
    arena_fini(&arena);
    return has_any || !is_readable;
}

static bool
has_topic(void *context, const char *topic, size_t n)
{
    const struct partition_set *set = context;
    const struct owned_partition key = {.topic = topic, .n = n};
    return bsearch(&key, set->items, set->count, sizeof key, compare_topics) != nullptr;
}

static void
keep_unassigned(struct partition_set *set)
{
    size_t kept = 0;
    for (size_t i = 0; i < set->count; i++)
        if (!set->items[i].has_owner)
            set->items[kept++] = set->items[i];
    set->count = kept;
}

static int32_t
remove_classic(
    struct groups *groups, struct group *group, int64_t time_ms, struct partition_set *set)
{
    int32_t before = group->member_count;
    for (struct group_member *m = group->first, *next; m; m = next) {
        next = m->next;
        if (is_assigned_any(m, set))
            member_remove(groups, m);
    }

    /* A cooperative member keeps its partitions through a rebalance that has cleared the
     * assignments, and commits one more offset for a partition that its new assignment omits. So a
     * partition without an owner may still be held by any subscriber of its topic. */
    keep_unassigned(set);
    for (struct group_member *m = group->first, *next; m && set->count > 0; m = next) {
        next = m->next;
        struct bytes subscription = m->protocols[0].metadata;
        if (subscription_each_topic_in(subscription, has_topic, set) != SUBSCRIPTION_ALL)
            member_remove(groups, m);
    }

    int32_t removed = before - group->member_count;
    if (removed > 0)
        group_on_member_left(groups, group, time_ms);
    group_try_complete_join(groups, group, time_ms);
    return removed;
}

int32_t
group_remove_owners(struct groups *groups, int64_t now_ms, struct group *group,
    struct owned_partition *partitions, size_t count)
{
    /* Of a partition that is listed twice, only one entry would get its owner. */
    struct partition_set set = {.items = partitions, .count = 1};
    qsort(partitions, count, sizeof *partitions, compare_partitions);
    for (size_t i = 1; i < count; i++)
        if (compare_partitions(&partitions[set.count - 1], &partitions[i]) != 0)
            partitions[set.count++] = partitions[i];

    int64_t time_ms = groups_time(groups, now_ms);
    return group->consumer ? remove_consumers(group->consumer, time_ms, &set)
                           : remove_classic(groups, group, time_ms, &set);
}
