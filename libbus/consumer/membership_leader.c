/* SPDX-License-Identifier: Apache-2.0
 * The group leader's work: fetch the subscribed topics' metadata and compute the assignment.
 */
#include "consumer/membership_leader.h"

#include "base/err.h"
#include "client/metadata.h"
#include "consumer/membership.h"

#include <stdlib.h>
#include <string.h>

#define DIGEST_SEED UINT64_C(0xcbf29ce484222325) /* FNV-1a */
#define DIGEST_PRIME UINT64_C(0x100000001b3)

enum {
    METADATA_BYTES_MAX = 128 << 20,
    SUBSCRIPTIONS_BYTES_MAX = PLAN_BYTES_MAX / 4, /* leaves the rest for the assignor */
    TOPICS_PER_REQUEST = 5000, /* busd rejects requests for far more topics than exist */
};

static int
by_name(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

/* Collects the sorted union of all members' subscriptions. */
static int
all_topics(const struct assign_member *members, size_t count, struct arena *arena,
    const char ***topics, size_t *topic_count)
{
    size_t total = 0, distinct = 0;
    for (size_t i = 0; i < count; i++)
        total += members[i].topic_count;
    const char **names = arena_array(arena, total, sizeof *names);
    if (!names)
        return -BUS_ERR_NO_MEMORY;
    total = 0;
    for (size_t i = 0; i < count; i++)
        for (size_t j = 0; j < members[i].topic_count; j++)
            names[total++] = members[i].topics[j];
    qsort(names, total, sizeof *names, by_name);
    for (size_t i = 0; i < total; i++)
        if (distinct == 0 || strcmp(names[distinct - 1], names[i]) != 0)
            names[distinct++] = names[i];
    *topics = names;
    *topic_count = distinct;
    return 0;
}

static void
digest(uint64_t *hash, const void *bytes, size_t n)
{
    const uint8_t *at = bytes;
    while (n-- > 0)
        *hash = (*hash ^ *at++) * DIGEST_PRIME;
}

/* Fetches the metadata of `count` of the group's topics, starting at index `first`. */
static int
fetch_topics(struct membership *membership, struct metadata_request_topic *requested, size_t first,
    size_t count, struct assign_topic *topics, uint64_t *hash)
{
    const char **names = membership->group_topics + first;
    for (size_t i = 0; i < count; i++)
        requested[i].name = topics[first + i].name = names[i];
    /* A topic that matched a pattern must not come back after its deletion. */
    pthread_mutex_lock(&membership->lock);
    bool may_create = membership->subscribed.pattern_count == 0;
    pthread_mutex_unlock(&membership->lock);
    struct metadata_request request = {.topics = requested,
        .topics_count = (int32_t)count,
        .allow_auto_topic_creation = may_create && membership->settings.allow_auto_create_topics};
    bool was_sent;
    struct conn_response *response = membership_request(
        membership, API_METADATA, &request, membership->settings.request_timeout_ms, &was_sent);
    if (!response)
        return -BUS_ERR_DAEMON_UNAVAILABLE;
    const struct metadata_response *body = response->message;
    for (int32_t i = 0; i < body->topics_count; i++) {
        const struct metadata_response_topic *topic = &body->topics[i];
        const char **at =
            topic->name ? bsearch(&topic->name, names, count, sizeof *names, by_name) : NULL;
        if (!at || topic->error_code != 0)
            continue;
        int32_t partitions = metadata_partition_count(topic);
        topics[at - membership->group_topics].partitions = partitions;
        digest(hash, topic->name, strlen(topic->name) + 1);
        digest(hash, &topic->topic_id, sizeof topic->topic_id);
        digest(hash, &partitions, sizeof partitions);
    }
    conn_response_free(&response);
    return 0;
}

/* A topic that does not exist, or that we may not describe, counts as having no partitions. */
static int
count_partitions(struct membership *membership, struct arena *arena, struct assign_topic **topics,
    uint64_t *hash)
{
    size_t count = membership->group_topic_count;
    struct metadata_request_topic *requested = arena_array(
        arena, count < TOPICS_PER_REQUEST ? count : TOPICS_PER_REQUEST, sizeof *requested);
    *topics = arena_array(arena, count, sizeof **topics);
    *hash = DIGEST_SEED;
    if (!requested || !*topics)
        return -BUS_ERR_NO_MEMORY;
    for (size_t at = 0; at < count; at += TOPICS_PER_REQUEST) {
        size_t chunk = count - at < TOPICS_PER_REQUEST ? count - at : TOPICS_PER_REQUEST;
        int rc = fetch_topics(membership, requested, at, chunk, *topics, hash);
        if (rc < 0)
            return rc;
    }
    bool any_missing = false;
    for (size_t i = 0; i < count; i++)
        any_missing |= (*topics)[i].partitions < 1;
    pthread_mutex_lock(&membership->lock);
    member_set_topic_missing(&membership->member, any_missing);
    pthread_mutex_unlock(&membership->lock);
    return 0;
}

bool
membership_topics_changed(struct membership *membership)
{
    struct arena arena;
    struct assign_topic *topics;
    uint64_t hash;
    arena_init(&arena, METADATA_BYTES_MAX);
    int rc = count_partitions(membership, &arena, &topics, &hash);
    arena_fini(&arena);
    return rc == 0 && hash != membership->topics_digest;
}

static int
put_plan(struct membership *membership, const struct assign_member *members, size_t count)
{
    struct arena *arena = &membership->plan_arena;
    membership->plan = arena_array(arena, count, sizeof *membership->plan);
    int rc = membership->plan ? 0 : -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        struct buf assignment;
        buf_init(&assignment);
        rc = assign_encode_assignment(&members[i].assignment, &assignment);
        uint8_t *copy = rc == 0 ? arena_alloc(arena, assignment.length) : NULL;
        if (copy) {
            memcpy(copy, assignment.data, assignment.length);
            membership->plan[i] = (struct sync_group_request_assignment){
                .member_id = members[i].id, .assignment = {copy, (int32_t)assignment.length}};
        } else if (rc == 0) {
            rc = -BUS_ERR_NO_MEMORY;
        }
        buf_fini(&assignment);
    }
    membership->plan_count = rc == 0 ? (int32_t)count : 0;
    return rc;
}

