/* SPDX-License-Identifier: Apache-2.0
 * Limits the copying to new replicas to cluster.rebalance.bytes.per.second. The brokers that have
 * something to copy share that rate equally, which each works out from the image.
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

static bool
is_copying(const struct metadata_image *image, const struct partition_info *p)
{
    for (int32_t i = 0; i < p->adding_count && p->leader >= 0; i++)
        if (!image_find_node(image, p->adding[i])->is_fenced)
            return true;
    return false;
}

static int
count_senders(const struct metadata_image *image)
{
    uint64_t senders = 0;
    for (size_t t = 0; t < image->topic_count; t++) {
        const struct topic_image *topic = image_topic_at(image, t);
        for (int32_t i = 0; i < topic->partition_count; i++)
            if (is_copying(image, &topic->partitions[i]))
                senders |= UINT64_C(1)
                           << (image_find_node(image, topic->partitions[i].leader) - image->nodes);
    }
    return senders ? __builtin_popcountll(senders) : 1;
}

/* Returns this broker's bytes per WINDOW_MS, or 0 if there is no limit. */
static int64_t
window_bytes(struct replication *r)
{
    struct throttle *throttle = &r->throttle;
    int64_t rate = settings_int(&r->image->settings, BROKER_CLUSTER_REBALANCE_BYTES_PER_SECOND);
    if (throttle->counted_index != r->options.controller->applied_index) {
        throttle->counted_index = r->options.controller->applied_index;
        throttle->sender_count = count_senders(r->image);
    }
    return rate == 0 ? 0 : rate * WINDOW_MS / 1000 / throttle->sender_count + 1;
}

size_t
throttle_turn_bytes(struct replication *r, size_t bytes_max)
{
    int64_t bytes = window_bytes(r);
    return bytes > 0 && bytes < (int64_t)bytes_max ? (size_t)bytes : bytes_max;
}

void
throttle_charge(struct replica_stream *stream, size_t bytes, int64_t end_offset)
{
    struct replication *r = stream->replica->owner;
    struct token_rate rate = {window_bytes(r), WINDOW_MS, PAUSE_MS_MAX};
    int64_t now_ms = replication_now_ms(r);
    if (stream->throttled_offset > end_offset)
        stream->throttled_offset = end_offset;
    if (rate.tokens > 0)
        r->throttle.resume_ms =
            now_ms + token_bucket_take(&r->throttle.bucket, &rate, (int64_t)bytes, now_ms);
}

void
throttle_on_configure(struct replication *r)
{
    int64_t rate = settings_int(&r->image->settings, BROKER_CLUSTER_REBALANCE_BYTES_PER_SECOND);
    if (rate == r->throttle.rate)
        return;
    r->throttle = (struct throttle){.waiting = r->throttle.waiting, .rate = rate};
    if (r->throttle.waiting)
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
