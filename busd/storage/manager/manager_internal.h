/* SPDX-License-Identifier: Apache-2.0
 * The background work on one log, shared by the files of this directory. The locks are described in
 * storage/log/log_internal.h.
 */
#ifndef STORAGE_MANAGER_MANAGER_INTERNAL_H
#define STORAGE_MANAGER_MANAGER_INTERNAL_H

#include "storage/log/log_internal.h"
#include "storage/manager/manager.h"

/** A log that is in no list yet. NULL without memory. */
struct log *log_new(struct store *store, const struct log_options *options);

/** Releases a log that is in no list. */
void log_free(struct log *log);

/** The keeper's work on one log. *more: there is work left. */
int log_service(struct log *log, bool *more);

/** surplus.c: gives back what was not needed for ROOM_LATE_MS. Under log->service. */
int surplus_of_idle(struct log *log);

/** Gives back all but the least, if that is worth it and no processes go on writing. For a log that
 * is in no list. */
void surplus_of_closed(struct log *log);

/** fill.c: puts zeros ahead of the tail of a log that needs them. Returns whether it does, and so
 * is to be called again soon. Under log->service. */
bool log_fill(struct log *log);

/** Writes indexes behind the tail, a bounded piece of it. More is waiting when *more. Under
 * log->service, not log->mutex. */
int log_follow(struct log *log, bool *more);

/** Whether segments are closed faster than they get their indexes. Takes log->mutex. */
bool log_lags(struct log *log);

/* ---- retain.c: under log->service, not log->mutex ------------------------------------------- */

/** What the rules look at; `segments` is the caller's (free()). */
struct log_facts {
    struct store_facts *segments;
    struct store_facts_log log;
    struct log_rules rules;
    bool asked; /* somebody wants it compacted up to this offset */
    int64_t asked_offset;
    int64_t left_offset; /* see struct log_cleaning */
    bool partial;        /* there are segments that the keeper has not come to yet */
};

/** Collects them from the oldest closed segment to the first that is not followed to its end. */
int log_collect_facts(struct log *log, struct log_facts *facts);

/** Retention, if it is time for it, and the removal of what lies below the start; *more: not of all
 * yet. */
int log_retain(struct log *log, bool *more);

/** Moves the start of the log: told on disk first, then to clients. log_retain() removes. */
int log_move_start(struct log *log, int64_t offset);

/* ---- clean_plan.c: the keeper; under log->service unless said otherwise ---------------------- */

/** Starts a job on the log that needs it most, if none runs. Under no lock. */
void clean_choose(struct store *store);

/** A log has grown by so many bytes. Under log->mutex. */
void clean_note_growth(struct log *log, int64_t bytes);

/** Ends the job of a log that is being closed. Thread: any. */
void clean_forget(struct log *log);

/** Stops the job of a log that is to be compacted no more. Thread: any. */
void clean_cancel(struct log *log);

/** Whether a job of this log waits for the keeper. */
bool clean_waits(struct log *log);

/** Does the keeper's part of the log's job, and what of a swap was left undone. */
int clean_serve(struct log *log);

/** Applies the compaction policy to a log at the current time of `clock`. Needs no lock. */
struct store_dirt compaction_evaluate(const struct age_clock *clock, const struct log_rules *rules,
    const struct store_facts_log *log);

#endif
