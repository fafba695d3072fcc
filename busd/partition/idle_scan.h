/* SPDX-License-Identifier: Apache-2.0
 * The periodic scan that opens idle partitions so that retention and compaction can run on them.
 *
 * Thread: event loop.
 */
#ifndef PARTITION_IDLE_SCAN_H
#define PARTITION_IDLE_SCAN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct log_cache;

/** Where a sweep is; zeroed at its start. */
struct idle_scan {
    size_t topic;
    int32_t partition;
};

/**
 * One step of a sweep over all partitions: opens one that is closed and has something to retain or
 * to compact. Returns whether the sweep is not at its end yet. Blocks: for the disk, to open.
 */
bool api_idle_scan(struct log_cache *cache, struct idle_scan *scan);

#endif
