/* SPDX-License-Identifier: Apache-2.0
 * The life cycle of logs (open, reconfigure, close, delete), and the background work on them:
 * preallocation, rolls, indexing, flushes, retention and compaction.
 */
#ifndef STORAGE_MANAGER_MANAGER_H
#define STORAGE_MANAGER_MANAGER_H

#include "storage/log/log.h"

/**
 * Opens a partition, creating or recovering it as needed. If its control page from this boot still
 * exists, no data is scanned, except for a replica's batch headers after the checkpoint. Its direct
 * writers continue if the role and the epoch are unchanged; otherwise see log_set_role().
 *
 * Returns 0 and sets *log, or returns DISK_FULL, LIMIT_REACHED, SYSTEM or a checkpoint error.
 * Blocks: on disk I/O; briefly if nothing is scanned.
 */
int log_open(struct log_manager *manager, const struct log_options *options, struct log **log);

/**
 * Closes the log and sets *log to NULL. Clients keep using their mappings; if there are none, the
 * shared-memory objects are removed. Blocks: until background passes have released the log.
 */
void log_close(struct log **log);

/**
 * Deletes a partition that is not open, even a corrupt one: sets the state DELETED for its clients,
 * then removes its shared memory, files and checkpoint. After a crash, log_manager_open() finishes
 * the deletion. Returns 0, also if the partition does not exist, or an error. Blocks: on disk I/O.
 */
int log_remove(struct log_manager *manager, const struct log_options *options);

/** Like log_remove(), but the partition continues elsewhere, so its clients only attach again. */
int log_remove_moved(struct log_manager *manager, const struct log_options *options);

/**
 * Stops the direct writers that a partition which is not open may have from an earlier run, ahead
 * of log_remove_moved(). Returns 0 or an error. Blocks: briefly.
 */
int log_fence_moved(struct log_manager *manager, const struct log_options *options);

/** Returns true if a partition may have files on this broker. Blocks: on disk I/O. */
bool log_has_files(const struct log_manager *manager, const struct log_options *options);

/**
 * Notifies the clients of an open partition that its topic was deleted, or with `has_moved`, that
 * they must attach again. Call log_delete() next. Blocks: briefly.
 */
void log_mark_deleted(struct log *log, bool has_moved);

/**
 * Deletes an open partition with log_mark_deleted(), log_close() and log_remove(). Sets *log to
 * NULL even on failure. Returns 0 or an error.
 */
int log_delete(struct log **log);

/**
 * Applies new settings, ignoring `topic`, `topic_id`, `partition`, `role` and SHM_FLAG_MEMORY. Also
 * ignores the epoch if the log or `options` is replicated. Blocks: briefly.
 */
void log_configure(struct log *log, const struct log_options *options);

/** Result of log_delete_records(): call it again after LOG_RETRY_MS, with *start as the offset. */
enum { LOG_DELETE_RECORDS_BUSY = 1 };

/**
 * Implements DeleteRecords: advances the log start offset to `offset` (-1 for the visible end) and
 * stores the resulting start offset in *start. An offset below the current start has no effect.
 * Maintenance deletes the segments later.
 *
 * Returns 0, LOG_DELETE_RECORDS_BUSY, OFFSET_OUT_OF_RANGE or a checkpoint error. Blocks: briefly;
 * the flusher saves the checkpoint.
 */
int log_delete_records(struct log *log, int64_t offset, int64_t *start);

/**
 * Returns true if the log needs log_manager_maintain(). The caller must hold no lock. Blocks:
 * briefly.
 */
bool log_needs_maintenance(struct log *log);

/**
 * Returns true if a partition that is not open needs cleanup: it has a closed segment, or its
 * active segment is due to be rolled.
 */
bool log_cleanup_is_due(struct log_manager *manager, const struct log_options *options);

/** The progress of a log's compaction. */
enum log_compaction_state {
    LOG_COMPACTION_IDLE = 0,
    LOG_COMPACTION_REQUESTED = 1, /* requested, but not started */
    LOG_COMPACTION_READING = 2,   /* building the offset map */
    LOG_COMPACTION_REWRITING = 3, /* rewriting segments */
};

enum { LOG_COMPACTION_TEXT_BYTES = 256 };

struct log_compaction_status {
    enum log_compaction_state state;
    int64_t clean_offset; /* compacted up to this offset */
    double dirty_ratio;   /* dirty bytes / total bytes at the last check */
    int64_t bytes_done;   /* bytes read by the current run */
    int64_t bytes_total;  /* bytes that the current run must read */
    int64_t runs;         /* runs completed since the log was opened */
    int64_t ended_ms;     /* wall-clock end of the last run; 0 if none */
    int64_t bytes_before; /* of the last one */
    int64_t bytes_after;
    int64_t records_dropped;
    /* Why the last run failed or skipped a segment, or "". */
    char failure[LOG_COMPACTION_TEXT_BYTES];
};

/** Reads the compaction status. Blocks: briefly. */
void log_compaction_status(struct log *log, struct log_compaction_status *status);

/**
 * Requests a compaction regardless of the dirty ratio, which also rolls the active segment. Returns
 * 0, or POLICY_VIOLATION if the topic is not compacted. Blocks: briefly.
 */
int log_request_compaction(struct log *log);

