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

struct logs;

/** Where a sweep is; zeroed at its start. */
struct api_sweep {
    size_t topic;
    int32_t partition;
};

/**
 * One step of a sweep over all partitions: opens one that is closed and has something to retain or
 * to compact. Returns whether the sweep is not at its end yet. Blocks: for the disk, to open.
 */
bool api_sweep(struct logs *logs, struct api_sweep *sweep);

#endif
