/* SPDX-License-Identifier: Apache-2.0
 * The totals of each topic, and the last known state of its closed logs.
 */
#include "partition/topic_stats.h"

#include "base/array.h"
#include "base/err.h"
#include "metadata/image.h"
#include "partition/log_cache.h"

#include <stdlib.h>
#include <string.h>

struct closed_log {
    bool is_known;
    bool is_complete; /* log_peek_missing() has found nothing */
    struct partition_stats stats;
};

struct topic_stats {
    uint8_t id[STORAGE_ID_BYTES];
    struct log_appended appended;
    struct closed_log *closed; /* owned; indexed by partition */
    size_t closed_count, closed_capacity;
    UT_hash_handle hh; /* in log_cache.stats */
};

static struct topic_stats *
find_topic(const struct log_cache *cache, const uint8_t *id)
{
    struct topic_stats *topic;
    HASH_FIND(hh, cache->stats, id, STORAGE_ID_BYTES, topic);
    return topic;
}

/** Returns NULL if out of memory. */
static struct topic_stats *
ensure_topic(struct log_cache *cache, const uint8_t *id)
{
    struct topic_stats *topic = find_topic(cache, id);
    if (topic || !(topic = calloc(1, sizeof *topic)))
        return topic;

    memcpy(topic->id, id, sizeof topic->id);
    HASH_ADD(hh, cache->stats, id, sizeof topic->id, topic);
    if (hash_added(&topic->hh))
        return topic;
    free(topic);
    return NULL;
}

/** Returns NULL if out of memory. The state is then read from the disk the next time. */
static struct closed_log *
ensure_closed(struct topic_stats *topic, int32_t partition)
{
    size_t count = (size_t)partition + 1;
    if (!topic || !ARRAY_RESERVE(topic->closed, topic->closed_capacity, count))
        return NULL;
    while (topic->closed_count < count)
        topic->closed[topic->closed_count++] = (struct closed_log){0};
    return &topic->closed[partition];
}

static void
remember(struct topic_stats *topic, int32_t partition, const struct partition_stats *stats)
{
    struct closed_log *closed = ensure_closed(topic, partition);
    if (closed)
        *closed = (struct closed_log){.is_known = true, .stats = *stats};
}

struct cached_log *
log_cache_find_for_health(
    struct log_cache *cache, const struct topic_image *topic, int32_t partition)
{
    const struct partition_info *info = &topic->partitions[partition];
    struct cached_log *log = log_cache_find(cache, topic->id.b, partition);
    /* Replication keeps its logs open, so only a local, unreplicated one needs more work. */
    if (log || info->replica_count != 1 || info->replicas[0] != cache->image->local_node)
        return log;

    /* Scan the directory of a closed log once, and open the log only if files are missing. */
    struct closed_log *closed = ensure_closed(ensure_topic(cache, topic->id.b), partition);
    if (closed && closed->is_complete)
        return NULL;
    if (log_cache_peek_missing(cache, topic, partition))
        return log_cache_get(cache, topic, partition, &log) == 0 ? log : NULL;
    if (closed)
        closed->is_complete = true;
    return NULL;
}

int
log_cache_stats(struct log_cache *cache, const struct topic_image *topic, int32_t partition,
    struct partition_stats *stats)
{
    struct topic_stats *known = ensure_topic(cache, topic->id.b);
    struct cached_log *log = log_cache_find(cache, topic->id.b, partition);
    if (!known)
        return err_no_memory();

    /* Opening a log could evict one that is in use. So for a closed log, try the remembered state
     * first, and then its checkpoint. */
    if (!log && (size_t)partition < known->closed_count && known->closed[partition].is_known) {
        *stats = known->closed[partition].stats;
        return 0;
    }
    if (!log && log_cache_peek(cache, topic, partition, stats)) {
        remember(known, partition, stats);
        return 0;
    }

    int rc = log ? 0 : log_cache_get(cache, topic, partition, &log);
    return rc < 0 ? rc : log_take_stats(log->log, stats, &known->appended);
}

struct log_appended
log_cache_appended(struct log_cache *cache, const struct topic_image *topic)
{
    const struct topic_stats *known = find_topic(cache, topic->id.b);
    return known ? known->appended : (struct log_appended){0};
}

void
topic_stats_save(struct cached_log *log)
{
    struct topic_stats *topic = ensure_topic(log->cache, log->topic_id);
    struct partition_stats stats;
    if (topic && log_take_stats(log->log, &stats, &topic->appended) == 0)
        remember(topic, log->partition, &stats);
}

void
topic_stats_invalidate(struct log_cache *cache, const uint8_t *topic_id, int32_t partition)
{
    struct topic_stats *topic = find_topic(cache, topic_id);
    if (topic && (size_t)partition < topic->closed_count)
        topic->closed[partition] = (struct closed_log){0};
}

void
topic_stats_drop(struct log_cache *cache, const uint8_t *topic_id)
{
    struct topic_stats *topic;
    while ((topic = topic_id ? find_topic(cache, topic_id) : cache->stats)) {
        HASH_DEL(cache->stats, topic);
        free(topic->closed);
        free(topic);
    }
}