static int
by_size(const void *a, const void *b)
{
    const struct join_group_response_member *left = a, *right = b;
    return (left->metadata.len > right->metadata.len) - (left->metadata.len < right->metadata.len);
}

/* Decodes the subscriptions, smallest first, so that an oversized one cannot starve the others. */
static int
get_members(struct membership *membership, struct assign_member **members)
{
    const struct join_group_response *joined = membership->join_response->message;
    struct arena *arena = &membership->plan_arena;
    size_t count = (size_t)joined->members_count;
    *members = arena_array(arena, count, sizeof **members);
    if (!*members)
        return -BUS_ERR_NO_MEMORY;
    if (count > 0)
        qsort(joined->members, count, sizeof *joined->members, by_size);
    if (arena->limit - arena->used > SUBSCRIPTIONS_BYTES_MAX)
        arena->limit = arena->used + SUBSCRIPTIONS_BYTES_MAX;
    for (size_t i = 0; i < count; i++) {
        struct assign_member *member = &(*members)[i];
        member->id = joined->members[i].member_id;
        member->instance_id = joined->members[i].group_instance_id;
        int rc = assign_decode_subscription(
            membership->strategy, joined->members[i].metadata, arena, member);
        /* A member whose subscription cannot be decoded gets no partitions. */
        if (rc < 0)
            *member = (struct assign_member){.id = member->id, .instance_id = member->instance_id};
    }
    arena->limit = PLAN_BYTES_MAX;
    return arena->out_of_memory ? err_no_memory() : 0;
}

int
membership_compute_assignment(struct membership *membership)
{
    const struct join_group_response *joined = membership->join_response->message;
    struct arena *arena = &membership->plan_arena;
    size_t count = (size_t)joined->members_count;
    struct assign_member *members;
    struct assign_topic *topics;
    arena_reset(arena);
    int rc = get_members(membership, &members);
    if (rc == 0)
        rc = all_topics(
            members, count, arena, &membership->group_topics, &membership->group_topic_count);
    if (rc == 0)
        rc = count_partitions(membership, arena, &topics, &membership->topics_digest);
    /* A returning static member is the leader again, but the assignment already exists. */
    if (rc < 0 || membership->skips_assignment)
        return rc;
    rc = assign_solve(
        membership->strategy, members, count, topics, membership->group_topic_count, arena);
    return rc < 0 ? rc : put_plan(membership, members, count);
}
