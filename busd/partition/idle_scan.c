/* SPDX-License-Identifier: Apache-2.0
 * The idle scan. Unused logs are closed, but their records still expire. This scan periodically
 * opens each partition that has segments to delete or roll; log maintenance does the rest.
 */
#include "partition/idle_scan.h"

#include "base/err.h"
#include "base/trace.h"
#include "metadata/image.h"
#include "partition/log_cache.h"

enum { PARTITIONS_PER_STEP = 64 }; /* at most one of them is opened */

/* Advances to the next partition and returns its topic, or NULL after the last one. */
static const struct topic_image *
next_partition(const struct metadata_image *image, struct idle_scan *scan, int32_t *partition)
{
    const struct topic_image *topic = image_topic_at(image, scan->topic);
    while (topic && scan->partition >= topic->partition_count) {
        scan->partition = 0;
        topic = image_topic_at(image, ++scan->topic);
    }
    *partition = scan->partition++;
    return topic;
}

/* Opens a closed log of this broker if it needs cleanup. Returns true if it tried to. */
static bool
open_if_due(struct log_cache *cache, const struct idle_scan *scan, const struct topic_image *topic,
    int32_t partition)
{
    struct cached_log *log;
    const struct partition_info *info = &topic->partitions[partition];
    if (!nodes_contain(info->replicas, info->replica_count, cache->image->local_node) ||
        log_cache_find(cache, topic->id.b, partition))
        return false;

    /* When disk space is short, open every log that has files, but evict no other log for that. */
    bool has_room =
        cache->count < settings_int(&cache->image->settings, BROKER_MAX_OPEN_PARTITIONS);
    bool is_due = scan->opens_all && has_room ? log_cache_has_files(cache, topic, partition)
                                              : log_cache_needs_cleanup(cache, topic, partition);
    if (!is_due)
        return false;

    if (log_cache_get(cache, topic, partition, &log) < 0)
        trace(TRACE_WARNING, "cannot apply retention to %s", err_text());
    return true;
}

bool
api_idle_scan(struct log_cache *cache, struct idle_scan *scan)
{
    const struct metadata_image *image = cache->image;
    for (int i = 0; i < PARTITIONS_PER_STEP; i++) {
        int32_t partition;
        const struct topic_image *topic = next_partition(image, scan, &partition);
        if (!topic) {
            *scan = (struct idle_scan){0};
            return false;
        }

        if (open_if_due(cache, scan, topic, partition))
            return true;
    }
    return true;
}
