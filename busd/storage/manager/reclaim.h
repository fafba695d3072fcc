/* SPDX-License-Identifier: Apache-2.0
 * Frees disk space when it is short (storage/segment/space.h), and reports on it.
 */
#ifndef STORAGE_MANAGER_RECLAIM_H
#define STORAGE_MANAGER_RECLAIM_H

#include "storage/segment/space.h"

#include <stdbool.h>
#include <stdint.h>

struct log_manager;

/**
 * Announces that log_manager_reclaim() will be called from now on, so that a writer that lacks
 * space waits for a pass before it is rejected. If space is short already, runs the first pass.
 * Thread: the one that starts maintenance, before it does so. Blocks: on disk I/O.
 */
void log_manager_enable_reclaim(struct log_manager *manager);

/**
 * Measures the data directory if that is due, and frees space if it is short. Call it after each
 * log_manager_maintain(). Returns true if it should be called again within milliseconds. Thread:
 * maintenance. Blocks: on disk I/O.
 */
bool log_manager_reclaim(struct log_manager *manager);

/** Returns true if space is short, so that the closed logs should be opened. Thread: any. */
bool log_manager_needs_all_logs(const struct log_manager *manager);

/**
 * Records that the closed logs have been opened. Nothing is deleted early before that, because they
 * may have expired or older records. Thread: any.
 */
void log_manager_set_all_logs_open(struct log_manager *manager);

struct disk_report {
    struct space_status space;   /* `full_in_ms` is -1 with `deletes_oldest` */
    bool deletes_oldest;         /* data.full.policy is delete, and has records to delete */
    int64_t deleted_early_bytes; /* by that policy, since the start */
};

/** Returns the figures for health, metrics and the console. Thread: any. Blocks: for statfs(). */
struct disk_report log_manager_disk_report(struct log_manager *manager);

#endif
