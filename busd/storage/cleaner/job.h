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
struct store;

enum {
    CLEAN_TEXT_BYTES = 256,
    CLEAN_NAME_BYTES = 280, /* of a partition: topic, '-', number */
};

/** Segments on their way out and the one in their place. */
struct clean_swap {
    int64_t base_offset; /* of the first, and of the new one; -1: none is under way */
    int64_t end_offset;  /* of the last */
    int64_t bytes;       /* of the new one */
};

/** What is remembered of compaction in each log; guarded by log->mutex. */
struct log_cleaning {
    int64_t clean_offset;     /* up to here it was compacted */
    int64_t rewritten_offset; /* segments below may have been rewritten: offsets may be missing */
    int64_t left_offset;      /* the oldest segment that the last run left alone; -1 none */
    struct clean_swap swap;   /* committed, not done with */
    bool asked;               /* somebody wants it now */
    int64_t asked_offset;     /* up to here; the active segment is closed for it */
    bool hurry;               /* the next flush was not asked for yet */
    bool again;               /* the last run could not take all keys at once */
    bool stuck;               /* a new segment did not get its name: the next opening sees to it */
    bool told;                /* a failure was traced */
    int64_t failed_ms;        /* the last run failed then, monotonic; 0: it did not */
    int64_t runs;             /* that came to their end */
    int64_t ended_ms;         /* the last one, wall clock */
    int64_t bytes_before, bytes_after, dropped; /* of the last one, and the passes before it */
    double dirty_ratio;                         /* at the last look */
    char failure[CLEAN_TEXT_BYTES];             /* of the last one, or what it left; "" none */
};

/** What the cleaner hears of the rest of the store. Relaxed, all of it: each stands for itself. */
struct clean_news {
    _Atomic int64_t appended_ms, compacted_bytes; /* struct clean_traffic, by the keeper */
    atomic_bool awaited; /* somebody has asked for a compaction, this one or one behind it */
};

/** Whose hands a job is in. */
enum clean_state {
    CLEAN_CHOSEN,    /* the keeper's: it may yet prefer another */
    CLEAN_READING,   /* the cleaner's: it fills the map */
    CLEAN_REWRITING, /* the cleaner's: it writes new segments */
    CLEAN_INSTALL,   /* the keeper's: a new segment is there */
    CLEAN_ENDED,     /* the keeper's: all is done, or has failed */
};

/** A segment to be compacted. */
struct clean_source {
    int64_t base_offset, next_offset;
    int64_t bytes;
    int64_t closed_ms; /* when its file was written last */
    bool left_alone;   /* damaged: it stays as it is */
};

/** New segment in the making, for the sources [first, end). */
struct clean_group {
    size_t first, end;
    int64_t position; /* bytes written */
    bool unreadable;  /* what failed was the source, not the writing */
    struct index index;
};

struct clean_job {
    struct log *log;               /* NULL: closed meanwhile; store->cleaning */
    enum clean_state state;        /* store->cleaning */
    _Atomic bool cancelled;        /* the log was closed, or is to be compacted no more */
    const atomic_bool *stop;       /* busd ends; borrowed */
    const struct clean_news *news; /* borrowed */
    struct clean_pace *pace;       /* borrowed */
    char name[CLEAN_NAME_BYTES];
    int folder;       /* of the partition; owned */
    char path[64];    /* the same folder, whatever its name is now */
    bool sync;        /* on a disk */
    int64_t interval; /* of the index, bytes */
    int64_t segment_bytes;
    int64_t reserve_bytes; /* disk space that is left to the producers */
    size_t map_bytes;
    int64_t rate, busy_rate;      /* bytes per second: at most, and beside a stream */
    struct clean_source *sources; /* owned */
    size_t source_count;
    bool asked;           /* somebody asked for it, */
    int64_t asked_offset; /* up to here */
    int64_t clean_offset; /* before this job */
    int64_t dirty_offset; /* its dirty part ends here */
    int64_t left_offset;  /* the run before left this segment alone; -1 none */
    struct store_dirt dirt;

    struct clean_map map;
    struct clean_filter filter;
    struct clean_group group;
    size_t at;     /* the next source */
    int64_t up_to; /* the map holds the keys below */
    bool map_full; /* there is more to do in another pass */
    int result;    /* 0, or the failure that ended it */
    char text[CLEAN_TEXT_BYTES];
    int64_t began_ns;
    int kept_steps; /* of cpu_step_aside() */
    int64_t bytes_before, bytes_after;
    _Atomic int64_t moved; /* bytes read and written, for the rate and for whoever looks */
    _Atomic int64_t bytes_total, bytes_done; /* to be read */
};

/** Releases a job; nulls the pointer, which may be NULL before. */
void clean_job_free(struct clean_job **job);

/** Runs a job until the keeper is needed; the new state. Thread: the cleaner. Blocks: disk. */
enum clean_state clean_run(struct clean_job *job);

#endif
