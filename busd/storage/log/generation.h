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

/** Returns a descriptor of the doorbell, which the caller owns, or an error. Thread: any. */
int generation_open_doorbell(const struct generation *generation);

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

/** Unlinks the control page of a generation. Returns 0 or an error. */
int generation_unlink(struct log *log, uint32_t number);

enum { GENERATION_NAME_BYTES = 128 };

/** Formats the path of a control page. Requires either lock of the log. */
void generation_name(const struct log *log, uint32_t number, char name[GENERATION_NAME_BYTES]);

/** Adds a reference and returns `generation`. */
struct generation *generation_ref(struct generation *generation);

/** Drops a reference and sets *generation to NULL. *generation may already be NULL. */
void generation_unref(struct generation **generation);

#endif
