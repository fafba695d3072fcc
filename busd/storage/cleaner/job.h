/* SPDX-License-Identifier: Apache-2.0
 * A compaction job. It alternates between two threads, so that neither blocks the other:
 *
 * 1. The maintenance thread selects a partition and creates the job (manager/compaction.c).
 * 2. The cleaner thread reads the segments and writes new ones under temporary names (compact.c).
 *    It holds no lock and never touches struct log, so it can run at low priority.
 * 3. The maintenance thread swaps each new segment in (log/segment_swap.c).
 *
 * The phase of a job determines which thread owns it.
 */
#ifndef STORAGE_CLEANER_JOB_H
#define STORAGE_CLEANER_JOB_H

#include "storage/cleaner/filter.h"
#include "storage/cleaner/offset_map.h"
#include "storage/cleaner/policy.h"
#include "storage/cleaner/state.h"
#include "storage/segment/index.h"

#include <bus/reqrep.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct log;
struct log_manager;

/**
 * A segment above this size is large. It is worth a roll in order to compact it, but it is not
 * rewritten merely to merge it with others.
 */
enum { CLEANER_LARGE_SEGMENT_BYTES = 1024 * 1024 };

/** The phase of a job, with the thread that owns the job during it. */
enum cleaner_phase {
    CLEANER_SELECTED,   /* maintenance: may still be replaced by a better candidate */
    CLEANER_READING,    /* cleaner: building the offset map */
    CLEANER_REWRITING,  /* cleaner: writing a new segment */
    CLEANER_INSTALLING, /* maintenance: a new segment is ready to swap in */
    CLEANER_FINISHED,   /* maintenance: the job has completed or failed */
};

/** A segment to be compacted. */
struct cleaner_source {
    int64_t base_offset, next_offset;
    int64_t bytes;
    bool skipped; /* corrupt, unreadable or missing, so kept as it is */
    bool is_loss; /* a loss segment, which must remain a file of its own */
};

/** The new segment that is being written from sources [first, end). */
struct cleaner_group {
    size_t first, end;
    int64_t position;       /* bytes written */
    int64_t free_bytes;     /* on the disk when the group began */
    bool read_failed;       /* the error came from a source, not from writing */
    struct open_txns start; /* owned; the mark of the txn_filter before the first source */
    struct index index;
};

struct cleaner_job {
    struct log *log;          /* NULL if the log was closed; guarded by manager->job_lock */
    enum cleaner_phase phase; /* guarded by manager->job_lock */
    _Atomic bool cancelled;   /* the log was closed or is no longer compacted */
    const atomic_bool *stop;  /* set on shutdown; borrowed */
    const struct cleaner_signals *signals; /* borrowed */
    struct throttler *throttler;           /* borrowed */
    char name[CLEANER_NAME_BYTES];
    char caller[BUS_USER_BYTES]; /* of the solo segments, or ""; see log/solo_caller.h */

    int dir_fd;    /* the partition directory; owned */
    char path[64]; /* /proc path of dir_fd, which survives a rename */
    bool sync;     /* false for memory topics */
    int64_t index_interval_bytes;
    int64_t segment_bytes;
    size_t map_bytes;
    int64_t max_rate, busy_rate;    /* bytes per second: always, and while producers are active */
    struct cleaner_source *sources; /* owned */
    size_t source_count;
    bool requested;           /* a client requested this job */
    int64_t requested_offset; /* the end offset of that request */
    int64_t clean_offset;     /* at the start of the job */
    int64_t dirty_offset;     /* end of the dirty range */
    int64_t skipped_offset;   /* segment that the previous run skipped; -1 if none */

    struct offset_map map;
    struct cleaner_filter filter;
    struct cleaner_group group;
    size_t next_source;     /* index into `sources` */
    int64_t map_end_offset; /* the map covers the keys below this offset */
    bool map_full;          /* another pass is needed */
    int result;             /* 0, or the error that ended the job */
    char error_text[CLEANER_TEXT_BYTES];
    int64_t start_ns;
    int64_t bytes_before, bytes_after;
    _Atomic int64_t io_bytes;                /* read and written so far, for rate limiting */
    _Atomic int64_t bytes_total, bytes_done; /* progress, in bytes to read */
};

/** Frees a job and sets *job to NULL. *job may already be NULL. */
void cleaner_job_free(struct cleaner_job **job);

/**
 * Runs a job until it needs the maintenance thread, and returns its next phase. Thread: cleaner.
 * Blocks: on disk I/O.
 */
enum cleaner_phase cleaner_job_run(struct cleaner_job *job);

#endif
