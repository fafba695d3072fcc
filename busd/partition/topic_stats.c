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

/** Without memory, the state is read from the disk the next time. */
static void
remember(struct topic_stats *topic, int32_t partition, const struct partition_stats *stats)
{
    size_t count = (size_t)partition + 1;
    if (!ARRAY_RESERVE(topic->closed, topic->closed_capacity, count))
        return;
    while (topic->closed_count < count)
        topic->closed[topic->closed_count++].is_known = false;
    topic->closed[partition] = (struct closed_log){true, *stats};
}

int
log_cache_stats(struct log_cache *cache, const struct topic_image *topic, int32_t partition,
    struct partition_stats *stats)
{
    struct topic_stats *known = ensure_topic(cache, topic->id.b);
    struct cached_log *log = log_cache_find(cache, topic->id.b, partition);
    if (!known)
        return err_no_memory();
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
        topic->closed[partition].is_known = false;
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
