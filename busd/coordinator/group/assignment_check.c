/* SPDX-License-Identifier: Apache-2.0 */
#include "coordinator/group/assignment_check.h"

#include "base/array.h"
#include "base/bytes.h"
#include "coordinator/group/subscription.h"

#include <stdlib.h>
#include <string.h>

struct topic {
    const char *name; /* borrowed; `n` bytes */
    size_t n;
    int32_t partitions;
    int32_t left; /* that nobody was seen to have */
};

/** Topics by name, each once when they are sorted. */
struct topics {
    struct topic *rows; /* owned */
    size_t count, room;
    bool failed;
};

static int
by_name(const void *a, const void *b)
{
    const struct topic *left = a, *right = b;
    int order = memcmp(left->name, right->name, left->n < right->n ? left->n : right->n);
    return order != 0 ? order : (left->n > right->n) - (left->n < right->n);
}

/** Ends a walk when memory is out. */
static bool
add(void *context, const char *name, size_t n)
{
    struct topics *topics = context;
    if (!ARRAY_RESERVE(topics->rows, topics->room, topics->count + 1)) {
        topics->failed = true;
        return true;
    }
    topics->rows[topics->count++] = (struct topic){.name = name, .n = n};
    return false;
}

static void
sort(struct topics *topics)
{
    size_t distinct = 0;
    if (topics->count > 0)
        qsort(topics->rows, topics->count, sizeof *topics->rows, by_name);
    for (size_t i = 0; i < topics->count; i++)
        if (distinct == 0 || by_name(&topics->rows[distinct - 1], &topics->rows[i]) != 0)
            topics->rows[distinct++] = topics->rows[i];
    topics->count = distinct;
}

static struct topic *
find(const struct topics *topics, const char *name, size_t n)
{
    const struct topic wanted = {.name = name, .n = n};
    return topics->count == 0
               ? NULL
               : bsearch(&wanted, topics->rows, topics->count, sizeof wanted, by_name);
}

enum outcome { WHOLE, PARTIAL, UNREADABLE };

/** Takes the partitions of one topic from what is left. */
static enum outcome
take_partitions(struct topic *topic, const uint8_t *at, int32_t count)
{
    for (; count > 0; count--, at += sizeof(int32_t)) {
        int32_t partition = bytes_get_i32(at);
        if (partition < 0 || partition >= topic->partitions)
            return PARTIAL;
        topic->left--;
    }
    return WHOLE;
}

/** Reads what a member has: a version, and topics with their partitions. */
static enum outcome
take_share(const struct topics *all, const struct topics *own, struct bytes share)
{
    enum { HEAD_BYTES = 2 + 4 };
    const uint8_t *at = share.data, *end = at + (share.len > 0 ? share.len : 0);
    if (share.len <= 0)
        return WHOLE;
    int32_t topics = share.len < HEAD_BYTES ? -1 : bytes_get_i32(at + 2);
    enum outcome outcome = topics < 0 ? UNREADABLE : WHOLE;
    for (at += HEAD_BYTES; topics > 0 && outcome == WHOLE; topics--) {
        int n = end - at >= 2 ? bytes_get_i16(at) : -1;
        if (n < 0 || end - at - 2 < n + 4)
            return UNREADABLE;
        const char *name = (const char *)at + 2;
        at += 2 + n;
        int32_t count = bytes_get_i32(at);
        at += 4;
        if (count < 0 || (end - at) / 4 < count)
            return UNREADABLE;
        struct topic *topic = find(all, name, (size_t)n);
        if (!topic || !find(own, name, (size_t)n))
            return PARTIAL;
        outcome = take_partitions(topic, at, count);
        at += 4 * (size_t)count;
    }
    return outcome;
}

static enum outcome
take_member(const struct topics *all, const struct group_member *member)
{
    struct topics own = {0};
    enum subscription_end end =
        subscription_walk_metadata(member->protocols[0].metadata, add, &own);
    sort(&own);
    enum outcome outcome = end == SUBSCRIPTION_ALL && !own.failed
                               ? take_share(all, &own, member->assignment)
                               : UNREADABLE;
    free(own.rows);
    return outcome;
}

bool
coverage_is_whole(const struct group *group,
    int32_t (*partitions)(void *context, const char *topic, size_t n), void *context)
{
    struct topics all = {0};
    enum outcome outcome = WHOLE;
    if (subscription_walk(group, add, &all) != SUBSCRIPTION_ALL || all.failed)
        outcome = UNREADABLE;
    sort(&all);
    for (size_t i = 0; i < all.count; i++)
        all.rows[i].left = all.rows[i].partitions =
            partitions(context, all.rows[i].name, all.rows[i].n);
    for (const struct group_member *m = group->first; m && outcome == WHOLE; m = m->next)
        outcome = take_member(&all, m);
    for (size_t i = 0; i < all.count && outcome == WHOLE; i++)
        if (all.rows[i].left != 0)
            outcome = PARTIAL;
    free(all.rows);
    return outcome != PARTIAL;
}
