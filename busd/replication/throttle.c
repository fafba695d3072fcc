/* SPDX-License-Identifier: Apache-2.0
 * Limits the copying to new replicas to cluster.rebalance.bytes.per.second. The brokers that have
 * something to copy share that rate equally, which each works out from the image. Kafka's
 * throttles replace that allowance for the copies that they cover.
 *
 * Under each limit, a broker copies one replica at a time, so that moves end, and free their space,
 * one by one. Copies that have no limit in common do not wait for each other.
 *
 * Only the records that existed when the copying began are throttled. Otherwise a partition that
 * grows faster than the rate could never move. Nor could one whose retention deletes faster than
 * that, so a copy that has had to start again several times is not throttled.
 *
 * See "moving replicas" in docs/design/replication.md.
 */
#include "replication/throttle.h"

#include "base/math.h"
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
    stream->limits = 0;
}

bool
throttle_applies(const struct replica_stream *stream)
{
    return stream->next_offset < stream->throttled_offset;
}

/* ---- limits ---------------------------------------------------------------------------------- */

/** Returns a broker's rate, or INT64_MAX. All brokers must agree, so static values do not count. */
static int64_t
broker_rate(const struct metadata_image *image, int32_t node, enum broker_setting id)
{
    struct settings broker = image_node_layer(image, node);
    bool is_dynamic = settings_is_set(&broker, id) || settings_is_set(broker.parent, id);
    return is_dynamic ? settings_int(&broker, id) : INT64_MAX;
}

/*
 * Returns true if a list of throttled replicas has "index:node" or "*". It can have thousands of
 * items, for which settings_list_has() is too slow.
 */
static bool
lists_replica(const struct topic_image *topic, enum topic_setting id, int32_t index, int32_t node)
{
    const char *list = settings_text(&topic->settings, id);
    char item[32];
    int n = snprintf(item, sizeof item, "%" PRId32 ":%" PRId32, index, node);
    for (const char *at = list; (at = strstr(at, item)); at += n)
        if ((at == list || at[-1] == ',') && (at[n] == ',' || at[n] == '\0'))
            return true;
    return strchr(list, '*') != NULL;
}

/** Returns the set of limits on the copy of a partition to `follower`. */
static unsigned
find_limits(const struct metadata_image *image, const struct topic_image *topic, int32_t index,
    int32_t leader, int32_t follower)
{
    unsigned limits = 0;
    if (broker_rate(image, leader, BROKER_LEADER_REPLICATION_THROTTLED_RATE) < INT64_MAX &&
        lists_replica(topic, TOPIC_LEADER_REPLICATION_THROTTLED_REPLICAS, index, leader))
        limits |= 1U << THROTTLE_LEADER;
    if (broker_rate(image, follower, BROKER_FOLLOWER_REPLICATION_THROTTLED_RATE) < INT64_MAX &&
        lists_replica(topic, TOPIC_FOLLOWER_REPLICATION_THROTTLED_REPLICAS, index, follower))
        limits |= 1U << THROTTLE_FOLLOWER;
    return limits ? limits : 1U << THROTTLE_CLUSTER;
}

static struct throttle_bucket *
peer_bucket(struct replication *r, struct replication_peer *peer, enum throttle_limit limit)
{
    if (limit == THROTTLE_FOLLOWER)
        return &peer->throttle;
    return limit == THROTTLE_LEADER ? &r->throttle.leader : &r->throttle.cluster;
}

/** Returns the bucket of a limit, or NULL if that does not apply to the stream. */
static struct throttle_bucket *
stream_bucket(struct replica_stream *stream, enum throttle_limit limit)
{
    const struct replica *replica = stream->replica;
    struct replication *r = replica->owner;
    if (!stream->limits || stream->limits_as_of != r->throttle.settings_count) {
        stream->limits = find_limits(
            r->image, replica->topic, replica->index, r->image->local_node, stream->peer->node);
        stream->limits_as_of = r->throttle.settings_count;
    }
    return stream->limits & 1U << limit ? peer_bucket(r, stream->peer, limit) : NULL;
}

/* ---- rates ----------------------------------------------------------------------------------- */

/* Counts a partition's leader among the senders of each shared limit under which it copies. */
static void
add_sender(struct replication *r, const struct topic_image *topic, int32_t index)
{
    const struct metadata_image *image = r->image;
    const struct partition_info *p = &topic->partitions[index];
    for (int32_t i = 0; i < p->adding_count && p->leader >= 0; i++) {
        const struct node_info *follower = image_find_node(image, p->adding[i]);
        uint64_t leader = UINT64_C(1) << (image_find_node(image, p->leader) - image->nodes);
        unsigned limits = find_limits(image, topic, index, p->leader, follower->id);
        /* Nothing is copied to a fenced broker, so that move takes no part of the cluster's
         * rate. */
        if ((limits & 1U << THROTTLE_CLUSTER) && !follower->is_fenced)
            r->throttle.senders |= leader;
        if (limits & 1U << THROTTLE_FOLLOWER)
            r->throttle.senders_to[follower - image->nodes] |= leader;
    }
}

