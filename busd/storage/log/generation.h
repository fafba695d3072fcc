/* SPDX-License-Identifier: Apache-2.0
 * The shared-memory objects of a shm generation.
 * Private to busd/storage; log_internal.h describes the locks.
 */
#ifndef STORAGE_LOG_GENERATION_H
#define STORAGE_LOG_GENERATION_H

#include "storage/log/log_internal.h"

/** Result of generation_open(). */
enum { GENERATION_NONE = 1 };

/** Maps shm generation `number`. Returns 0, GENERATION_NONE, CORRUPT_MESSAGE or another error. */
int generation_open(struct log *log, uint32_t number, struct generation **generation);

/** The initial state of a new control page. All segments but the last are closed. */
struct generation_options {
    uint32_t number;
    size_t first; /* index in log->segments of sequence number 0 */
    int64_t durable_offset;
};

/**
 * Creates the pages of a new shm generation, and assigns a slot and a sequence number to each
 * segment from `first` on. Returns 0 or an error.
 */
int generation_create(
    struct log *log, const struct generation_options *options, struct generation **generation);

/** Fences shm generation `number` with `state`, if its control page exists. */
void generation_fence(struct log *log, uint32_t number, enum shm_state state);

/**
 * Truncates the control page of a shm generation that a client is overwriting. The client could
 * overwrite FENCED too, but cannot restore the page. Every access then faults, and the clients
 * reattach.
 */
void generation_invalidate(struct log *log, uint32_t number);

/**
 * Truncates the current control and doorbell objects to one page. Every reader has write access to
 * the doorbell and could enlarge it until /dev/shm is full. Requires log->maintenance_lock.
 */
void generation_trim(struct log *log);

/** Maps the current doorbell again if a client has truncated it. Requires log->mutex. */
void generation_restore_doorbell(struct log *log);

/**
 * Fences the current shm generation, and sets log->flush_failed if it was OFFLINE. Requires
 * log->mutex.
 */
void generation_fence_current(struct log *log);

/** Returns true if the file of the active segment has been deleted. Requires log->mutex. */
bool generation_lacks_segment(const struct log *log);

/**
 * Returns true if an object of the current shm generation, the grants, or the active segment has
 * been deleted. Requires log->mutex.
 */
bool generation_is_lost(const struct log *log);

/** Unlinks the shared-memory objects of a generation. Returns 0 or an error. */
int generation_unlink(struct log *log, uint32_t number);

enum { GENERATION_NAME_BYTES = 128 };

/** Formats the path of a shared-memory object. `suffix` is "ctl" or "bell". Requires log->mutex or
 * log->maintenance_lock if the log is open. */
void generation_name(
    const struct log *log, uint32_t number, const char *suffix, char name[GENERATION_NAME_BYTES]);

/** Adds a reference and returns `generation`. */
struct generation *generation_ref(struct generation *generation);

/** Drops a reference and sets *generation to NULL. *generation may already be NULL. */
void generation_unref(struct generation **generation);

#endif
