/* SPDX-License-Identifier: Apache-2.0
 * The data folder: who owns it, which format it has, and the passes of keeper and flusher over its
 * logs. One struct log per open partition: storage/log/log.h.
 */
#ifndef STORAGE_LOG_DATA_DIR_H
#define STORAGE_LOG_DATA_DIR_H

#include "storage/cleaner/policy.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    STORAGE_ID_BYTES = 16,   /* topic id, instance id */
    DATA_FORMAT_VERSION = 1, /* of the data folder, in <data>/format */
};

struct log;
struct log_manager;

/** What is remembered of a partition, so that recovery need not look at all of it. */
struct log_checkpoint {
    uint8_t topic_id[STORAGE_ID_BYTES];
    int32_t partition;
    uint32_t generation;      /* of the control object */
    int64_t segment_base;     /* base offset of the segment that `position` lies in */
    int64_t position;         /* bytes; all below, and every older segment, were flushed */
    int64_t durable_offset;   /* the offset of the batch at `position` */
    int64_t log_start_offset; /* records below were deleted */
};

/** Outcome of store_checkpoints.load(). */
enum { CHECKPOINT_NONE = 1 };

/** Where checkpoints are kept: LMDB in busd. Called by any thread; may block. */
struct checkpoint_ops {
    /** Fills *checkpoint. 0, STORE_CHECKPOINT_NONE or a failure. */
    int (*load)(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition,
        struct log_checkpoint *checkpoint);
    /** Stores `count` checkpoints durably in one transaction. 0 or a failure. */
    int (*save)(void *context, const struct log_checkpoint *checkpoints, size_t count);
    /** Forgets one; 0 also when there is none. */
    int (*drop)(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition);
    void *context;
};

/** The clock by which records and files age. Tests replace it. */
struct age_clock {
    /** Implements age_cutoff(). If NULL, the wall clock is used and assumed never to jump. */
    int64_t (*cutoff)(void *context, int64_t age_ms);
    void *context;
};

/**
 * Returns a timestamp such that anything with a lower timestamp is at least `age_ms` old, even if
 * the wall clock has jumped. Returns INT64_MIN if nothing can be that old or `age_ms` is negative.
 * Thread: any. Blocks: for the disk, when a jump must be recorded.
 */
int64_t age_cutoff(const struct age_clock *clock, int64_t age_ms);

struct log_manager_options {
    const char *data_dir;              /* the data folder; created when missing; copied */
    struct checkpoint_ops checkpoints; /* copied */
    /** A log wants store_service(): wake the keeper. Any thread, with locks of the store held, so
     * it must not call back. May be NULL. */
    void (*wake_maintenance)(void *context);
    /** The cleaner has something to do: have it call store_clean(). Any thread, with locks held.
     * May be NULL. */
    void (*wake_cleaner)(void *context);
    /** Somebody waits for the next flush: have store_flush() called soon. Called within
     * store_service(), with locks held. May be NULL. */
    void (*wake_flusher)(void *context);
    /** Segments were removed: have store_empty_trash() called soon. Any thread, with locks held.
     * May be NULL. */
    void (*wake_deleter)(void *context);
    void *context;
    struct age_clock clock;         /* copied */
    int64_t append_lock_timeout_ms; /* a lock held longer without progress is taken away */
};

/**
 * Opens the data folder: creates it, takes its lock, checks its format, removes what a crash left
 * of deleted topics. Failures: DATA_LOCKED and DATA_VERSION, both naming the folder, PERMISSION,
 * DISK_FULL, SYSTEM. Gives *store. Blocks: for the disk.
 */
int log_manager_open(const struct log_manager_options *options, struct log_manager **manager);

/** Closes the folder and nulls the pointer. Every log was closed and no pass is running. */
void log_manager_close(struct log_manager **manager);

/**
 * Remover: frees removed segments that nobody has open any more (storage/log/trash.h), also those
 * that an earlier busd has left. *again_ms: in how many ms to call it again, -1 not before
 * wake_remover(). 0, or why a file stays. Thread: one at a time; no lock is held. Blocks: for the
 * disk.
 */
int log_manager_empty_trash(struct log_manager *manager, int64_t *retry_ms);

#endif
