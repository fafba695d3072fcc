/* SPDX-License-Identifier: Apache-2.0
 * Producer trackers: keep each partition's idempotent producer state in step with its log, in order
 * to check the batches that are produced via the broker (Kafka: ProducerStateManager).
 *
 * Direct producers append without asking busd. Log maintenance reports their batches when it
 * indexes them, at the latest before it deletes them, and the tracker reads any new batch headers
 * before each check. A snapshot is saved to LMDB (runtime/save_schedule.h), with the offset up to
 * which it is valid, so the state survives restarts and the deletion of old segments.
 *
 * Thread: event loop.
 */
#ifndef PARTITION_PRODUCER_TRACKER_H
#define PARTITION_PRODUCER_TRACKER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct producer_state;
struct batch_metadata;
struct buf;
struct clock_source;
struct topic_image;
struct controller;
struct cached_log;
struct producer_trackers;
struct limit_visitor;
struct log_manager;
struct task_queue;
struct worker;

/** What the producer trackers use. Everything is borrowed. */
struct producer_tracker_options {
    const struct clock_source *clock;
    struct task_queue *tasks;
    struct controller *controller;
    struct log_manager *manager;
    struct worker *worker; /* writes the snapshots */
    /** Returns true if the corrupt batch at `offset` is worth waiting for. May be NULL. */
    bool (*expects_repair)(const struct cached_log *log, int64_t offset);
};

/** Creates an empty set of trackers. Call it before opening any log. Returns 0 or NO_MEMORY. */
int trackers_new(const struct producer_tracker_options *options, struct producer_trackers **out);

/**
 * Saves all changes; call it at shutdown while the logs are still open. `trackers` may be NULL.
 * Blocks: for disk I/O.
 */
void trackers_checkpoint(struct producer_trackers *trackers);

/**
 * Saves all changes and frees the trackers, after the last log was closed. Blocks: for disk I/O.
 */
void trackers_free(struct producer_trackers **trackers_ptr);

/** An additional result of trackers_check_batch() and trackers_inspect(). */
enum { TRACKER_CATCHING_UP = 2 };

/**
 * Checks a batch before it is appended. Returns what producer_state_check() returns, an error of
 * log_read(), NO_MEMORY, NOT_LEADER_OR_FOLLOWER while a batch that the state needs is being
 * repaired, or TRACKER_CATCHING_UP if the log has more new data than one loop iteration can read;
 * retry shortly in that case.
 */
int trackers_check_batch(struct producer_trackers *trackers, struct cached_log *log,
    const struct batch_metadata *batch, struct batch_metadata *original);

/** Records that the batch checked last was appended at batch->base_offset. */
void trackers_record_append(struct producer_trackers *trackers, const struct cached_log *log,
    const struct batch_metadata *batch);

/** Records that a marker was appended at `offset`, so that the next check need not read the log. */
void trackers_record_marker(
    struct producer_trackers *trackers, const struct cached_log *log, int64_t offset);

/**
 * Forgets the batches in [offset, end_offset), which were lost before they were committed, so that
 * their retries do not count as duplicates.
 */
void trackers_forget_range(struct producer_trackers *trackers, const struct cached_log *log,
    int64_t offset, int64_t end_offset);

/**
 * Brings a log's producer state up to date and calls `inspect` on it. Returns the callback's
 * result, TRACKER_CATCHING_UP, or an error as for trackers_check_batch().
 */
int trackers_inspect(struct producer_trackers *trackers, struct cached_log *log,
    int (*inspect)(void *context, const struct producer_state *state), void *context);

/**
 * Appends a log's producer state to `out`, for log_restart_at() on a follower. It covers at least
 * the batches that the log has deleted. Returns 0 or a negative error.
 */
int trackers_pack(struct producer_trackers *trackers, struct cached_log *log, struct buf *out);

/** Forgets a producer that has ended, and none of whose batches can arrive again. */
void trackers_release_producer(struct producer_trackers *trackers, int64_t producer_id);

/** Applies changed settings. */
void trackers_configure(struct producer_trackers *trackers);

/**
 * Discards the state of `count` deleted partitions, whose logs must already have been ended.
 * Their snapshots remain until trackers_delete_snapshots().
 */
void trackers_delete(struct producer_trackers *trackers, const struct topic_image *topic,
    int32_t first, int32_t count);

/**
 * Deletes the snapshots of `count` partitions. Returns 0 or a negative error. Thread: any. Blocks:
 * for disk I/O.
 */
int trackers_delete_snapshots(
    struct producer_trackers *trackers, const uint8_t *topic_id, int32_t first, size_t count);

/** Reports the producers of all partitions. At their limit, the least recent ones are forgotten. */
void trackers_report_limits(
    struct producer_trackers *trackers, const struct limit_visitor *visitor);

#endif
