/* SPDX-License-Identifier: Apache-2.0
 * What monitoring needs to know about this broker's replicas, whether or not their logs are open.
 * Reading it does not keep a log open, and costs producers nothing.
 *
 * Thread: event loop.
 */
#ifndef PARTITION_TOPIC_STATS_H
#define PARTITION_TOPIC_STATS_H

#include "storage/manager/stats.h"

struct cached_log;
struct log_cache;
struct topic_image;

/**
 * Reads the state of a partition that has a replica on this broker. Returns 0 or an error of
 * log_cache_get() or log_bounds(). Blocks: for the disk, on the first call for a closed log, which
 * is opened only if it needs a recovery.
 */
int log_cache_stats(struct log_cache *cache, const struct topic_image *topic, int32_t partition,
    struct partition_stats *stats);

/**
 * Returns what was appended to a topic on this broker since busd started, as of the last
 * log_cache_stats() for each partition.
 */
struct log_appended log_cache_appended(struct log_cache *cache, const struct topic_image *topic);

/**
 * Returns the log of a partition (borrowed) if it may have a fault to report, or else NULL. Opens
 * a log that may lack records. Blocks: for the disk, on the first call for a closed log.
 */
struct cached_log *log_cache_find_for_health(
    struct log_cache *cache, const struct topic_image *topic, int32_t partition);

/* For log_cache.c. */

/** Remembers the state of a log that is about to be closed. */
void topic_stats_save(struct cached_log *log);

/** Forgets the state of a closed log, which is about to change. */
void topic_stats_invalidate(struct log_cache *cache, const uint8_t *topic_id, int32_t partition);

/** Frees what is known about a topic, or about all topics if `topic_id` is NULL. */
void topic_stats_drop(struct log_cache *cache, const uint8_t *topic_id);

#endif
