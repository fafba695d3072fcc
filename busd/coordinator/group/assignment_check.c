/* SPDX-License-Identifier: Apache-2.0
 * Compares the members' consumer-protocol assignments with their subscriptions.
 */
#include "coordinator/group/assignment_check.h"

#include "base/array.h"
#include "base/bytes.h"
#include "coordinator/group/group.h"
#include "coordinator/group/subscription.h"
#include "protocol/schema.h"

#include <stdlib.h>
#include <string.h>

enum {
    CHECKED_ITEMS_MAX = 200000,  /* a larger group rebalances instead, which is always safe */
    ASSIGNED_BYTES_PER_ITEM = 8, /* about the smallest size of a topic in an assignment */
};

struct topic {
    const char *name; /* borrowed; `n` bytes */
    size_t n;
    int32_t partitions;
    int32_t unassigned; /* partitions not yet found in any assignment */
};

/** A list of topics. sort_topics() orders it by name and removes duplicates. */
struct topics {
    struct topic *items; /* owned */
    size_t count, capacity;
    bool failed;
};

static int
compare_topics(const void *a, const void *b)
{
    const struct topic *left = a, *right = b;
    int order = memcmp(left->name, right->name, left->n < right->n ? left->n : right->n);
    return order != 0 ? order : (left->n > right->n) - (left->n < right->n);
}

/** Appends a topic. Returns true, which stops the iteration, if out of memory. */
static bool
add_topic(void *context, const char *name, size_t n)
{
    struct topics *topics = context;
    if (!ARRAY_RESERVE(topics->items, topics->capacity, topics->count + 1)) {
        topics->failed = true;
        return true;
    }
    topics->items[topics->count++] = (struct topic){.name = name, .n = n};
    return false;
}

static void
sort_topics(struct topics *topics)
{
    size_t distinct = 0;
    if (topics->count > 0)
        qsort(topics->items, topics->count, sizeof *topics->items, compare_topics);
    for (size_t i = 0; i < topics->count; i++)
        if (distinct == 0 || compare_topics(&topics->items[distinct - 1], &topics->items[i]) != 0)
            topics->items[distinct++] = topics->items[i];
    topics->count = distinct;
}

static struct topic *
find_topic(const struct topics *topics, const char *name, size_t n)
{
    const struct topic key = {.name = name, .n = n};
    return topics->count == 0
               ? NULL
               : bsearch(&key, topics->items, topics->count, sizeof key, compare_topics);
}

enum status { COMPLETE, INCOMPLETE, UNREADABLE };

/** Validates the assigned partitions of one topic and counts them as assigned. */
static enum status
count_partitions(struct topic *topic, const uint8_t *at, int32_t count)
{
    for (; count > 0; count--, at += sizeof(int32_t)) {
        int32_t partition = bytes_get_i32(at);
        if (partition < 0 || partition >= topic->partitions)
            return INCOMPLETE;
        topic->unassigned--;
    }
    return COMPLETE;
}

/** Parses and checks a member's assignment: a version, then topics with their partitions. */
static enum status
check_assignment(const struct topics *all, const struct topics *subscribed, struct bytes assignment)
{
    enum { HEAD_BYTES = 2 + 4 };
    const uint8_t *at = assignment.data, *end = at + (assignment.len > 0 ? assignment.len : 0);
    /* An empty or null assignment is valid: the member has no partitions. */
    if (assignment.len <= 0)
        return COMPLETE;

    int32_t topics = assignment.len < HEAD_BYTES ? -1 : bytes_get_i32(at + 2);
    enum status status = topics < 0 ? UNREADABLE : COMPLETE;
    for (at += HEAD_BYTES; topics > 0 && status == COMPLETE; topics--) {
        /* A topic has a 2-byte length, its name, a 4-byte count, and 4 bytes per partition. */
        int n = end - at >= 2 ? bytes_get_i16(at) : -1;
        if (n < 0 || end - at - 2 < n + 4)
            return UNREADABLE;
        const char *name = (const char *)at + 2;
        at += 2 + n;

        int32_t count = bytes_get_i32(at);
        at += 4;
        if (count < 0 || (end - at) / 4 < count)
            return UNREADABLE;

        /* The member has a topic to which it no longer subscribes. */
        struct topic *topic = find_topic(all, name, (size_t)n);
        if (!topic || !find_topic(subscribed, name, (size_t)n))
            return INCOMPLETE;
        status = count_partitions(topic, at, count);
        at += 4 * (size_t)count;
    }
    return status;
}

static enum status
check_member(const struct topics *all, const struct group_member *member)
{
    struct topics subscribed = {0};
    enum subscription_status end =
        subscription_each_topic_in(member->protocols[0].metadata, add_topic, &subscribed);
    sort_topics(&subscribed);
    enum status status = end == SUBSCRIPTION_ALL && !subscribed.failed
                             ? check_assignment(all, &subscribed, member->assignment)
                             : UNREADABLE;
    free(subscribed.items);
    return status;
}

bool
assignment_is_complete(const struct group *group,
    int32_t (*partitions)(void *context, const char *topic, size_t n), void *context)
{
    struct topics all = {0};
    enum status status = COMPLETE;

    /* The check runs on the event loop, so its size is limited. */
    int64_t size = 0;
    for (const struct group_member *m = group->first; m; m = m->next)
        size += m->subscription.topic_count + m->assignment.len / ASSIGNED_BYTES_PER_ITEM;
    if (size > CHECKED_ITEMS_MAX)
        return false;

    /* List the subscribed topics, with all their partitions unassigned. */
    if (subscription_each_topic(group, add_topic, &all) != SUBSCRIPTION_ALL || all.failed)
        status = UNREADABLE;
    sort_topics(&all);
    for (size_t i = 0; i < all.count; i++)
        all.items[i].unassigned = all.items[i].partitions =
            partitions(context, all.items[i].name, all.items[i].n);

    /* Subtract each member's assignment. Nothing may remain. */
    for (const struct group_member *m = group->first; m && status == COMPLETE; m = m->next)
        status = check_member(&all, m);
    for (size_t i = 0; i < all.count && status == COMPLETE; i++)
        if (all.items[i].unassigned != 0)
            status = INCOMPLETE;

    free(all.items);
    return status != INCOMPLETE;
}
