/* SPDX-License-Identifier: Apache-2.0
 * The table of the start offsets of leader epochs.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_LEADER_EPOCHS_H
#define STORAGE_LOG_LEADER_EPOCHS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct log;

/** The start offset of a leader epoch. */
struct epoch_entry {
    int32_t epoch;
    int64_t start_offset;
};

/** The leader epochs of a log, in ascending order. Guarded by log->mutex. */
struct epoch_table {
    struct epoch_entry *entries;
    size_t count, capacity;
    bool dirty;
    bool has_file; /* otherwise the epochs would be rebuilt from the whole log */
    bool saving;   /* epochs_save() is writing the file */
};

/**
 * Loads the leader epochs, rebuilding them from the segments if the file is missing or corrupt, and
 * calls epochs_note_role(). Returns 0 or an error. Requires both locks.
 */
int epochs_load(struct log *log);

/**
 * Notes a leader's epoch at the end of the log. On a follower, removes an epoch that has no
 * records. Returns 0 or NO_MEMORY. Requires log->mutex.
 */
int epochs_note_role(struct log *log);

/** Forgets all epochs and durably deletes their file. Returns 0 or an error. Requires both locks.
 */
int epochs_discard(struct log *log);

/**
 * Returns false if the checkpoint must not advance: a log finds the epochs that its file lacks by
 * reading the batches after the checkpoint. Requires log->mutex.
 */
bool epochs_allow_checkpoint(const struct log *log);

/**
 * Saves the epochs of an unreplicated log, even before epochs_load(), so that a new shm generation
 * can advance the checkpoint. If that fails, it deletes their outdated file. Returns 0, or an error
 * if that file may remain. Requires log->mutex.
 */
int epochs_save_unreplicated(struct log *log);

/** Saves the leader epochs if they changed. Requires log->maintenance_lock, but not log->mutex. */
int epochs_save(struct log *log);

/**
 * Records that `epoch` is in use at `offset`. An unreplicated log ignores an epoch above its own.
 * Requires log->mutex.
 */
int epochs_assign(struct log *log, int32_t epoch, int64_t offset);

/** Removes the epochs that start after `end_offset`. */
void epochs_truncate(struct log *log, int64_t end_offset);

#endif
