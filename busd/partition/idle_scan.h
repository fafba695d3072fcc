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

/** The position of an idle scan; zero it to start. */
struct idle_scan {
    size_t topic;
    int32_t partition;
    bool opens_all; /* disk space is short, so every log that has files is due */
};

/**
 * Runs one step of a scan over all partitions, opening at most one closed log that is due for
 * retention or compaction. Returns true if the scan has more to do. Blocks: for disk I/O when
 * opening.
 */
bool api_idle_scan(struct log_cache *cache, struct idle_scan *scan);

#endif
