/* SPDX-License-Identifier: Apache-2.0
 * Parsing of the topic list in consumer-protocol subscriptions.
 */
#include "coordinator/group/subscription.h"

#include "base/bytes.h"
#include "coordinator/group/consumer_internal.h"
#include "protocol/schema.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

enum { HEAD_BYTES = 6 }; /* version and topic count */

bool
subscription_is_too_long(struct bytes metadata)
{
    return metadata.len >= HEAD_BYTES && bytes_get_i32(metadata.data + 2) > SUBSCRIPTION_TOPICS_MAX;
}

enum subscription_status
subscription_each_topic_in(
    struct bytes metadata, bool (*each)(void *context, const char *topic, size_t n), void *context)
{
    if (metadata.len < HEAD_BYTES || subscription_is_too_long(metadata))
        return SUBSCRIPTION_UNREADABLE;

    const uint8_t *at = metadata.data, *end = at + metadata.len;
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

static bool
add_to_digest(void *context, const char *topic, size_t n)
{
    struct subscription_digest *digest = context;
    digest->hash += hash_bytes(topic, n);
    digest->topic_count++;
    return false;
}

struct subscription_digest
subscription_digest(struct bytes metadata)
{
    struct subscription_digest digest = {0};
    enum subscription_status end = subscription_each_topic_in(metadata, add_to_digest, &digest);
    /* The low bits keep the hash from being 0, and distinguish a list that is only partly
     * readable. */
    digest.hash = digest.hash << 2 | (end == SUBSCRIPTION_ALL ? 1 : 2);
    return digest;
}

/** A hash table with open addressing, which is at most half full. */
struct digest_set {
    uint64_t *slots; /* owned; 0 is a free slot. If it is NULL, every digest counts as new */
    size_t capacity;
};

static struct digest_set
digest_set_for(const struct group *group)
{
    size_t capacity = 2 * (size_t)group->member_count + 2;
    return (struct digest_set){calloc(capacity, sizeof(uint64_t)), capacity};
}

/** Returns false if the set has the digest already. */
static bool
digest_set_add(struct digest_set *set, const struct subscription_digest *digest)
{
    if (!set->slots)
        return true;
    size_t at = (size_t)(digest->hash >> 2) % set->capacity;
    while (set->slots[at] != 0 && set->slots[at] != digest->hash)
        at = (at + 1) % set->capacity;
    bool is_new = set->slots[at] == 0;
    set->slots[at] = digest->hash;
    return is_new;
}

int64_t
subscription_count_topics(const struct group *group, const struct group_join *join)
{
    struct subscription_digest joining = subscription_digest(join->protocols[0].metadata);
    int64_t count = joining.topic_count;
    if (!group)
        return count;

    const struct group_member *replaced = group_existing_member(group, join);
    struct digest_set seen = digest_set_for(group);
    digest_set_add(&seen, &joining);
    for (const struct group_member *m = group->first; m; m = m->next)
        if (m != replaced && digest_set_add(&seen, &m->subscription))
            count += m->subscription.topic_count;
    free(seen.slots);
    return count;
}

enum subscription_status
subscription_each_topic_of(const struct consumer_interest *interest,
    bool (*each)(void *context, const char *topic, size_t n), void *context)
{
    for (int32_t i = 0; i < consumer_interest_count(interest); i++) {
        const char *name = consumer_interest_name(interest, i);
        if (each(context, name, strlen(name)))
            return SUBSCRIPTION_FOUND;
    }
    return SUBSCRIPTION_ALL;
}

enum subscription_status
subscription_each_topic(const struct group *group,
    bool (*each)(void *context, const char *topic, size_t n), void *context)
{
    enum subscription_status end = SUBSCRIPTION_ALL;
    const struct consumer_subscription *s = group->consumer ? group->consumer->subscriptions : NULL;
    for (; s && end == SUBSCRIPTION_ALL; s = s->next)
        end = subscription_each_topic_of(&s->interest, each, context);
    /* A consumer group has no classic members, so it is finished here. */
    if (!group->first)
        return end;

    if (!group->protocol_type || strcmp(group->protocol_type, SUBSCRIPTION_CONSUMER) != 0)
        return SUBSCRIPTION_UNREADABLE;

    /* Continue after an unreadable subscription, so that the topics of the others are visited. */
    struct digest_set seen = digest_set_for(group);
    for (const struct group_member *m = group->first; m && end != SUBSCRIPTION_FOUND; m = m->next) {
        if (!digest_set_add(&seen, &m->subscription))
            continue;
        enum subscription_status one =
            subscription_each_topic_in(m->protocols[0].metadata, each, context);
        if (one != SUBSCRIPTION_ALL)
            end = one;
    }
    free(seen.slots);
    return end;
}

struct query_set {
    struct subscription_query *sorted;
    size_t count;
};

static int
compare_queries(const void *a, const void *b)
{
    const struct subscription_query *x = a, *y = b;
    return x->n != y->n ? (x->n > y->n) - (x->n < y->n) : memcmp(x->topic, y->topic, x->n);
}

static struct subscription_query *
find_query(const struct query_set *all, const char *topic, size_t n)
{
    const struct subscription_query key = {.topic = topic, .n = n};
    return bsearch(&key, all->sorted, all->count, sizeof key, compare_queries);
}

static bool
mark_subscribed(void *context, const char *topic, size_t n)
{
    const struct subscription_query *found = find_query(context, topic, n);
    if (found)
        *found->is_subscribed = true;
    return false;
}

void
subscription_resolve(const struct group *group, struct subscription_query *queries, size_t count)
{
    struct query_set all = {queries, count};
    if (count == 0)
        return;

    qsort(queries, count, sizeof *queries, compare_queries);
    for (size_t i = 0; i < count; i++)
        *queries[i].is_subscribed = false;
    bool unreadable = subscription_each_topic(group, mark_subscribed, &all) != SUBSCRIPTION_ALL;

    /* Among duplicate queries, bsearch() always finds the same one; copy its result. */
    for (size_t i = 0; i < count; i++)
        *queries[i].is_subscribed =
            unreadable || *find_query(&all, queries[i].topic, queries[i].n)->is_subscribed;
}
