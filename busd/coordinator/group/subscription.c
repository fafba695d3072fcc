/* SPDX-License-Identifier: Apache-2.0 */
#include "coordinator/group/subscription.h"
#include "base/bytes.h"

#include <stdlib.h>
#include <string.h>

enum { HEAD_BYTES = 6 }; /* a version, and how many topics follow */

enum subscription_end
subscription_walk_metadata(
    struct bytes metadata, bool (*each)(void *context, const char *topic, size_t n), void *context)
{
    const uint8_t *at = metadata.data, *end = at + (metadata.len > 0 ? metadata.len : 0);
    if (end - at < HEAD_BYTES)
        return SUBSCRIPTION_UNREADABLE;
    int32_t topics = bytes_get_i32(at + 2);
    for (at += HEAD_BYTES; topics > 0; topics--) {
        int n = end - at >= 2 ? bytes_get_i16(at) : -1;
        if (n < 0 || end - at - 2 < n)
            return SUBSCRIPTION_UNREADABLE;
        if (each(context, (const char *)at + 2, (size_t)n))
            return SUBSCRIPTION_FOUND;
        at += 2 + n;
    }
    return SUBSCRIPTION_ALL;
}

enum subscription_end
subscription_walk(const struct group *group,
    bool (*each)(void *context, const char *topic, size_t n), void *context)
{
    enum subscription_end end = SUBSCRIPTION_ALL;
    if (!group->first)
        return SUBSCRIPTION_ALL;
    if (!group->protocol_type || strcmp(group->protocol_type, SUBSCRIPTION_CONSUMER) != 0)
        return SUBSCRIPTION_UNREADABLE;
    for (const struct group_member *m = group->first; m && end != SUBSCRIPTION_FOUND; m = m->next) {
        enum subscription_end one =
            subscription_walk_metadata(m->protocols[0].metadata, each, context);
        if (one != SUBSCRIPTION_ALL)
            end = one;
    }
    return end;
}

struct questions {
    struct subscription_question *sorted;
    size_t count;
};

static int
by_topic(const void *a, const void *b)
{
    const struct subscription_question *x = a, *y = b;
    return x->n != y->n ? (x->n > y->n) - (x->n < y->n) : memcmp(x->topic, y->topic, x->n);
}

static struct subscription_question *
find(const struct questions *all, const char *topic, size_t n)
{
    const struct subscription_question wanted = {.topic = topic, .n = n};
    return bsearch(&wanted, all->sorted, all->count, sizeof wanted, by_topic);
}

static bool
note_read(void *context, const char *topic, size_t n)
{
    const struct subscription_question *found = find(context, topic, n);
    if (found)
        *found->is_read = true;
    return false;
}

void
subscription_answer(
    const struct group *group, struct subscription_question *questions, size_t count)
{
    struct questions all = {questions, count};
    if (count == 0)
        return;
    qsort(questions, count, sizeof *questions, by_topic);
    for (size_t i = 0; i < count; i++)
        *questions[i].is_read = false;
    bool unreadable = subscription_walk(group, note_read, &all) != SUBSCRIPTION_ALL;
    /* Of several questions for one topic a search always finds the same. */
    for (size_t i = 0; i < count; i++)
        *questions[i].is_read =
            unreadable || *find(&all, questions[i].topic, questions[i].n)->is_read;
}
