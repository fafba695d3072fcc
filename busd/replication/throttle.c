/* SPDX-License-Identifier: Apache-2.0
 * Limits the copying to new replicas to cluster.rebalance.bytes.per.second. The brokers that have
 * something to copy share that rate equally, which each works out from the image. Kafka's
 * throttles replace that share for the copies that they cover.
 *
 * A broker copies one replica at a time, so that moves end, and free their space, one by one. Only
 * the records that existed when the copying began are throttled. Otherwise a partition that grows
 * faster than the rate could never move. Nor could one whose retention deletes faster than that,
 * so a copy that has had to start again several times is not throttled.
 */
#include "replication/throttle.h"

#include "replication/component.h"
#include "replication/replica_state.h"
#include "replication/stream.h"
#include "transport/transport.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

_Static_assert(CLUSTER_NODES_MAX <= 64, "a set of brokers fits into 64 bits");

enum { WINDOW_MS = 50, PAUSE_MS_MAX = 60000, OVERTAKEN_MAX = 3 };

void
throttle_start(struct replica_stream *stream, int64_t end_offset)
{
    const struct replica *replica = stream->replica;
    const struct partition_info *p = replica_partition(replica);
    /* The internal topics are small, and should not wait behind a large partition. */
    bool is_throttled = stream->next_offset < end_offset &&
                        replica->overtaken_count < OVERTAKEN_MAX &&
                        nodes_contain(p->adding, p->adding_count, stream->peer->node) &&
                        !topic_name_is_internal(replica->topic->name);
    stream->throttled_offset = is_throttled ? INT64_MAX : 0;
}

bool
throttle_applies(const struct replica_stream *stream)
{
    return stream->next_offset < stream->throttled_offset;
}

/** Finds the brokers that have something to copy, to each broker and to any. */
static void
find_senders(struct replication *r)
{
    const struct metadata_image *image = r->image;
    struct throttle *throttle = &r->throttle;
    if (throttle->counted_index == r->options.controller->applied_index)
        return;
    throttle->counted_index = r->options.controller->applied_index;
    throttle->senders = 0;
    memset(throttle->senders_to, 0, sizeof throttle->senders_to);
    for (size_t t = 0; t < image->topic_count; t++) {
        const struct topic_image *topic = image_topic_at(image, t);
        for (int32_t i = 0; i < topic->partition_count; i++) {
            const struct partition_info *p = &topic->partitions[i];
            for (int32_t k = 0; k < p->adding_count && p->leader >= 0; k++) {
                const struct node_info *follower = image_find_node(image, p->adding[k]);
                uint64_t leader = UINT64_C(1) << (image_find_node(image, p->leader) - image->nodes);
                throttle->senders |= follower->is_fenced ? 0 : leader;
                throttle->senders_to[follower - image->nodes] |= leader;
            }
        }
    }
}

static int64_t
share_of(int64_t rate, uint64_t senders)
{
    return senders && rate < INT64_MAX ? rate / __builtin_popcountll(senders) : rate;
}

/**
 * Returns a broker's rate if its replica is in the topic's `list`, or else INT64_MAX. All brokers
 * must see the same rate, so the static settings do not count.
 */
static int64_t
listed_rate(
    const struct replica *replica, int32_t node, enum broker_setting id, enum topic_setting list)
{
    struct settings broker = image_node_layer(replica->owner->image, node);
    if (!settings_is_set(&broker, id) && !settings_is_set(broker.parent, id))
        return INT64_MAX;
    char item[32];
    snprintf(item, sizeof item, "%" PRId32 ":%" PRId32, replica->index, node);
    const struct settings *topic = &replica->topic->settings;
    bool is_listed = settings_list_has(topic, list, item) || settings_list_has(topic, list, "*");
    return is_listed ? settings_int(&broker, id) : INT64_MAX;
}

/* Returns the bytes that a stream may send per WINDOW_MS, or 0 if there is no limit. */
static int64_t
window_bytes(const struct replica_stream *stream)
{
    const struct replica *replica = stream->replica;
    struct replication *r = replica->owner;
    const struct metadata_image *image = r->image;
    const struct node_info *follower = image_find_node(image, stream->peer->node);
    find_senders(r);
    int64_t leader_rate = listed_rate(replica, image->local_node,
        BROKER_LEADER_REPLICATION_THROTTLED_RATE, TOPIC_LEADER_REPLICATION_THROTTLED_REPLICAS);
    int64_t rate = listed_rate(replica, stream->peer->node,
        BROKER_FOLLOWER_REPLICATION_THROTTLED_RATE, TOPIC_FOLLOWER_REPLICATION_THROTTLED_REPLICAS);
    rate = share_of(rate, follower ? r->throttle.senders_to[follower - image->nodes] : 0);
    if (leader_rate < rate)
        rate = leader_rate;
    if (rate == INT64_MAX) {
        rate = settings_int(&image->settings, BROKER_CLUSTER_REBALANCE_BYTES_PER_SECOND);
        if (rate == 0)
            return 0;
        rate = share_of(rate, r->throttle.senders);
    }
    return rate / (1000 / WINDOW_MS) + 1;
}

size_t
throttle_turn_bytes(const struct replica_stream *stream, size_t bytes_max)
{
    int64_t bytes = window_bytes(stream);
    return bytes > 0 && bytes < (int64_t)bytes_max ? (size_t)bytes : bytes_max;
}

void
throttle_charge(struct replica_stream *stream, size_t bytes, int64_t end_offset)
{
    struct replication *r = stream->replica->owner;
    struct token_rate rate = {window_bytes(stream), WINDOW_MS, PAUSE_MS_MAX};
    int64_t now_ms = replication_now_ms(r);
    if (stream->throttled_offset > end_offset)
        stream->throttled_offset = end_offset;
    r->throttle.charged_window_bytes = rate.tokens;
    if (rate.tokens > 0)
        r->throttle.resume_ms =
            now_ms + token_bucket_take(&r->throttle.bucket, &rate, (int64_t)bytes, now_ms);
}

void
throttle_on_configure(struct replication *r)
{
    struct throttle *throttle = &r->throttle;
    if (throttle->waiting && window_bytes(throttle->waiting) == throttle->charged_window_bytes)
        return;
    throttle->bucket = (struct token_bucket){0};
    throttle->resume_ms = 0;
    if (throttle->waiting)
        task_wake(&r->send_task);
}

void
throttle_release(struct replication *r)
{
    struct replica_stream *stream = r->throttle.waiting;
    if (stream && replication_now_ms(r) < r->throttle.resume_ms) {
        task_set_deadline(&r->send_task, r->throttle.resume_ms);
        return;
    }
    /* A connection that becomes writable wakes the task. */
    while (stream && !transport_is_writable(r->transport, stream->peer->inbound))
        stream = stream->next;
    if (!stream)
        return;
    stream_move(stream, &stream->peer->backlogs);
    task_wake(&r->send_task); /* for the next turn */
}
