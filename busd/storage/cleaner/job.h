/* SPDX-License-Identifier: Apache-2.0
 * Compaction on its way. Three hands, so that none blocks another:
 *
 *   the keeper  chooses a partition and writes down a job: which segments, how far (clean_plan.c);
 *   the cleaner reads, and writes new segments under other names; it holds no lock and touches no
 *               struct of the log, so it may run at a low priority (clean_run.c);
 *   the keeper  puts the new segments in the place of the old ones (clean_swap.c).
 *
 * A job belongs to the hand that its state names.
 */
#ifndef STORAGE_CLEANER_JOB_H
#define STORAGE_CLEANER_JOB_H

#include "storage/cleaner/filter.h"
#include "storage/cleaner/offset_map.h"
#include "storage/cleaner/policy.h"
#include "storage/cleaner/throttler.h"
#include "storage/segment/index.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct log;
struct log_manager;

enum {
    CLEANER_TEXT_BYTES = 256,
    CLEANER_NAME_BYTES = 280, /* of a partition: topic, '-', number */
};

/** Segments on their way out and the one in their place. */
struct segment_swap {
    int64_t base_offset; /* of the first, and of the new one; -1: none is under way */
    int64_t end_offset;  /* of the last */
    int64_t bytes;       /* of the new one */
};

/** What is remembered of compaction in each log; guarded by log->mutex. */
struct cleaner_state {
    int64_t clean_offset;     /* up to here it was compacted */
    int64_t rewritten_offset; /* segments below may have been rewritten: offsets may be missing */
    int64_t skipped_offset;   /* the oldest segment that the last run left alone; -1 none */
    struct segment_swap swap; /* committed, not done with */
    bool requested;           /* somebody wants it now */
    int64_t requested_offset; /* up to here; the active segment is closed for it */
    bool needs_flush;         /* the next flush was not asked for yet */
    bool needs_another_pass;  /* the last run could not take all keys at once */
    bool swap_failed;         /* a new segment did not get its name: the next opening sees to it */
    bool logged_error;        /* a failure was traced */
    int64_t failed_ms;        /* the last run failed then, monotonic; 0: it did not */
    int64_t runs;             /* that came to their end */
    int64_t ended_ms;         /* the last one, wall clock */
    int64_t bytes_before, bytes_after, dropped; /* of the last one, and the passes before it */
    double dirty_ratio;                         /* at the last look */
    char failure[CLEANER_TEXT_BYTES];           /* of the last one, or what it left; "" none */
};

/** What the cleaner hears of the rest of the store. Relaxed, all of it: each stands for itself. */
struct cleaner_signals {
    _Atomic int64_t appended_ms, compacted_bytes; /* struct clean_traffic, by the keeper */
    atomic_bool urgent; /* somebody has asked for a compaction, this one or one behind it */
};

/** Whose hands a job is in. */
enum cleaner_phase {
    CLEANER_SELECTED,   /* the keeper's: it may yet prefer another */
    CLEANER_READING,    /* the cleaner's: it fills the map */
    CLEANER_REWRITING,  /* the cleaner's: it writes new segments */
    CLEANER_INSTALLING, /* the keeper's: a new segment is there */
    CLEANER_FINISHED,   /* the keeper's: all is done, or has failed */
};

/** A segment to be compacted. */
struct cleaner_source {
    int64_t base_offset, next_offset;
    int64_t bytes;
    int64_t closed_ms; /* when its file was written last */
    bool skipped;      /* damaged: it stays as it is */
};

/** New segment in the making, for the sources [first, end). */
struct cleaner_group {
    size_t first, end;
    int64_t position; /* bytes written */
    bool read_failed; /* what failed was the source, not the writing */
    struct index index;
};

struct cleaner_job {
    struct log *log;                       /* NULL: closed meanwhile; store->cleaning */
    enum cleaner_phase phase;              /* store->cleaning */
    _Atomic bool cancelled;                /* the log was closed, or is to be compacted no more */
    const atomic_bool *stop;               /* busd ends; borrowed */
    const struct cleaner_signals *signals; /* borrowed */
    struct throttler *throttler;           /* borrowed */
    char name[CLEANER_NAME_BYTES];
    int dir_fd;                   /* of the partition; owned */
    char path[64];                /* the same folder, whatever its name is now */
    bool sync;                    /* on a disk */
    int64_t index_interval_bytes; /* of the index, bytes */
    int64_t segment_bytes;
    int64_t reserve_bytes; /* disk space that is left to the producers */
    size_t map_bytes;
    int64_t max_rate, busy_rate;    /* bytes per second: at most, and beside a stream */
    struct cleaner_source *sources; /* owned */
    size_t source_count;
    bool requested;           /* somebody asked for it, */
    int64_t requested_offset; /* up to here */
    int64_t clean_offset;     /* before this job */
    int64_t dirty_offset;     /* its dirty part ends here */
    int64_t skipped_offset;   /* the run before left this segment alone; -1 none */
    struct cleanable_range cleanable;

    struct offset_map map;
    struct cleaner_filter filter;
    struct cleaner_group group;
    size_t next_source;     /* the next source */
    int64_t map_end_offset; /* the map holds the keys below */
    bool map_full;          /* there is more to do in another pass */
    int result;             /* 0, or the failure that ended it */
    char error_text[CLEANER_TEXT_BYTES];
    int64_t start_ns;
    int yield_state; /* of cpu_step_aside() */
    int64_t bytes_before, bytes_after;
    _Atomic int64_t io_bytes; /* bytes read and written, for the rate and for whoever looks */
    _Atomic int64_t bytes_total, bytes_done; /* to be read */
};

/** Releases a job; nulls the pointer, which may be NULL before. */
void cleaner_job_free(struct cleaner_job **job);

/** Runs a job until the keeper is needed; the new state. Thread: the cleaner. Blocks: disk. */
enum cleaner_phase cleaner_job_run(struct cleaner_job *job);

#endif
