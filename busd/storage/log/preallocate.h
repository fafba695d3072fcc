/* SPDX-License-Identifier: Apache-2.0
 * Preallocates the active segment, and creates the spare.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_PREALLOCATE_H
#define STORAGE_LOG_PREALLOCATE_H

#include "storage/log/deferred.h"
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct log;
struct segment;
struct shm_tail;

/**
 * Returns true if space is short, or writers have just been rejected, where this log is stored: on
 * disk or in memory. Needs no lock.
 */
bool log_space_is_short(const struct log *log);

/** Returns true if writers of the log have just been rejected. Requires log->mutex. */
bool log_lacks_space(const struct log *log);

/** Makes the writers that lack space wait, because this log is about to free some. Needs no lock.
 */
void prealloc_expect_space(struct log *log);

/** Returns true if a writer that lacks space should wait instead of failing. Requires log->mutex.
 */
bool prealloc_awaits_space(const struct log *log);

/**
 * Records that the tombstones below `offset` will free no more space soon, so that further ones do
 * not wait for that. Requires log->mutex.
 */
void prealloc_mark_reclaimed(struct log *log, int64_t offset);

/** Sets and returns DISK_FULL, with the advice that applies. Blocks: for statfs(). */
int prealloc_full_error(const struct log *log);

/**
 * Updates the capacity and the *allowance* of a log: a quarter of its equal part of the capacity,
 * or of its closed segments if that is more. Maintenance rolls an active segment that exceeds the
 * allowance, and a step is at most half of it. The space that retention and compaction cannot free
 * is thus a fraction of the disk, for any number of logs. Requires log->mutex.
 */
void prealloc_update_allowance(struct log *log);

/** Returns the maximum preallocation step. Requires log->mutex. */
int64_t prealloc_max_step(const struct log *log);

/** The step of a log on a full disk. */
enum { PREALLOC_STEP_BYTES_FULL = 16 * 1024 };

/**
 * Result of log_try_preallocate(): maintenance is busy with the log, or must free space first;
 * retry after LOG_RETRY_MS.
 */
enum { LOG_PREALLOC_BUSY = LOG_WORK_PENDING };

/**
 * Preallocates space for a batch of `bytes`. Works like log_preallocate(), but returns
 * LOG_PREALLOC_BUSY if it could not run, or until the flusher has created the spare.
 */
int log_try_preallocate(struct log *log, int64_t bytes);

/** The preallocation step shrinks if half of it lasts longer than this. */
enum { PREALLOC_IDLE_MS = 60000 };

/**
 * Returns the next preallocation step, given that half of `step` lasted `lasted_ms`. It aims at ten
 * seconds of writes, between `min` and `configured` (segment.preallocate.bytes). Only the fastest
 * logs get more.
 */
int64_t prealloc_next_step(int64_t step, int64_t lasted_ms, int64_t min, int64_t configured);

/** Returns the minimum preallocation step. Requires log->mutex. */
int64_t prealloc_min_step(const struct log *log);

/** Returns the initial size of an active segment: 0 until the log has a writer. */
int64_t prealloc_initial_bytes(const struct log *log);

/**
 * Records that the log has a writer and, for the first one, preallocates the active segment if it
 * has no space at all. A failure is left for the append to report. Requires log->mutex, and a
 * successful log_tail(). Blocks: on disk I/O, the first time.
 */
void prealloc_add_writer(struct log *log);

/** Derives the preallocation step from the space that an adopted log already has. */
void prealloc_resume(struct log *log);

/** Preallocates at least `min` bytes ahead of the tail. Requires log->maintenance_lock. */
int prealloc_extend(struct log *log, int64_t min);

/** Adapts the preallocation step to the recent write rate. Requires log->mutex. */
void prealloc_adjust_step(struct log *log);

/**
 * Sets and publishes the write limit of a segment. Requires log->mutex; lowering the limit also
 * requires the append lock.
 */
void prealloc_set_limit(struct log *log, struct segment *segment, int64_t allocated);

/** Publishes the position at which writers request more space. Requires log->mutex. */
void prealloc_publish_threshold(struct log *log);

/**
 * Durably renames activated spares after their base offsets, and republishes the settings. Requires
 * log->maintenance_lock.
 */
int prealloc_rename_spares(struct log *log);

/** When prealloc_ensure_spare() creates a spare. */
enum spare_urgency {
    SPARE_IF_NEEDED, /* once the active segment is half full */
    SPARE_NOW,
};

/**
 * Returns true if the log gets no spare until retention has deleted a segment. Requires log->mutex.
 */
bool prealloc_awaits_retention(const struct log *log);

/**
 * Creates a spare segment, or recycles a retired file as one. On a full disk the spare is empty,
 * since a roll lets retention and compaction free space. Returns 0, also if no file can be created
 * there or if prealloc_awaits_retention(). Requires log->maintenance_lock.
 */
int prealloc_ensure_spare(struct log *log, enum spare_urgency urgency);

/** Works like log_defer() for work that creates a spare, but runs it now if it takes no flush. */
int prealloc_defer_spare(struct log *log, log_work *run, int64_t argument);

/**
 * Returns true if the active segment should be rolled early, because it cannot grow on a full disk
 * and the spare has more space. Requires log->mutex.
 */
bool prealloc_prefers_spare(const struct log *log);

/** Returns the size at which the active segment is rolled. Requires log->mutex. */
int64_t prealloc_roll_position(const struct log *log);

/** Returns true if prealloc_extend() or prealloc_ensure_spare() has work. Requires log->mutex. */
bool prealloc_is_needed(struct log *log, const struct shm_tail *tail);

/** Returns the initial log->prealloc, or NULL if out of memory. */
struct prealloc_state *prealloc_state_new(void);

/** Sets the first allowance and step, once log->space is known. Requires log->mutex. */
void prealloc_start(struct log *log);

/** Returns the allowance in bytes; see prealloc_update_allowance(). Requires log->mutex. */
int64_t prealloc_allowance(const struct log *log);

/**
 * Returns true if the last preallocation found the disk full. Unlike log_lacks_space(), it is true
 * while writers still wait. Requires log->mutex.
 */
bool prealloc_has_failed(const struct log *log);

#endif
