/* SPDX-License-Identifier: Apache-2.0
 * Kafka's consumer protocol: encoding and decoding of subscriptions and assignments.
 */
#include "base/bytes.h"
#include "base/err.h"
#include "group/assignor.h"
#include "protocol/wire.h"

#include <stdlib.h>
#include <string.h>

enum {
    VERSION = 3, /* the version that we write, and the newest that we know */
    VERSION_BYTES = 2,
    GENERATION_BYTES = 4, /* all of cooperative-sticky's user data */
    ARENA_BYTES_MAX = 64 << 20,
};

/* A topic and its partitions. Each of the three messages has its own struct with this layout. */
struct topic_partitions {
    const char *topic;
    int32_t *partitions;
    int32_t partitions_count;
};

_Static_assert(sizeof(struct topic_partitions) == sizeof(struct sticky_user_data_topic) &&
                   sizeof(struct topic_partitions) ==
                       sizeof(struct consumer_protocol_subscription_owned_partition) &&
                   sizeof(struct topic_partitions) ==
                       sizeof(struct consumer_protocol_assignment_assigned_partition),
    "the structs must have the same layout");

static int
by_topic(const void *a, const void *b)
{
    const struct assign_partition *left = a, *right = b;
    int order = strcmp(left->topic, right->topic);
    if (order != 0)
        return order;
    return left->partition < right->partition ? -1 : left->partition > right->partition;
}

/* Converts a partition list into one entry per topic. */
static int
group_by_topic(
    const struct assign_list *list, struct arena *arena, void **topics, int32_t *topic_count)
{
    struct topic_partitions *out = arena_array(arena, list->count, sizeof *out);
    struct assign_partition *sorted = arena_array(arena, list->count, sizeof *sorted);
    int32_t *numbers = arena_array(arena, list->count, sizeof *numbers);
    if (!out || !sorted || !numbers)
        return -BUS_ERR_NO_MEMORY;
    if (list->count > 0)
        memcpy(sorted, list->items, list->count * sizeof *sorted);
    qsort(sorted, list->count, sizeof *sorted, by_topic);
    int32_t count = 0;
    for (size_t i = 0; i < list->count; i++) {
        numbers[i] = sorted[i].partition;
        if (i == 0 || strcmp(sorted[i].topic, sorted[i - 1].topic) != 0)
            out[count++] =
                (struct topic_partitions){.topic = sorted[i].topic, .partitions = &numbers[i]};
        out[count - 1].partitions_count++;
    }
    *topics = out;
    *topic_count = count;
    return 0;
}

static int
flatten(const void *from, int32_t topic_count, struct arena *arena, struct assign_list *list)
{
    const struct topic_partitions *topics = from;
    size_t total = 0;
    for (int32_t i = 0; i < topic_count; i++)
        total += (size_t)topics[i].partitions_count;
    list->count = 0;
    list->items = arena_array(arena, total, sizeof *list->items);
    if (!list->items)
        return -BUS_ERR_NO_MEMORY;
    for (int32_t i = 0; i < topic_count; i++)
        for (int32_t j = 0; j < topics[i].partitions_count; j++)
            list->items[list->count++] = (struct assign_partition){
                .topic = topics[i].topic, .partition = topics[i].partitions[j]};
    return 0;
}

static int
put_versioned(const struct schema *schema, const void *message, struct buf *out)
{
    uint8_t *version = buf_extend(out, VERSION_BYTES);
    if (!version)
        return -BUS_ERR_NO_MEMORY;
    bytes_put_i16(version, VERSION);
    return wire_encode(schema, VERSION, message, out);
}

static int
get_versioned(const struct schema *schema, struct bytes data, struct arena *arena, void *message)
{
    if (data.len < VERSION_BYTES)
        return err_set(BUS_ERR_INVALID_REQUEST, "truncated consumer protocol message");
    /* Kafka's ConsumerProtocol guarantees that later versions only append fields. */
    int16_t version = bytes_get_i16(data.data);
    return wire_decode_prefix(schema, version < schema->max ? version : schema->max,
        data.data + VERSION_BYTES, (size_t)(data.len - VERSION_BYTES), message, arena);
}

static int
put_sticky(
    const struct assign_list *owned, int32_t generation, struct arena *arena, struct buf *out)
{
    struct sticky_user_data data = {.generation = generation};
    void *topics;
    int rc = group_by_topic(owned, arena, &topics, &data.previous_assignment_count);
    data.previous_assignment = topics;
    return rc < 0 ? rc : wire_encode(&sticky_user_data_schema, 1, &data, out);
}

