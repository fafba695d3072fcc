/* SPDX-License-Identifier: Apache-2.0
 * The partitions of a consumer group's member, for responses.
 */
#include "coordinator/group/consumer_view.h"

#include "coordinator/group/consumer_internal.h"
#include "protocol/messages.h"
#include "protocol/wire.h"

#include <stdlib.h>
#include <string.h>

static int
compare_partitions(const void *a, const void *b)
{
    const struct consumer_partition *x = *(const struct consumer_partition *const *)a;
    const struct consumer_partition *y = *(const struct consumer_partition *const *)b;
    if (x->topic == y->topic)
        return (x->index > y->index) - (x->index < y->index);

    /* A deleted topic that is still being revoked may have the same name as its successor. */
    int order = strcmp(x->topic->name, y->topic->name);
    return order != 0 ? order : memcmp(&x->topic->id, &y->topic->id, sizeof x->topic->id);
}

/** Returns the number of partitions in a list, and stores them unless `out` is NULL. */
static size_t
collect(const struct consumer_member *member, enum consumer_list list,
    const struct consumer_partition **out)
{
    bool is_target = list == CONSUMER_TARGET;
    size_t count = 0;
    for (const struct consumer_partition *p = is_target ? member->target : member->owned; p;
         p = is_target ? p->next_target : p->next_owned) {
        if (list == CONSUMER_ASSIGNMENT && p->is_revoking)
            continue;
        if (out)
            out[count] = p;
        count++;
    }
    return count;
}

int32_t
consumer_list_topics(const struct consumer_member *member, enum consumer_list list,
    struct arena *arena, struct consumer_topic_view **out)
{
    size_t count = collect(member, list, NULL), topic_count = 0;
    const struct consumer_partition **sorted =
        arena_array(arena, count, sizeof(struct consumer_partition *));
    int32_t *indexes = arena_array(arena, count, sizeof *indexes);
    if (!sorted || !indexes)
        return -BUS_ERR_NO_MEMORY;

    collect(member, list, sorted);
    qsort(sorted, count, sizeof(struct consumer_partition *), compare_partitions);

    for (size_t i = 0; i < count; i++)
        topic_count += i == 0 || sorted[i]->topic != sorted[i - 1]->topic;
    struct consumer_topic_view *view = *out = arena_array(arena, topic_count, sizeof *view);
    if (!view)
        return -BUS_ERR_NO_MEMORY;

    for (size_t i = 0; i < count; view++) {
        const struct consumer_topic *topic = sorted[i]->topic;
        *view = (struct consumer_topic_view){
            topic->id, arena_string(arena, topic->name, strlen(topic->name)), indexes + i, 0};
        if (!view->name)
            return -BUS_ERR_NO_MEMORY;
        for (; i < count && sorted[i]->topic == topic; i++)
            view->partitions[view->partition_count++] = sorted[i]->index;
    }
    return (int32_t)topic_count;
}

/** Encodes a message of the consumer protocol in version 0, which every client can read. */
static int
encode(const struct schema *schema, const void *message, struct arena *arena, struct bytes *out)
{
    struct buf buf;
    buf_init(&buf);
    buf_put(&buf, "\0", sizeof(int16_t));
    int rc = wire_encode(schema, 0, message, &buf);

    uint8_t *copy = rc == 0 ? arena_alloc(arena, buf.length) : NULL;
    if (copy)
        *out = (struct bytes){memcpy(copy, buf.data, buf.length), (int32_t)buf.length};
    buf_fini(&buf);
    return copy ? 0 : -BUS_ERR_NO_MEMORY;
}

int
consumer_classic_assignment(const struct consumer_member *member, enum consumer_list list,
    struct arena *arena, struct bytes *out)
{
    struct consumer_topic_view *topics;
    int32_t count = consumer_list_topics(member, list, arena, &topics);
    if (count < 0)
        return count;

    struct consumer_protocol_assignment assignment = {.assigned_partitions_count = count};
    assignment.assigned_partitions =
        arena_array(arena, (size_t)count, sizeof *assignment.assigned_partitions);
    if (!assignment.assigned_partitions)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < count; i++)
        assignment.assigned_partitions[i] =
            (struct consumer_protocol_assignment_assigned_partition){
                topics[i].name, topics[i].partitions, topics[i].partition_count};
    return encode(&consumer_protocol_assignment_schema, &assignment, arena, out);
}

int
consumer_classic_subscription(
    const struct consumer_member *member, struct arena *arena, struct bytes *out)
{
    const struct consumer_interest *interest = &member->subscription->interest;
    int32_t count = consumer_interest_count(interest);
    struct consumer_protocol_subscription subscription = {
        .topics = arena_array(arena, (size_t)count, sizeof(char *)), .topics_count = count};
    if (!subscription.topics)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < count; i++)
        subscription.topics[i] = consumer_interest_name(interest, i);
    subscription.topics_count = consumer_sort_names(subscription.topics, count).count;
    return encode(&consumer_protocol_subscription_schema, &subscription, arena, out);
}