/** What is currently wrong with a log. The cause of each has been logged. */
struct log_faults {
    bool is_offline;    /* a flush has failed, or the control page is corrupt */
    bool stays_offline; /* no rebuild is expected to end that */
    bool lacks_space;   /* its last preallocation failed, and preallocations still fail */
    bool cannot_map;    /* an attempt to map a segment has failed within the last five minutes */
    bool maintenance_fails;
    bool compaction_fails;  /* the last run failed, or skipped a segment */
    int64_t quarantined_ms; /* when recovery has recently removed the only copy of records; or 0 */
    int64_t lost_offset, lost_end_offset; /* a corrupt range of an unreplicated log, or 0 */
    int missing_ranges;                   /* of offsets whose files were deleted or truncated */
    int64_t missing_offset, missing_end_offset; /* the last of those ranges */
};

/** Reads the faults of a log. Blocks: briefly. */
void log_faults(struct log *log, struct log_faults *faults);

/**
 * Returns the offset below which records are deleted, or have used up half of retention.ms or
 * retention.bytes. Returns 0 for an empty log, and if retention does not apply. Blocks: briefly.
 */
int64_t log_expiring_offset(struct log *log);

/**
 * Has maintenance apply retention.ms once to the records below `offset`, in a log whose
 * cleanup_config has queues, and delete the closed segments below `finished_offset`, which is at
 * most `offset`, whatever their age. Blocks: briefly.
 */
void log_permit_expiry(struct log *log, int64_t offset, int64_t finished_offset);

/**
 * Returns the clock_mono_ms() at which the oldest running background flush or log_manager_flush()
 * started, or 0 if none is running. Visits every open log. Thread: any.
 */
int64_t log_manager_flush_started_ms(struct log_manager *manager);

/** Returns true if the last background flush could not save the checkpoints. Thread: any. */
bool log_manager_checkpoints_fail(const struct log_manager *manager);

/**
 * Returns true if the disk, or with `in_memory` the shared memory, has no room for the first write
 * to a partition, or if a preallocation has just failed there. Thread: any. Blocks: for statfs().
 */
bool log_manager_is_full(struct log_manager *manager, bool in_memory);

/**
 * Has each preallocation that fails for lack of space store in `*word` until when (monotonic, in
 * ms) that shortage counts. The word is borrowed until a call with NULL. Thread: any.
 */
void log_manager_publish_full(struct log_manager *manager, _Atomic int64_t *word);

/** Returns true while maintenance holds a log that another thread needs. Thread: any. */
bool log_is_waiting_for_maintenance(const struct log *log);

/* ---- the work of the background threads, on all open logs ----------------------------------- */

/**
 * Runs one maintenance pass: rolls segments, preallocates space, creates spare segments, writes
 * indexes and rebuilds corrupt shared memory. With `all` (about once per second) it visits every
 * log; otherwise only logs that requested maintenance or have work left from the previous pass. A
 * failure is logged once and retried on the next pass.
 *
 * Returns the number of logs with work left; if it is nonzero, call again at once. Thread: one at a
 * time. Blocks: on disk I/O.
 */
size_t log_manager_maintain(struct log_manager *manager, bool all);

/**
 * Returns true if, since the last call, a log has requested another pass within milliseconds in
 * order to zero-fill. That is not counted as work left, because it lasts as long as the writers
 * continue. Thread: any. Blocks: no.
 */
bool log_manager_take_zero_fill_request(struct log_manager *manager);

/**
 * Signals that a writer is waiting for preallocation, so that a running maintenance pass handles
 * that first. Thread: any.
 */
void log_manager_request_prealloc(struct log_manager *manager);

/**
 * Has the flusher flush every log that has unflushed data, and then save the checkpoints that
 * are due in one transaction. Call it every flush.interval.ms. A log that cannot be flushed goes
 * OFFLINE. Returns 0, or the error if this call failed to save checkpoints; all errors are logged.
 * Thread: any but the flusher's. Blocks: to save checkpoints, and without a flusher, to flush.
 */
int log_manager_flush(struct log_manager *manager);

/**
 * Prepares for shutdown: indexes every log to its end, for at most `timeout_ms`, and then flushes,
 * so that the next start has nothing to verify. May run concurrently with a maintenance pass.
 * Returns 0 or the error from saving the checkpoints. Blocks: until they are saved.
 */
int log_manager_final_flush(struct log_manager *manager, int64_t timeout_ms);

/** Sets the retention and compaction settings. Neither runs before the first call. Thread: any. */
void log_manager_configure(struct log_manager *manager, const struct maintenance_config *config);

/**
 * Runs the compaction job that maintenance has prepared, until the job ends or needs the
 * maintenance thread, which later wakes the cleaner again. Returns true if it did any work. Thread:
 * one at a time; it holds no lock while it works, so it can run at low priority. Blocks: on disk
 * I/O.
 */
bool log_manager_compact(struct log_manager *manager);

/**
 * Makes current and future calls to log_manager_compact() and log_manager_empty_trash() return
 * early, for shutdown. Thread: any.
 */
void log_manager_stop_cleanup(struct log_manager *manager);

/** Calls `visit` for every open log. The log stays open during the call. Thread: any. */
void log_manager_for_each(
    struct log_manager *manager, void (*visit)(void *context, struct log *log), void *context);

/**
 * Aborts if the state of an open log is inconsistent. This is for tests: it visits every segment,
 * and includes values that come from files and shared memory. It changes nothing. Thread: any.
 */
void log_check_invariants(struct log *log);

#endif