static int
put_subscription(enum assign_strategy strategy, struct consumer_protocol_subscription *message,
    const struct assign_list *owned, struct arena *arena, struct buf *user, struct buf *out)
{
    int rc = 0;
    if (strategy == ASSIGN_STICKY && owned->count > 0) {
        rc = put_sticky(owned, message->generation_id, arena, user);
    } else if (strategy == ASSIGN_COOPERATIVE) {
        uint8_t *generation = buf_extend(user, GENERATION_BYTES);
        rc = generation ? 0 : -BUS_ERR_NO_MEMORY;
        if (generation)
            bytes_put_i32(generation, message->generation_id);
        void *topics;
        if (rc == 0)
            rc = group_by_topic(owned, arena, &topics, &message->owned_partitions_count);
        if (rc == 0)
            message->owned_partitions = topics;
    }
    if (rc < 0)
        return rc;
    if (user->length > 0)
        message->user_data = (struct bytes){user->data, (int32_t)user->length};
    return put_versioned(&consumer_protocol_subscription_schema, message, out);
}

int
assign_encode_subscription(enum assign_strategy strategy, const char *const *topics,
    size_t topic_count, const struct assign_list *owned, int32_t generation, struct buf *out)
{
    struct arena arena;
    struct buf user;
    arena_init(&arena, ARENA_BYTES_MAX);
    buf_init(&user);
    struct consumer_protocol_subscription message = {.topics = (const char **)topics,
        .topics_count = (int32_t)topic_count,
        .user_data = {NULL, -1},
        .generation_id = generation};
    int rc = put_subscription(strategy, &message, owned, &arena, &user, out);
    buf_fini(&user);
    arena_fini(&arena);
    return rc;
}

/* Decodes a sticky member's user data. Malformed data counts as owning nothing. */
static int
get_sticky(struct bytes user, struct arena *arena, struct assign_member *member)
{
    struct sticky_user_data data;
    member->owned = (struct assign_list){0};
    member->generation = -1;
    if (user.len <= 0)
        return 0;
    const struct schema *schema = &sticky_user_data_schema;
    int rc = wire_decode(schema, 1, user.data, (size_t)user.len, &data, arena);
    if (rc < 0 && rc != -BUS_ERR_NO_MEMORY)
        rc = wire_decode(schema, 0, user.data, (size_t)user.len, &data, arena);
    if (rc < 0)
        return rc == -BUS_ERR_NO_MEMORY ? rc : 0;
    member->generation = data.generation;
    return flatten(data.previous_assignment, data.previous_assignment_count, arena, &member->owned);
}

int
assign_decode_subscription(enum assign_strategy strategy, struct bytes data, struct arena *arena,
    struct assign_member *member)
{
    struct consumer_protocol_subscription message;
    int rc = get_versioned(&consumer_protocol_subscription_schema, data, arena, &message);
    /* kafka-go declares version 1 but writes version 0. */
    if (rc == -BUS_ERR_INVALID_REQUEST && data.len >= VERSION_BYTES &&
        bytes_get_i16(data.data) == 1)
        rc = wire_decode(&consumer_protocol_subscription_schema, 0, data.data + VERSION_BYTES,
            (size_t)(data.len - VERSION_BYTES), &message, arena);
    if (rc < 0)
        return rc;
    member->topics = message.topics;
    member->topic_count = (size_t)message.topics_count;
    member->generation = message.generation_id;
    if (strategy == ASSIGN_STICKY)
        return get_sticky(message.user_data, arena, member);
    if (member->generation < 0 && message.user_data.len == GENERATION_BYTES)
        member->generation = bytes_get_i32(message.user_data.data);
    return flatten(message.owned_partitions, message.owned_partitions_count, arena, &member->owned);
}

int
assign_encode_assignment(const struct assign_list *assignment, struct buf *out)
{
    struct arena arena;
    struct consumer_protocol_assignment message = {.user_data = {NULL, -1}};
    void *topics;
    arena_init(&arena, ARENA_BYTES_MAX);
    int rc = group_by_topic(assignment, &arena, &topics, &message.assigned_partitions_count);
    if (rc == 0) {
        message.assigned_partitions = topics;
        rc = put_versioned(&consumer_protocol_assignment_schema, &message, out);
    }
    arena_fini(&arena);
    return rc;
}

int
assign_decode_assignment(struct bytes data, struct arena *arena, struct assign_list *assignment)
{
    struct consumer_protocol_assignment message;
    *assignment = (struct assign_list){0};
    if (data.len <= 0)
        return 0;
    int rc = get_versioned(&consumer_protocol_assignment_schema, data, arena, &message);
    return rc < 0 ? rc
                  : flatten(message.assigned_partitions, message.assigned_partitions_count, arena,
                        assignment);
}