/** Finds the brokers that have something to copy under each of the shared limits. */
static void
find_senders(struct replication *r)
{
    struct throttle *throttle = &r->throttle;
    if (throttle->counted_index == r->options.controller->applied_index)
        return;

    throttle->counted_index = r->options.controller->applied_index;
    throttle->senders = 0;
    memset(throttle->senders_to, 0, sizeof throttle->senders_to);
    for (size_t t = 0; t < r->image->topic_count; t++) {
        const struct topic_image *topic = image_topic_at(r->image, t);
        for (int32_t i = 0; i < topic->partition_count; i++)
            add_sender(r, topic, i);
    }
}

/* Returns the bytes that a limit lets this broker send per WINDOW_MS, or INT64_MAX. */
static int64_t
window_bytes(struct replication *r, const struct replication_peer *peer, enum throttle_limit limit)
{
    const struct metadata_image *image = r->image;
    int64_t rate;
    uint64_t senders = 0;
    find_senders(r);

    if (limit == THROTTLE_LEADER) {
        rate = broker_rate(image, image->local_node, BROKER_LEADER_REPLICATION_THROTTLED_RATE);
    } else if (limit == THROTTLE_FOLLOWER) {
        const struct node_info *follower = image_find_node(image, peer->node);
        rate = broker_rate(image, peer->node, BROKER_FOLLOWER_REPLICATION_THROTTLED_RATE);
        senders = follower ? r->throttle.senders_to[follower - image->nodes] : 0;
    } else {
        rate = settings_int(&image->settings, BROKER_CLUSTER_REBALANCE_BYTES_PER_SECOND);
        if (rate == 0)
            return INT64_MAX;
        senders = r->throttle.senders;
    }

    /* Add one byte, so that a very low rate does not round down to nothing. */
    return rate / max_i64(__builtin_popcountll(senders), 1) / (1000 / WINDOW_MS) + 1;
}

/* ---- turns ----------------------------------------------------------------------------------- */

size_t
throttle_turn_bytes(struct replica_stream *stream, size_t bytes_max)
{
    int64_t bytes = (int64_t)bytes_max;
    for (enum throttle_limit limit = 0; limit < THROTTLE_LIMITS; limit++)
        if (stream_bucket(stream, limit))
            bytes = min_i64(bytes, window_bytes(stream->replica->owner, stream->peer, limit));
    return (size_t)bytes;
}

void
throttle_charge(struct replica_stream *stream, size_t bytes, int64_t end_offset)
{
    struct replication *r = stream->replica->owner;
    int64_t now_ms = replication_now_ms(r);

    /* The first turn fixes the end of the throttled records. */
    if (stream->throttled_offset > end_offset)
        stream->throttled_offset = end_offset;

    for (enum throttle_limit limit = 0; limit < THROTTLE_LIMITS; limit++) {
        struct throttle_bucket *bucket = stream_bucket(stream, limit);
        if (!bucket)
            continue;
        struct token_rate rate = {window_bytes(r, stream->peer, limit), WINDOW_MS, PAUSE_MS_MAX};
        bucket->charged_window_bytes = rate.tokens;
        bucket->resume_ms =
            now_ms + token_bucket_take(&bucket->tokens, &rate, (int64_t)bytes, now_ms);
    }
}

void
throttle_on_configure(struct replication *r)
{
    r->throttle.settings_count++;
    for (int i = 0; i < r->peer_count; i++) {
        for (enum throttle_limit limit = 0; limit < THROTTLE_LIMITS; limit++) {
            struct throttle_bucket *bucket = peer_bucket(r, &r->peers[i], limit);
            if (!r->throttle.waiting ||
                window_bytes(r, &r->peers[i], limit) != bucket->charged_window_bytes)
                *bucket = (struct throttle_bucket){0};
        }
    }

    if (r->throttle.waiting)
        task_wake(&r->send_task);
}

/** Returns the time from which a stream may send, or INT64_MAX if another has taken its turn. */
static int64_t
next_turn_ms(struct replica_stream *stream, uint64_t round)
{
    int64_t turn_ms = 0;
    for (enum throttle_limit limit = 0; limit < THROTTLE_LIMITS; limit++) {
        const struct throttle_bucket *bucket = stream_bucket(stream, limit);
        if (bucket)
            turn_ms =
                bucket->served_round == round ? INT64_MAX : max_i64(turn_ms, bucket->resume_ms);
    }
    return turn_ms;
}

static void
give_turn(struct replication *r, struct replica_stream *stream)
{
    for (enum throttle_limit limit = 0; limit < THROTTLE_LIMITS; limit++) {
        struct throttle_bucket *bucket = stream_bucket(stream, limit);
        if (bucket)
            bucket->served_round = r->throttle.round;
    }
    stream_move(stream, &stream->peer->backlogs);
    task_wake(&r->send_task); /* for the next turn */
}

void
throttle_release(struct replication *r)
{
    if (!r->throttle.waiting)
        return;

    int64_t now_ms = replication_now_ms(r), due_ms = INT64_MAX;
    r->throttle.round++;
    for (struct replica_stream *stream = r->throttle.waiting, *next; stream; stream = next) {
        next = stream->next;
        int64_t turn_ms = next_turn_ms(stream, r->throttle.round);
        /* A stream whose connection is full needs no deadline: the task is woken when the
         * connection becomes writable. */
        if (turn_ms > now_ms)
            due_ms = min_i64(due_ms, turn_ms);
        else if (transport_is_writable(r->transport, stream->peer->inbound))
            give_turn(r, stream);
    }

    if (due_ms < INT64_MAX)
        task_set_deadline(&r->send_task, due_ms);
}
