/* SPDX-License-Identifier: Apache-2.0
 * Defers the Stores of a service in memory, which would otherwise flush the disk for each request.
 *
 * A server of libbus skips a request whose reply has a receipt, so its acceptance need not be
 * stored to be final. But the next load must find all those receipts, and the reply topic
 * overwrites them. So the leader watches that topic, and makes the Store in time.
 *
 * The design is in docs/design/queues.md.
 */
#include "base/math.h"
#include "metadata/origin.h"
#include "partition/log_cache.h"
#include "share/leader_state.h"
#include "storage/log/log.h"

enum {
    DEFER_MS_MAX = 60000,
    /* After a failure, new requests wait until the servers have skipped this many. */
    DEFERRED_RECORDS_MAX = 1000,
    /* Half of what a reply topic of the default size retains, and far less than a server reads. */
    REPLY_BYTES_MAX = 1 << 20,
};

/* Returns the reply topic if the topic is a service in memory, and otherwise NULL. */
static const struct topic_image *
find_replies(const struct metadata_image *image, const struct topic_image *topic)
{
    if (!topic || settings_int(&topic->settings, TOPIC_STORAGE_TYPE) != TOPIC_STORAGE_MEMORY)
        return NULL;
    return origin_find_replies(image, topic);
}

bool
share_may_be_outdated(const struct share_deps *deps, const struct share_key *key,
    const struct share_partition *stored)
{
    const struct metadata_image *image = &deps->controller->image;
    return stored->had_workers &&
           find_replies(image, image_find_topic_by_id(image, &key->topic_id));
}

void
share_leader_defer_records(struct share_leader *l, int64_t records)
{
    if (l->deferred.records == 0)
        l->deferred.since_ms = now_ms(l);
    l->deferred.records += records;
    l->deferred.has_begun = true;
}

bool
share_leader_defer_acks(const struct share_handle *handle, const struct share_acks *acks)
{
    struct share_leader *l = handle->leader;
    if (!handle->is_server || share_must_confirm(handle))
        return false;

    int64_t records = 0;
    for (size_t i = 0; i < acks->count; i++) {
        const struct share_ack *ack = &acks->items[i];
        if (ack->type == SHARE_ACK_ACCEPT)
            records += ack->end - ack->first;
        else if (ack->type != SHARE_ACK_RENEW)
            return false;
    }
    if (records == 0 ||
        !find_replies(image_of(l), image_find_topic_by_id(image_of(l), &l->key.topic_id)))
        return false;

    if (l->deferred.records == 0)
        l->deferred.check_ms = now_ms(l) + STORE_DELAY_MS;
    share_leader_defer_records(l, records);
    return true;
}

/*
 * Returns the bytes by which the reply topic has grown since this broker opened its logs, and sets
 * `*limit` to the growth that its receipts are certain to outlast. Returns -1 if that is unknown,
 * or if a failure could take the replies and leave the requests.
 */
static int64_t
measure_replies(const struct share_leader *l, int64_t *limit)
{
    const struct metadata_image *image = image_of(l);
    const struct topic_image *requests = image_find_topic_by_id(image, &l->key.topic_id);
    const struct topic_image *replies = find_replies(image, requests);
    const struct partition_info *own =
        replies ? image_find_partition(requests, l->key.partition) : NULL;
    if (!own)
        return -1;

    int64_t bytes = 0;
    for (int32_t i = 0; i < replies->partition_count; i++) {
        const struct partition_info *p = &replies->partitions[i];
        if (!nodes_contain(p->isr, p->isr_count, image->local_node) ||
            p->replica_count < own->replica_count)
            return -1;

        /* A log that has a writer is open. */
        struct cached_log *log = log_cache_find(l->table->deps->cache, replies->id.b, i);
        struct log_bounds bounds = {0};
        if (log && log_bounds(log->log, &bounds) < 0)
            return -1;
        bytes += bounds.growth_bytes;
    }

    int64_t retained = settings_int(&replies->settings, TOPIC_RETENTION_BYTES);
    *limit = retained < 0 ? REPLY_BYTES_MAX : min_i64(retained / 2, REPLY_BYTES_MAX);
    return bytes;
}

/* Returns true if the receipts for all acceptances since the last Store are safe for now. */
static bool
are_receipts_safe(const struct share_leader *l)
{
    int64_t limit = 0, before = l->deferred.reply_bytes, bytes = measure_replies(l, &limit);
    /* The count falls if a log was closed, which leaves the growth unknown. */
    return bytes >= 0 && bytes >= before && bytes - before < limit;
}

int64_t
share_leader_run_deferred(struct share_leader *l)
{
    struct deferred_store *deferred = &l->deferred;
    if (deferred->records == 0)
        return INT64_MAX;
    if (now_ms(l) < deferred->check_ms)
        return deferred->check_ms;

    /* The replies for other partitions and groups fill the topic too, so this check is repeated
     * even while no request arrives here. */
    deferred->check_ms = next_period_ms(l, STORE_DELAY_MS);
    if (deferred->records >= DEFERRED_RECORDS_MAX ||
        now_ms(l) - deferred->since_ms >= DEFER_MS_MAX || !are_receipts_safe(l))
        l->store_ms = min_i64(l->store_ms, now_ms(l));
    return deferred->check_ms;
}

void
share_leader_end_deferral(struct share_leader *l)
{
    int64_t limit;
    l->deferred.records = 0;
    l->deferred.reply_bytes = max_i64(measure_replies(l, &limit), 0);
}

void
share_leader_describe_progress(const struct share_leader *l, struct share_describe_result *response)
{
    response->has_progress = true;
    response->first_unfinished = share_partition_start(&l->state);
    response->next_offset = l->state.next;
    response->unfinished = share_partition_unfinished(&l->state);
    response->delayed = l->state.counts[SHARE_DELAYED];
}
