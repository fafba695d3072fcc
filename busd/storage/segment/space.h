/* SPDX-License-Identifier: Apache-2.0
 * The disk space of a broker, and the rule by which its logs share it.
 *
 * The *capacity* is what the data directory occupies plus what is free, but at most data.max.bytes.
 * Its last part is the *reserve*, which producers cannot take, so that busd can still compact logs
 * and record progress. Writers cannot pass their preallocation, so the rule is enforced there.
 *
 * Thread: any, also with locks held, unless noted.
 */
#ifndef STORAGE_SEGMENT_SPACE_H
#define STORAGE_SEGMENT_SPACE_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

struct prealloc_request;

/**
 * What space is needed for, which determines how much of the reserve may be in use after it is
 * granted. Each use leaves some for the later ones.
 */
enum space_use {
    SPACE_RECORDS,            /* of producers: none */
    SPACE_JOBS,               /* the copies of due jobs: 4/16 */
    SPACE_TOMBSTONES,         /* of clients: 5/16 */
    SPACE_DERIVED,            /* busd's other batches, and what a leader has accepted: 7/16 */
    SPACE_REPLICA_TOMBSTONES, /* for a follower that other records have filled: 8/16 */
    SPACE_PROGRESS, /* the state log and the end of a transaction: also past data.max.bytes */
};

/** A reading of the space, in bytes. */
struct space_status {
    int64_t used;       /* by the data directory; what was freed since the last scan still counts */
    int64_t free;       /* in the file system */
    int64_t capacity;   /* includes the reserve */
    int64_t reserve;    /* half of it is for the output of the cleaner */
    int64_t available;  /* to producers; negative if the reserve is in use */
    int64_t overdraft;  /* the part of that deficit that is due to a fall of the capacity */
    int64_t unscanned;  /* the part of `used` that was preallocated since the last scan */
    int64_t full_in_ms; /* at the rate of the last one to two hours; -1 if never or unknown */
    bool is_limited;    /* the capacity is data.max.bytes */
};

struct space_sample {
    int64_t time_ms, available;
};

/** All members are private. */
struct space {
    const char *data_dir, *topics_dir; /* borrowed */
    dev_t device;
    pthread_mutex_t mutex;          /* guards the following members; innermost lock */
    int64_t max_bytes;              /* 0: no limit */
    int64_t scanned_bytes;          /* -1 before the first scan */
    int64_t unscanned_bytes;        /* preallocated since the last scan began */
    int64_t capacity;               /* at the last reading */
    int64_t baseline_bytes;         /* see update_overdraft(); -1 before the first scan */
    int64_t open_logs, stored_logs; /* the latter at the last scan */
    struct space_sample older, newer;
};

/** Initializes `space`. Both directories must exist. Returns 0 or SYSTEM. Blocks: to scan, if the
 * file system is nearly full. */
int space_init(struct space *space, const char *data_dir, const char *topics_dir);

/** Finalizes `space`, which may be zeroed. */
void space_fini(struct space *space);

/** Sets data.max.bytes; 0 means no limit. Blocks: to scan, if a limit precedes the first scan. */
void space_set_limit(struct space *space, int64_t max_bytes);

/**
 * Counts an open log in the directory `dir`. Returns false, and counts nothing, if that is on
 * another file system.
 */
bool space_add_log(struct space *space, const char *dir);

/** Reverts a successful space_add_log(). */
void space_remove_log(struct space *space);

/**
 * Measures the data directory. Calls `yield`, unless NULL, after each directory. Blocks: to stat()
 * every file, so the caller must hold no lock.
 */
void space_scan(struct space *space, void (*yield)(void *context), void *context);

/** Returns the current figures. Blocks: for statfs(). */
struct space_status space_read(struct space *space);

/**
 * Returns the figures for a log in `dir` that shares no `struct space` with others, as in memory.
 * Its capacity is the `used` bytes that it has, plus what is free. Blocks: for statfs().
 */
struct space_status space_read_alone(const char *dir, int64_t used);

/** Adds a sample for `full_in_ms`, taken at `now_ms` of the monotonic clock. */
void space_add_sample(struct space *space, const struct space_status *status, int64_t now_ms);

/** Returns true if so little is available that busd frees what it can. */
static inline bool
space_is_short(const struct space_status *status)
{
    return status->available < status->reserve;
}

/** Returns the capacity at the last reading, and sets *logs to the logs that share it, or to 1. */
int64_t space_capacity(struct space *space, int64_t *logs);

/**
 * Keeps a little space in <data>/reserve, or frees it if `is_needed` and the file system is full.
 * Call it while space is short: the logs then have no preallocation to give back if another program
 * takes the rest. A failure is ignored. Thread: one at a time. Blocks: on disk I/O.
 */
void space_update_reserve_file(struct space *space, bool is_needed);

/** Returns the size, from `current` to `target`, to which a file may grow. Pure. */
int64_t space_grant(
    const struct space_status *status, enum space_use use, const struct prealloc_request *request);

/** Counts `bytes` that were preallocated for `use`, until the next scan finds them. */
void space_add_use(struct space *space, enum space_use use, int64_t bytes);

#endif
