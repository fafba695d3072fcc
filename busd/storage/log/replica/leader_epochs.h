/* SPDX-License-Identifier: Apache-2.0
 * The table of the start offsets of leader epochs.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_REPLICA_LEADER_EPOCHS_H
#define STORAGE_LOG_REPLICA_LEADER_EPOCHS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct log;
struct log_epoch_end;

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

/** Returns the initial log->epochs, or NULL if out of memory. */
struct epoch_table *epochs_new(void);

/** Frees a table, which may be NULL. */
void epochs_free(struct epoch_table *epochs);

/**
 * Keeps a replica's checkpoint from advancing before the next epochs_load(). Requires log->mutex.
 */
void epochs_invalidate(struct log *log);

/** Returns the epoch of `offset`, or -1 if that precedes all epochs. Requires log->mutex. */
int32_t epochs_find(const struct log *log, int64_t offset);

/**
 * Returns the offset at which the leader's own epoch starts, or on a follower the end of the log.
 * Requires log->mutex.
 */
int64_t epochs_current_start(const struct log *log);

/** Works like log_find_epoch_end(), without reading the tail. Requires log->mutex. */
void epochs_find_end(const struct log *log, int32_t leader_epoch, struct log_epoch_end *end);

/** Checks the epochs for log_check_invariants(). Requires log->mutex. */
void epochs_check_invariants(const struct log *log);

#endif
