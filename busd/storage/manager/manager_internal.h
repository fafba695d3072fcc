/* SPDX-License-Identifier: Apache-2.0
 * The background work on one log, shared by the files of this directory. The locks are described in
 * storage/log/log_internal.h.
 */
#ifndef STORAGE_MANAGER_MANAGER_INTERNAL_H
#define STORAGE_MANAGER_MANAGER_INTERNAL_H

#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"

/** A log that is in no list yet. NULL without memory. */
struct log *log_new(struct log_manager *manager, const struct log_options *options);

/** Releases a log that is in no list. */
void log_free(struct log *log);

/** The keeper's work on one log. *more: there is work left. */
int log_maintain(struct log *log, bool *more);

/** surplus.c: gives back what was not needed for ROOM_LATE_MS. Under log->service. */
int prealloc_trim_idle(struct log *log);

/** Gives back all but the least, if that is worth it and no processes go on writing. For a log that
 * is in no list. */
void prealloc_trim_on_close(struct log *log);

/** fill.c: puts zeros ahead of the tail of a log that needs them. Returns whether it does, and so
 * is to be called again soon. Under log->service. */
bool log_zero_fill(struct log *log);

/** Writes indexes behind the tail, a bounded piece of it. More is waiting when *more. Under
 * log->service, not log->mutex. */
int log_index_tail(struct log *log, bool *more);

/** Whether segments are closed faster than they get their indexes. Takes log->mutex. */
bool log_indexing_lags(struct log *log);

/* ---- retain.c: under log->service, not log->mutex ------------------------------------------- */

/** What the rules look at; `segments` is the caller's (free()). */
struct cleanup_snapshot {
    struct segment_stats *segments;
    struct log_stats log;
    struct cleanup_config cleanup;
    bool requested; /* somebody wants it compacted up to this offset */
    int64_t requested_offset;
    int64_t left_offset; /* see struct log_cleaning */
    bool partial;        /* there are segments that the keeper has not come to yet */
};

/** Collects them from the oldest closed segment to the first that is not followed to its end. */
int log_cleanup_snapshot(struct log *log, struct cleanup_snapshot *snapshot);

/** Retention, if it is time for it, and the removal of what lies below the start; *more: not of all
 * yet. */
int log_apply_retention(struct log *log, bool *more);

/** Moves the start of the log: told on disk first, then to clients. log_retain() removes. */
int log_advance_start(struct log *log, int64_t offset);

/* ---- clean_plan.c: the keeper; under log->service unless said otherwise ---------------------- */

/** Starts a job on the log that needs it most, if none runs. Under no lock. */
void compaction_schedule(struct log_manager *manager);

/** A log has grown by so many bytes. Under log->mutex. */
void compaction_record_append(struct log *log, int64_t bytes);

/** Ends the job of a log that is being closed. Thread: any. */
void compaction_detach(struct log *log);

/** Stops the job of a log that is to be compacted no more. Thread: any. */
void compaction_cancel(struct log *log);

/** Whether a job of this log waits for the keeper. */
bool compaction_needs_maintenance(struct log *log);

/** Does the keeper's part of the log's job, and what of a swap was left undone. */
int compaction_maintain(struct log *log);

/** Applies the compaction policy to a log at the current time of `clock`. Needs no lock. */
struct cleanable_range compaction_find_range(
    const struct age_clock *clock, const struct cleanup_config *rules, const struct log_stats *log);

#endif
