/* SPDX-License-Identifier: Apache-2.0
 * The tail of a log, as read from its control page.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_TAIL_H
#define STORAGE_LOG_TAIL_H

#include "storage/log/log_internal.h"

/**
 * Reads the tail from the control page, validates it against the log's state, and applies a roll if
 * one happened. Returns 0, or PARTITION_OFFLINE if the page is corrupt and will be replaced.
 * Requires log->mutex.
 */
int log_tail(struct log *log, struct shm_tail *tail);

/**
 * Applies a roll found in the control page: closes the active segment and activates the spare.
 * Fails like log_tail(). Requires log->mutex.
 */
int log_apply_roll(struct log *log, const struct shm_tail *tail);

/** Marks the shm generation as corrupt and wakes maintenance. Returns PARTITION_OFFLINE. */
int log_mark_corrupt(struct log *log, const char *what);

/** Wakes the maintenance thread. */
void log_wake_maintenance(struct log *log);

/** Returns the offset at which reads with `isolation` must stop. Requires log->mutex. */
int64_t log_read_limit(struct log *log, const struct shm_tail *tail, enum log_isolation isolation);

/** Returns the segment source of the append mapping. Its callbacks require log->mutex. */
struct shm_source log_source_locked(struct log *log);

/** Returns the segment source of the flush mapping. Its callbacks take log->mutex themselves. */
struct shm_source log_source_unlocked(struct log *log);

/** Schedules a check of retention.bytes, if the log has that limit. Requires log->mutex. */
void log_request_size_check(struct log *log);

/**
 * The part of log_check_invariants() that busd itself runs. It takes constant time, and does not
 * check offsets and positions, which come from files and shared memory. Requires log->mutex.
 */
void log_check_basic_invariants(const struct log *log);

#endif
