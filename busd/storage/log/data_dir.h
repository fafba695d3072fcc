/* SPDX-License-Identifier: Apache-2.0
 * The log manager: locks the data directory, checks its format, and runs maintenance, flushing and
 * compaction over all open logs. See storage/log/log.h for a single partition.
 */
#ifndef STORAGE_LOG_DATA_DIR_H
#define STORAGE_LOG_DATA_DIR_H

#include "storage/cleaner/arrivals.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { STORAGE_ID_BYTES = 16 }; /* size of a topic id or instance id */

struct log;
struct log_manager;
struct worker;

/** Bits of log_checkpoint.flags. */
enum checkpoint_flag {
    CHECKPOINT_REPLICATED = 1, /* `high_watermark` is valid */
    CHECKPOINT_LOSS = 2,       /* see log_has_loss() */
    CHECKPOINT_TRUNCATING = 4, /* the log ends at `truncate_offset`, whatever the files contain */
    CHECKPOINT_RESTARTING = 8, /* and it also starts there */
    CHECKPOINT_EVIDENT_LOSS = 16, /* the loss is LOG_LOSS_EVIDENT */
    CHECKPOINT_LOST_START = 32,   /* see log_has_lost_start() */
    CHECKPOINT_TRANSACTIONS = 64, /* the log has had a transactional batch */
};

/** The recovery point of a partition. Recovery verifies only the data after it. */
struct log_checkpoint {
    uint8_t topic_id[STORAGE_ID_BYTES];
    int32_t partition;
    uint32_t generation;      /* number of the shm generation */
    int64_t segment_base;     /* base offset of the segment that contains `position` */
    int64_t position;         /* everything before it is flushed, older segments too */
    int64_t durable_offset;   /* base offset of the batch at `position` */
    int64_t log_start_offset; /* records below this offset are deleted */
    int64_t high_watermark;
    int64_t truncate_offset;
    uint8_t boot_id[STORAGE_ID_BYTES]; /* of the kernel when it was saved */
    uint32_t flags;                    /* enum checkpoint_flag */
    uint32_t sequence; /* counts the saves that supersede a running background flush */
    struct arrivals arrivals;
};

/** Result of checkpoint_ops.load(). */
enum { CHECKPOINT_NONE = 1 };

/** Persistent storage for checkpoints (LMDB in busd). Thread: any. The callbacks may block. */
struct checkpoint_ops {
    /** Loads *checkpoint. Returns 0, CHECKPOINT_NONE or an error. */
    int (*load)(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition,
        struct log_checkpoint *checkpoint);
    /** Durably stores `count` checkpoints in one transaction. Returns 0 or an error. */
    int (*save)(void *context, const struct log_checkpoint *checkpoints, size_t count);
    /** Deletes a checkpoint. Returns 0, also if there is none, or an error. */
    int (*drop)(void *context, const uint8_t topic_id[STORAGE_ID_BYTES], int32_t partition);
    void *context;
};

/** A reading of the age clock. */
struct age_time {
    int64_t now_ms;
    int64_t uptime_ms; /* of busd, summed over its runs; a crash or a new clock sets it back */
    uint32_t clock_id; /* only times with the same id can be compared */
    bool may_leap;     /* the time since the last boot may still be added, so nothing is dated */
};

/**
 * The clock by which records age. It never advances by more than the time that has really passed,
 * whatever happens to the wall clock; see storage/manager/clock_monitor.h. Tests replace it.
 */
struct age_clock {
    struct age_time (*read)(void *context); /* if NULL, the wall clock is used */
    void *context;
};

/** Reads the age clock. Thread: any, also with locks held. Blocks: no. */
struct age_time age_now(const struct age_clock *clock);

/**
 * Returns the time of the age clock `age_ms` ago, or INT64_MIN if nothing can be that old or
 * `age_ms` is negative. Thread: any, also with locks held. Blocks: no.
 */
int64_t age_cutoff(const struct age_clock *clock, int64_t age_ms);

struct log_manager_options {
    const char *data_dir;              /* created if missing; copied */
    struct checkpoint_ops checkpoints; /* copied */
    /** Runs background flushes and deferred work; borrowed. If NULL, the caller runs them. */
    struct worker *flusher;
    /**
     * Requests a call to log_manager_maintain(). Called on any thread with storage locks held, so
     * it must not call into storage. May be NULL.
     */
    void (*wake_maintenance)(void *context);
    /**
     * Requests a call to log_manager_compact(). Called on any thread with locks held. May be NULL.
     */
    void (*wake_cleaner)(void *context);
    /**
     * Requests an early call to log_manager_flush(), because a compaction is waiting for it. Called
     * from log_manager_maintain() with locks held. May be NULL.
     */
    void (*wake_flusher)(void *context);
    /**
     * Requests a call to log_manager_empty_trash() after segments were deleted. Called on any
     * thread with locks held. May be NULL.
     */
    void (*wake_deleter)(void *context);
    void *context;
    struct age_clock clock;         /* copied */
    int64_t append_lock_timeout_ms; /* a holder without progress is evicted after this */
    /** Limits segment.bytes, but never below max.message.bytes; 0 for no limit. */
    uint32_t segment_bytes_max;
};

/**
 * Opens the data directory: creates and locks it, checks its format, and finishes topic deletions
 * that a crash interrupted. Returns 0 and sets *manager, or returns DATA_LOCKED or DATA_VERSION
 * (the message names the directory), PERMISSION, DISK_FULL or SYSTEM. Blocks: on disk I/O.
 */
int log_manager_open(const struct log_manager_options *options, struct log_manager **manager);

/** Returns true if no earlier run of busd has used the data directory. */
bool log_manager_is_new(const struct log_manager *manager);

/** Returns the age clock of the data directory. Borrowed. */
const struct age_clock *log_manager_age_clock(const struct log_manager *manager);

/** Returns a path of the shm directory that is valid in this process. Borrowed. */
const char *log_manager_shm_path(const struct log_manager *manager);

/**
 * Returns true if the shm directory of the last log_manager_record_shm() has vanished within this
 * boot. A log without a checkpoint may have vanished too, and left no evidence. Blocks: on disk
 * I/O.
 */
bool log_manager_has_lost_shm(struct log_manager *manager);

/** Durably records the current shm directory. Logs a failure. Blocks: on disk I/O. */
void log_manager_record_shm(struct log_manager *manager);

/**
 * Closes the data directory and sets *manager to NULL. All logs must be closed, and no background
 * pass may be running.
 */
void log_manager_close(struct log_manager **manager);

/**
 * Frees deleted segments that are no longer open anywhere, including those left by an earlier run;
 * see storage/log/trash.h. Sets *retry_ms to the delay before the next call, or to -1 to wait for
 * wake_deleter(). Returns 0, or the error that kept a file from being deleted. Thread: one at a
 * time; holds no lock. Blocks: on disk I/O.
 */
int log_manager_empty_trash(struct log_manager *manager, int64_t *retry_ms);

/**
 * Gets the name that log_manager_record_shm() has left in the data directory `dir_fd`, which needs
 * no manager. Returns false if there is none. Blocks: on disk I/O.
 */
bool data_dir_read_shm_name(int dir_fd, char *name, size_t bytes);

#endif
