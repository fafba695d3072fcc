/* SPDX-License-Identifier: Apache-2.0
 * Decides when a shortage of space justifies a compaction. Private to storage/manager.
 *
 * Thread: maintenance, without locks. Blocks: to read new records.
 */
#ifndef STORAGE_MANAGER_SHORTAGE_H
#define STORAGE_MANAGER_SHORTAGE_H

struct log;

enum shortage_level {
    SHORTAGE_LOW,  /* little space is left */
    SHORTAGE_FULL, /* writers lack space */
};

/**
 * Requests a compaction of the log if that may free space, and makes the writers that lack space
 * wait for it. Call it repeatedly while space is short, each time after measuring the space.
 */
void shortage_compact(struct log *log, enum shortage_level level);

/**
 * Calls shortage_compact() for a log that the reclaim pass does not cover, as in memory, if writers
 * lack space there.
 */
void shortage_check_alone(struct log *log);

#endif
