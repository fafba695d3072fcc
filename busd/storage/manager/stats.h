/* SPDX-License-Identifier: Apache-2.0
 * The offsets, size and throughput of a log, for monitoring.
 *
 * Thread: any.
 */
#ifndef STORAGE_MANAGER_STATS_H
#define STORAGE_MANAGER_STATS_H

#include <stdbool.h>
#include <stdint.h>

struct log;
struct log_manager;
struct log_options;

struct partition_stats {
    int64_t start_offset;
    int64_t stable_offset;  /* the last stable offset, or -1 if the log has had no transaction */
    int64_t high_watermark; /* the end offset if the log is unreplicated */
    int64_t end_offset;
    int64_t bytes; /* as in struct log_usage */
    /* When the last record arrived, on the age clock; INT64_MAX if it has not been dated yet. */
    int64_t newest_arrival_ms;
};

/** What producers have appended, directly or through busd. A follower's copies do not count. */
struct log_appended {
    int64_t records;
    int64_t bytes; /* of the batches, as stored */
};

/**
 * Reads the state of an open log, and adds to `*total` what was appended since the last call.
 * Returns 0 or an error of log_bounds(). Blocks: briefly.
 */
int log_take_stats(struct log *log, struct partition_stats *stats, struct log_appended *total);

/** Returns the time since the newest record arrived, or -1 if the log is empty. Blocks: no. */
int64_t log_newest_age_ms(const struct log_manager *manager, const struct partition_stats *stats);

/**
 * Derives the state of a log that is not open from its checkpoint and its directory. Returns false
 * if only a recovery can tell, because records follow the checkpoint or the log has transactions.
 * Blocks: on disk I/O.
 */
bool log_peek_stats(
    struct log_manager *manager, const struct log_options *options, struct partition_stats *stats);

/**
 * Returns true if the directory of a log that is not open may have a loss segment or a
 * quarantined file, or lacks its first segment. Blocks: on disk I/O.
 */
bool log_peek_missing(struct log_manager *manager, const struct log_options *options);

/** Returns the bytes that a partition of a memory topic occupies, open or not. Blocks: briefly. */
int64_t log_memory_bytes(const struct log_manager *manager, const char *topic, int32_t partition);

#endif
