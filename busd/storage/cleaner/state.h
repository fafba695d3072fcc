/* SPDX-License-Identifier: Apache-2.0
 * What the cleaner, the log manager and replication exchange about compaction.
 */
#ifndef STORAGE_CLEANER_STATE_H
#define STORAGE_CLEANER_STATE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

enum {
    CLEANER_TEXT_BYTES = 256,
    CLEANER_NAME_BYTES = 280, /* holds <topic>-<partition> */
};

/** What compaction has purged: removed tombstones and markers, which no later record replaces. */
struct purge_state {
    int64_t offset;  /* they were all below it, here and in the logs that this one has copied */
    int64_t count;   /* of the swaps that have purged since the log was opened */
    bool is_pending; /* the files do not reflect the last change yet */
};

/**
 * Signals from the log manager to the cleaner. The fields are independent, so all accesses are
 * relaxed.
 */
struct cleaner_signals {
    _Atomic int64_t appended_ms, compacted_bytes; /* see struct append_traffic */
    atomic_bool urgent; /* a client is waiting for this job or a later one */
};

#endif
