/* SPDX-License-Identifier: Apache-2.0
 * The leader epochs of a log. Private to epoch_table.c and leader_epochs.c.
 */
#ifndef STORAGE_LOG_REPLICA_LEADER_EPOCHS_PRIVATE_H
#define STORAGE_LOG_REPLICA_LEADER_EPOCHS_PRIVATE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** The start offset of a leader epoch. */
struct epoch_entry {
    int32_t epoch;
    int64_t start_offset;
};

/** The leader epochs of a log, in ascending order. Guarded by log->mutex. */
struct epoch_table {
    struct epoch_entry *entries;
    size_t count, capacity;
    bool dirty;    /* the file may differ from the entries */
    bool has_file; /* otherwise the epochs would be rebuilt from the whole log */
    bool saving;   /* epochs_save() is writing the file */
};

#endif
