/* SPDX-License-Identifier: Apache-2.0
 * A log as a replica of a partition: its role, its watermarks, appends of the leader's batches, and
 * truncation.
 *
 * Thread: one at a time for the functions that change the role or the records (the event loop in
 * busd). Flushes, reads and maintenance may run concurrently.
 */
#ifndef STORAGE_LOG_REPLICA_REPLICA_H
#define STORAGE_LOG_REPLICA_REPLICA_H

#include "storage/cleaner/state.h"
#include "storage/log/log.h"

/** A result of the functions below: another thread changes files; retry after LOG_RETRY_MS. */
enum { LOG_REPLICA_BUSY = 1 };

/**
 * Changes the role and the leader epoch. Ends the shm generation if it has had a direct writer, so
 * that no writer can append in the old role afterwards. A handover therefore makes the leader a
 * follower in the same epoch. An unreplicated log continues with the high watermark at its end.
 *
 * Returns 0, LOG_REPLICA_BUSY or an error; repeat the call in the last two cases. Blocks: on disk
 * I/O if it ends the shm generation, which it never does for a follower that stays replicated.
 */
int log_set_role(struct log *log, enum log_role role, int32_t leader_epoch);

/**
 * Ends the shm generation if it has had a direct writer, which puts the uncommitted batches of all
 * such writers in doubt. Returns 0, LOG_REPLICA_BUSY or an error. Blocks: on disk I/O.
 */
int log_fence_writers(struct log *log);

/**
 * Raises the high watermark, at most to the end of the log, and the replicated offset, at most to
 * the high watermark. Lower values are ignored. Wakes readers and writers. Blocks: briefly.
 */
void log_set_watermarks(struct log *log, int64_t high_watermark, int64_t replicated_offset);

/** Sets or clears SHM_FLAG_BELOW_MIN_ISR on a leader. Blocks: briefly. */
void log_set_below_min_isr(struct log *log, bool is_below);

/**
 * Asks the next direct writer that publishes a batch to kick busd. Returns the end offset; any
 * later batch causes the kick. Blocks: briefly.
 */
int64_t log_arm(struct log *log);

/**
 * Appends `n` bytes of whole batches from the leader to a follower, unchanged. Skips batches that
 * the log already has. Accepts offset gaps, batches that compaction has emptied, and batches of any
 * size. An empty log also accepts a first batch that starts below its end, and then starts there.
 *
 * Returns 0, LOG_REPLICA_BUSY, DISK_FULL, PARTITION_OFFLINE, NOT_LEADER_OR_FOLLOWER (also while
 * log_has_loss()), another storage error, or CORRUPT_MESSAGE (a wrong CRC, offsets or epochs that
 * fall, or an epoch above the log's). Unless it returns 0, it may have appended some of the
 * batches, and may be called again with the same bytes. Blocks: to preallocate space when it is
 * used up, and on disk I/O if it restarts the log or the batch is larger than a segment.
 */
int log_append_replica(struct log *log, const uint8_t *batches, size_t n);

/**
 * Returns the leader epoch of the last batch, even if retention has deleted it, or -1 if the log
 * has had none since it was created or restarted. Blocks: briefly.
 */
int32_t log_last_epoch(struct log *log);

/**
 * Returns the leader epoch to which `offset` belongs according to the table of epochs, or -1 if it
 * precedes the first entry. Sets `*end_offset` to where the next entry starts, or to INT64_MAX.
 * Blocks: briefly.
 */
int32_t log_epoch_of(struct log *log, int64_t offset, int64_t *end_offset);

/**
 * Removes all batches that end after `offset` from a follower, which then ends with its last
 * remaining batch. Restarts the log if that is below its start. Lowers the watermarks as needed,
 * truncates the producer state, and starts a new shm generation. Bytes that readers have mapped do
 * not change. Does nothing if the log ends at or below `offset`.
 *
 * Returns 0 once no crash can bring the batches back, LOG_REPLICA_BUSY, or an error. After an error
 * or a crash, the log is either unchanged or truncated; repeat the call. Blocks: on disk I/O.
 */
int log_truncate(struct log *log, int64_t offset);

/**
 * Removes all batches from a follower, which continues at `offset`, above or below its old end.
 * `producer_state` (borrowed) replaces the log's own; see producer_state_ops. With NULL, the log
 * keeps its state for the batches below `offset`. Otherwise works like log_truncate().
 */
int log_restart_at(struct log *log, int64_t offset, const struct buf *producer_state);

/**
 * Has maintenance advance the log start offset to the leader's, at most to the high watermark.
 * Blocks: briefly.
 */
void log_raise_start_offset(struct log *log, int64_t offset);

/**
 * Returns true if the log may have lost records that it had, other than unflushed records of a disk
 * topic in a reboot. A replicated log then ends at the corruption; an unreplicated one may have a
 * gap. This lasts until log_clear_loss(), also across restarts of busd. Blocks: briefly.
 */
bool log_has_loss(struct log *log);

/** Returns how certain the loss of log_has_loss() is. Blocks: briefly. */
enum log_loss log_get_loss(struct log *log);

/**
 * States that the log may have existed before it was opened. If it had neither files nor a
 * checkpoint then, it has a possible loss. Blocks: briefly.
 */
void log_expect_existing(struct log *log);

/**
 * Returns true if the start offset has risen because the oldest segments were missing. This lasts
 * until log_restart_at() or log_accept_start(), also across restarts of busd. Blocks: briefly.
 */
bool log_has_lost_start(struct log *log);

/**
 * Returns true if `offset` is in a loss segment. The log had no other replica when it lost those
 * records, so no repair can restore them. Blocks: briefly.
 */
bool log_has_lost_offset(struct log *log, int64_t offset);

/** Ends log_has_lost_start(), durably with the next checkpoint. Blocks: briefly. */
void log_accept_start(struct log *log);

/** Records that the loss has been dealt with. Returns 0 or an error. Blocks: on disk I/O. */
int log_clear_loss(struct log *log);

/** Returns how old the record at `offset` is at least, in milliseconds; 0 if that is unknown. */
int64_t log_min_age_ms(struct log *log, int64_t offset);

/** Records that all records of a follower are at least `age_ms` old, as its leader has found. */
void log_set_min_age(struct log *log, int64_t age_ms);

/**
 * Makes compaction keep the tombstones and markers from `offset` on, or with INT64_MAX, ends that.
 * Returns what has been purged up to now. Blocks: briefly.
 */
struct purge_state log_limit_purge(struct log *log, int64_t offset);

/**
 * Durably records that the batches which a follower is about to append may lack tombstones and
 * markers below `offset`. Returns 0, LOG_REPLICA_BUSY or an error. Blocks: briefly.
 */
int log_inherit_purge(struct log *log, int64_t offset);

#endif
