/* SPDX-License-Identifier: Apache-2.0
 * The life cycle of logs (open, reconfigure, close, delete), and the background work on them:
 * preallocation, rolls, indexing, flushes, retention and compaction.
 */
#ifndef STORAGE_MANAGER_MANAGER_H
#define STORAGE_MANAGER_MANAGER_H

#include "storage/log/log.h"

/**
 * Opens the partition, creating or recovering it. With the control object of this boot in place
 * nothing is scanned. Failures: PARTITION_OFFLINE (writers of a lost control object are still
 * alive: ask again later), DISK_FULL, LIMIT_REACHED, SYSTEM, or of the checkpoints. Gives *log.
 * Blocks: for the disk; short when nothing is scanned.
 */
int log_open(struct log_manager *manager, const struct log_options *options, struct log **log);

/** Closes it, nulls the pointer. Clients go on with what they have mapped. Blocks: for a pass. */
void log_close(struct log **log);

/**
 * Removes a partition that is not open, damaged or not: tells its clients (state DELETED), removes
 * objects, files and checkpoint. A crash in the middle is finished by store_open(). Returns 0 (also
 * when there is nothing) or a failure. Blocks: for the disk.
 */
int log_remove(struct log_manager *manager, const struct log_options *options);

/** Tells the clients of an open partition that its topic is gone; log_delete() follows. Short. */
void log_mark_deleted(struct log *log);

/** log_end(), log_close() and log_remove() of an open partition. Nulls the pointer in any case. */
int log_delete(struct log **log);

/** New settings; `topic`, `topic_id`, `partition` and SHM_FLAG_MEMORY are ignored. Short. */
void log_configure(struct log *log, const struct log_options *options);

/** Outcome of log_set_start(): busd is at work on the log; come back in LOG_RETRY_MS. */
enum { LOG_DELETE_RECORDS_BUSY = 1 };

/**
 * DeleteRecords: records below `offset` (-1: the visible end) are gone, and the keeper removes the
 * segments below. *start is the new start. Lower than the present start: no effect. 0,
 * LOG_START_LATER, or a failure: OFFSET_OUT_OF_RANGE, or of the checkpoints. Blocks: for the disk.
 */
int log_delete_records(struct log *log, int64_t offset, int64_t *start);

/** Whether the page asks for store_service(); a few loads, no lock held. */
bool log_needs_maintenance(struct log *log);

/** Whether a partition that is not open has something to retain: a closed segment, or one that
 * should have been closed since. */
bool log_cleanup_is_due(struct log_manager *manager, const struct log_options *options);

/** Where the compaction of a log stands. */
enum log_compaction_state {
    LOG_COMPACTION_IDLE = 0,
    LOG_COMPACTION_REQUESTED = 1, /* somebody asked; it has not begun yet */
    LOG_COMPACTION_READING = 2,   /* the newest records of the keys are looked for */
    LOG_COMPACTION_REWRITING = 3, /* segments are rewritten */
};

enum { LOG_COMPACTION_TEXT_BYTES = 256 };

struct log_compaction_status {
    enum log_compaction_state state;
    int64_t clean_offset; /* up to here it was compacted */
    double dirty_ratio;   /* of dirty to all bytes, at the last look */
    int64_t bytes_done;   /* of the run that is under way */
    int64_t bytes_total;  /* which it has to read */
    int64_t runs;         /* that ended since the opening */
    int64_t ended_ms;     /* when the last one ended, wall clock; 0 none */
    int64_t bytes_before; /* of the last one */
    int64_t bytes_after;
    int64_t records_dropped;
    char failure[LOG_COMPACTION_TEXT_BYTES]; /* why the last one failed, or left a segment alone; ""
                                              */
};

/** Reads it. Short. */
void log_compaction_status(struct log *log, struct log_compaction_status *status);

/**
 * Has the log compacted soon, whatever its dirty ratio: the segment being written is closed for it.
 * 0, or POLICY_VIOLATION when it is not compacted at all. Short.
 */
int log_request_compaction(struct log *log);

/* ---- the work of the background threads, on all open logs ----------------------------------- */

/**
 * Keeper: looks after the logs: rolls, reserves, keeps spares, writes indexes, rebuilds what was
 * damaged. `all` false: only those that ask for it (after a kick), or that the last pass left with
 * work; true: each (say once a second).
 * What fails is traced once per change and tried again on the next pass. Returns the number of logs
 * that still have work waiting, so that the caller comes back at once. Thread: one at a time.
 * Blocks: for the disk.
 */
size_t log_manager_maintain(struct log_manager *manager, bool all);

/** A writer has asked for room: a pass that is under way comes to that first. Thread: any. */
void log_manager_request_prealloc(struct log_manager *manager);

/**
 * Flusher: brings every log with unflushed data to stable storage and saves the checkpoints of all
 * that moved in one transaction. Call every flush.interval.ms and before the last store_close().
 * Returns 0 or the failure of saving; a log that cannot be flushed goes OFFLINE by itself. Thread:
 * one at a time. Blocks: for the disk.
 */
int log_manager_flush(struct log_manager *manager);

/**
 * Before the end: follows every log to its end, for at most `patience_ms`, and flushes, so that the
 * next start has nothing to verify. May run beside a pass of the keeper. As store_flush() else.
 */
int log_manager_final_flush(struct log_manager *manager, int64_t timeout_ms);

/** The settings of retention and compaction. Before it is called neither happens. Thread: any. */
void log_manager_configure(struct log_manager *manager, const struct maintenance_config *config);

/**
 * Cleaner: works on the compaction that the keeper has prepared, until there is nothing to do or
 * the keeper has to act, which then wakes the cleaner again. Returns whether work was done. Thread:
 * one at a time; best with a low priority: no lock is held while it works. Blocks: for the disk.
 */
bool log_manager_compact(struct log_manager *manager);

/** Has store_clean() and store_empty_trash() return soon, now and from now on: busd ends. Thread:
 * any. */
void log_manager_stop_cleanup(struct log_manager *manager);

/** Calls `visit` for every open log, which stays open meanwhile. Thread: any. */
void log_manager_for_each(
    struct log_manager *manager, void (*visit)(void *context, struct log *log), void *context);

#endif
