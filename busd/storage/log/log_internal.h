/* SPDX-License-Identifier: Apache-2.0
 * What the files of this folder share: the structs behind store.h and log.h.
 *
 * Locks, outer first: log->service, log->mutex, store->saving, store->mutex. `service` is held by
 * whoever changes files (keeper, eviction, deletion of records, close); `mutex` by everybody who
 * looks at the log, and never across a flush or a reservation, but for the repair of a damaged
 * partition. A segment leaves the table only under both locks.
 */
#ifndef STORAGE_LOG_LOG_INTERNAL_H
#define STORAGE_LOG_LOG_INTERNAL_H

#include "shm/flush.h"
#include "shm/partition.h"
#include "storage/cleaner/job.h"
#include "storage/log/data_dir.h"
#include "storage/log/log.h"
#include "storage/log/producer_scan.h"
#include "storage/segment/files.h"
#include "storage/segment/index.h"
#include "storage/segment/range_set.h"

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

struct log_manager {
    struct log_manager_options options;
    char *data_dir;           /* owned, as those below */
    char *topics_dir;         /* <data>/topics */
    char *stray_dir;          /* <data>/stray: partitions of topics that nobody knows */
    char *memory_dir;         /* where memory topics live, on a tmpfs */
    char *memory_deleted_dir; /* beside them */
    char *deleted_dir;        /* <data>/deleted: folders on their way out */
    char *trash_dir;          /* <data>/trash: segments on their way out */
    int lock_fd;              /* <data>/lock, locked */
    uint8_t instance[STORAGE_ID_BYTES];
    uint8_t boot_id[STORAGE_ID_BYTES];
    pthread_mutex_t checkpoint_lock;  /* `saved` of the logs, and the order of saves */
    pthread_mutex_t mutex;            /* the list, and `users` of its logs */
    pthread_cond_t log_unpinned;      /* a log lost its last user */
    struct log *logs;                 /* the first of the list */
    struct maintenance_config config; /* mutex */
    struct producer_state_ops producer_ops;
    pthread_mutex_t job_lock; /* `job`, and its log and state; inner to all the others */
    struct cleaner_job *job;  /* the compaction that is under way, or NULL */
    struct cleaner_signals cleaner_signals;
    struct throttler throttler;       /* of the cleaner */
    int64_t opened_ms;                /* monotonic */
    int64_t next_selection_ms;        /* when to look for another; of the keeper */
    _Atomic int64_t last_prealloc_ms; /* its last look at who is short of room */
    atomic_bool prealloc_urgent;      /* a writer asked for room since then */
    atomic_bool stopping;             /* cleaner and remover are to let go */
    atomic_bool compaction_requested; /* somebody wants a log compacted: look at once */
    bool logged_save_error;           /* told already */
};

/** Pages of one generation; shared by the log, a flush and watches. */
struct generation {
    _Atomic int references;
    uint32_t number;
    struct shm_partition view; /* for appends; guarded by log->mutex */
    struct shm_partition
        flush_view; /* the same pages, segments of its own: of who set `flushing` */
    pthread_mutex_t flush_mutex;
    pthread_cond_t flush_done;
    bool flushing; /* guarded by flush_mutex */
};

struct log_watch {
    struct generation *generation; /* a reference */
};

/** One segment file. */
struct segment {
    int64_t base_offset;        /* -1: the spare */
    int64_t seq;                /* in this generation, -1 older */
    int64_t spare_number;       /* n when its name is still spare-<n>.log, else -1 */
    int64_t end;                /* valid bytes once it is closed; -1 not known, or being written */
    int64_t next_offset;        /* once it is closed; -1 being written */
    int64_t allocated;          /* bytes with disk blocks, up to which writers may go */
    int64_t capacity;           /* bytes that clients map */
    bool preexisting;           /* it was closed before the log was opened */
    bool trimmed;               /* the surplus behind the end was given back */
    bool recently_used;         /* its file was used since the keeper's last look */
    int64_t retry_ns;           /* it could not be followed: not before this time again */
    bool has_gaps;              /* offsets may be missing between its batches */
    bool first_timestamp_known; /* first_timestamp was looked at */
    int64_t first_timestamp;    /* of its first batch, once it is closed; -1 none */
    int64_t closed_ms;         /* when the file of a closed one was written last; 0 not known yet */
    struct range_set verified; /* bytes whose CRCs were seen to be right */
    unsigned codecs;           /* bit 1 << enum codec for each that was seen among those */
    struct log_file *file;     /* a reference, or NULL */
    struct index index;
};

/** Start of a leader epoch. */
struct epoch_entry {
    int32_t epoch;
    int64_t start_offset;
};

/** Places that were found before: sequential readers come back to them. */
enum { POSITION_HINTS = 4 };
struct position_hint {
    int64_t base_offset; /* of the segment; -1: empty */
    int64_t offset;
    int64_t position;
};

struct log {
    struct log_manager *manager;
    struct log *next, *prev;    /* in the store's list; store->mutex */
    int pin_count;              /* passes and visits that hold it; store->mutex */
    struct log_options options; /* under `mutex`, but for what log_configure() leaves alone */
    bool in_memory;             /* storage.type=memory: never changes */
    char *topic;                /* owned, as the two below */
    char *dir;
    char *writers_lock_path; /* path of the file that writers lock */

    pthread_mutex_t maintenance_lock;
    pthread_mutex_t mutex;

    struct generation *generation; /* NULL: none could be started yet */
    uint32_t generation_number;    /* of the newest generation that was ever started */
    bool fencing;                  /* FENCED is what its state should be */
    bool deleted;                  /* log_delete() has begun: what is seen now is no damage */
    bool flush_failed;             /* the next generation starts OFFLINE */
    bool corrupt;                  /* its words made no sense: the keeper starts another */
    bool logged_offline;           /* OFFLINE was traced */
    bool logged_rebuild_error;     /* the failure to do so was traced */

    struct segment **segments; /* by rising base offset; the last one is being written */
    size_t count, capacity;
    struct segment *spare; /* ready in the slot behind the active one, or NULL */

    int64_t start_offset;
    int64_t high_watermark;
    int64_t end_offset;      /* as seen last; it never goes back */
    int64_t end_position;    /* in the active segment */
    int64_t idle_offset;     /* the end at the keeper's last look */
    int64_t active_since_ms; /* wall clock of the first append that was seen; -1 none */

    struct epoch_entry *epochs;
    size_t epoch_count, epoch_capacity;
    bool epochs_dirty;

    struct log_checkpoint checkpoint; /* in the table of checkpoints; store->saving */

    bool writers_seen;        /* somebody has written since it was opened: a spare is worth it */
    int64_t prealloc_step;    /* bytes to have ahead of the tail */
    int64_t prealloc_step_ns; /* since when */
    struct zero_fill_state {  /* fill.c: its last look */
        int64_t seq;
        int64_t position; /* of the tail */
        int64_t until;    /* zeros, or records, up to here */
        int64_t sampled_ns;
        int64_t backoff_until_ns; /* not before, for a log that is only fast */
        int64_t broker_bytes;     /* bytes that busd has appended since */
        uint32_t flush_seq;       /* of the last flush, when they were counted */
        int64_t flush_seq_ns;     /* then */
        int64_t appended_bytes;   /* bytes since then */
        bool frequent_flushes;    /* there were many, and small ones */
    } zero_fill;
    struct writeback_position { /* flush.c: so far the kernel was told to write */
        int64_t base_offset, position;
    } writeback;
    bool disk_full;                /* told already */
    bool logged_maintenance_error; /* told already */
    int64_t pruned_ms;             /* the last look at what was set aside, monotonic; 0 none yet */
    atomic_bool maintenance_contended; /* somebody found `service` taken and comes back: be quick */
    atomic_bool maintenance_pending;   /* the keeper's last pass left work */

    uint32_t stall_owner; /* sample of the append lock; 0 none */
    uint64_t stall_published;
    int64_t stall_seq;
    int64_t stall_since_ns;

    struct cleaner_state cleaner;
    struct producer_scan_state { /* producers.c */
        int64_t offset;          /* somebody knows who wrote what is below */
        int64_t failed_offset;   /* what lies here could not be read; it is tried once more, */
        int64_t retry_ns;        /* not before */
    } producer_scan;
    bool active_expired; /* retention wants what is in the active segment closed, to remove it */
    int64_t
        retention_checked_ms; /* the last look of retention, monotonic; -1 none since the opening */

    int64_t evictions, rebuilds;
    struct position_hint hints[POSITION_HINTS];
    unsigned next_hint;
};

/** Creates the folders of memory topics. 0, PERMISSION as below, or a failure. */
int log_manager_create_memory_dirs(const struct log_manager *manager);

/** 0, also when there are none, or PERMISSION: they are not ours, so nothing there is touched. */
int log_manager_check_memory_dirs(const struct log_manager *manager);

/* ---- generation.c --------------------------------------------------------------------------- */

/** Outcome of generation_open(). */
enum { GENERATION_NONE = 1 };

/** Opens the pages of generation `number`: 0, GENERATION_NONE, CORRUPT_MESSAGE, or a failure. */
int generation_open(struct log *log, uint32_t number, struct generation **generation);

/** What a new control page starts with; the segments are closed but the last. */
struct generation_options {
    uint32_t number;
    size_t first; /* index in log->segments of the segment with sequence number 0 */
    int64_t durable_offset;
};

/** Creates the pages with a slot for each segment from `first` on, which get their numbers. */
int generation_create(
    struct log *log, const struct generation_options *options, struct generation **generation);

/** Ends the generation `number` for those who map it, if it exists at all. */
void generation_fence(struct log *log, uint32_t number, enum shm_state state);

/**
 * Cuts off the control page of a generation that somebody scribbles on: a word that says FENCED can
 * be overwritten, a page that is gone cannot. Whoever touches it sees damage and attaches again.
 */
void generation_invalidate(struct log *log, uint32_t number);

/** Gives back what somebody has put behind the pages of this generation: every reader may write to
 * the bell, and so make it as large as /dev/shm is. Under log->service. */
void generation_trim(struct log *log);

/** Fences the present generation, and keeps in mind when a flush of its has failed. Under
 * log->mutex. */
void generation_fence_current(struct log *log);

/** Removes the names of a generation. */
int generation_unlink(struct log *log, uint32_t number);

enum { GENERATION_NAME_BYTES = 128 };

/** The name of an object, suffix "ctl" or "bell". */
void generation_name(
    const struct log *log, uint32_t number, const char *suffix, char name[GENERATION_NAME_BYTES]);

/** Another reference. */
struct generation *generation_ref(struct generation *generation);

/** Unmaps the segments that busd itself has mapped, unless a flush uses them. Under log->mutex. */
void generation_unmap_segments(struct generation *generation);

/** Drops a reference; nulls the pointer, which may be NULL before. */
void generation_unref(struct generation **generation);

/* ---- segments.c: the table; under log->mutex ------------------------------------------------ */

/** The segment being written; NULL without any. */
struct segment *segments_active(const struct log *log);

/** A fresh entry (not in the table): not written to, not numbered. NULL without memory. */
struct segment *segment_new(int64_t base_offset, int64_t spare);

/** Releases an entry; nulls the pointer. */
void segment_free(struct segment **segment);

/** Adds at the end; takes the entry. 0 or NO_MEMORY (then it is released). */
int segments_push(struct log *log, struct segment *segment);

/** Empties the table, spare included. */
void segments_clear(struct log *log);

/** Index of the segment that holds `offset`, which is not below the first base offset. */
size_t segments_find(const struct log *log, int64_t offset);

/** Its path now; owned by the caller, NULL without memory. */
char *segment_path(const struct log *log, const struct segment *segment);

/** Opens its file if it is not open. Borrowed. */
int segment_file(struct log *log, struct segment *segment, struct log_file **file);

/** Closes its file, unless it is being written: for those who visit every segment. */
void segment_close_file(const struct log *log, struct segment *segment);

/** What its indexes may hold. */
struct index_files segment_index_files(const struct log *log, const struct segment *segment);

/** Loads its index if it is not loaded. */
int segment_load_index(struct log *log, struct segment *segment);

/** The valid bytes of a segment: of a closed one, looked up if they are not known. */
int segment_end(struct log *log, struct segment *segment, int64_t *end);

/** The offset at the end of a segment. */
int64_t segment_end_offset(const struct log *log, const struct segment *segment);

/** Gives the blocks of [from, to), which nobody uses, back to the disk. The file of an old segment
 * stays as old as it is: retention may go by that. Under log->service. */
int segment_punch_hole(
    const struct log *log, const struct segment *segment, int64_t from, int64_t to);

struct segment_spec {
    int64_t base_offset;  /* -1: a spare */
    int64_t spare_number; /* its n, or -1 */
    int64_t bytes;        /* to reserve */
    int64_t capacity;
};

/**
 * Creates a segment file with space reserved, as far as the disk has it, and makes it durable.
 * 0 or a failure. Blocks for the disk, so but for a new generation it is not for under log->mutex.
 */
int segment_create(struct log *log, const struct segment_spec *spec, struct segment **segment);

/* ---- tail.c --------------------------------------------------------------------------------- */

/**
 * Reads the end of the log from the control page, checks it against what we know, and notes a roll.
 * 0 or PARTITION_OFFLINE: the page is damaged and will be replaced. Under log->mutex.
 */
int log_tail(struct log *log, struct shm_tail *tail);

/** Whether `rc` is a failure of upkeep. That the topic was deleted meanwhile is none. */
bool log_is_maintenance_error(int rc);

/** Marks the generation as damaged and calls the keeper. Returns the error for the caller. */
int log_mark_corrupt(struct log *log, const char *what);

/** Wakes the keeper. */
void log_wake_maintenance(struct log *log);

/** The offset that readers of an isolation stop at. Under log->mutex. */
int64_t log_read_limit(struct log *log, const struct shm_tail *tail, enum log_isolation isolation);

/** The source of the view for appends, used under log->mutex. */
struct shm_source log_source_locked(struct log *log);

/** The source of the view for flushes, which takes log->mutex itself. */
struct shm_source log_source_unlocked(struct log *log);

/* ---- recover.c, scan.c, renew.c: under both locks ------------------------------------------- */

/** Gives a spare file its final name, for good. Takes the base offset from the segment. */
int segment_rename(struct log *log, struct segment *segment);

/**
 * Starts a new generation behind log->end_offset. `reuse`: the last segment goes on; else it is
 * closed and a new one begins. Everything below `durable_offset` is on stable storage.
 */
int generation_roll(struct log *log, bool reuse, int64_t durable_offset);

/** Fences the generation and starts a new one at the published end, to get rid of who has it. */
int log_evict(struct log *log);

/** Removes the segments that lie wholly below the start. */
int log_delete_old_segments(struct log *log);

/** Whether offsets may be missing: it is compacted, or was. */
static inline bool
log_has_gaps(const struct log *log)
{
    return log->options.flags & SHM_FLAG_COMPACTED || log->cleaner.rewritten_offset > 0;
}

/** The flags of the control page. */
static inline uint32_t
log_flags(const struct log *log)
{
    return log->options.flags | (log_has_gaps(log) ? SHM_FLAG_OFFSET_GAPS : 0);
}

/** Removes spares that are not in use: all files named so but the one in log->spare. */
int log_delete_unused_spares(struct log *log);

/* ---- locate.c: under log->mutex ------------------------------------------------------------- */

struct batch_reader;

/**
 * Starts *walk (walk_fini() also on failure) in `segment` so that the batch given last is the one
 * that contains `offset`, or the next one if compaction removed it. Outcomes WALK_BATCH, WALK_END
 * (behind the end of this segment), or a failure: CORRUPT_MESSAGE names the damage.
 */
int log_locate(
    struct log *log, struct segment *segment, int64_t offset, struct batch_reader *reader);

/** Goes over damage, or over a batch whose CRC is wrong; see walk_skip(). */
int log_skip_corrupt(
    struct log *log, const struct segment *segment, struct batch_reader *reader, int64_t *from);

/**
 * Whether the CRC of the batch given last is right: 1, 0, or a failure to read it. Bytes that were
 * seen to be right are not read again: a batch never changes, and the disk is not checked twice in
 * the life of a busd.
 */
int log_verify_batch(struct segment *segment, struct batch_reader *reader);

/** Whether that batch was seen to be right before. */
bool log_batch_is_verified(const struct segment *segment, const struct batch_reader *reader);

/** As log_locate() in whichever segment has it; *segment unless WALK_END. */
int log_locate_any(
    struct log *log, int64_t offset, struct segment **segment, struct batch_reader *reader);

/** 0, or OFFSET_OUT_OF_RANGE when the log does not reach from the start to `offset`. */
int log_check_range(struct log *log, const struct shm_tail *tail, int64_t offset);

/** Remembers the place of a batch boundary. */
void log_add_hint(struct log *log, const struct segment *segment, int64_t offset, int64_t position);

/** Forgets all places, when segments go away. */
void log_hints_clear(struct log *log);

/* ---- follow.c, epochs.c --------------------------------------------------------------------- */

/** Reads the epochs of the log; from the segments when the file is missing or damaged. */
int epochs_load(struct log *log);

/** Writes them if they changed. Under log->service, not log->mutex. */
int epochs_save(struct log *log);

/** Notes that `epoch` is in use at `offset`, if it was ever given. Under log->mutex. */
int epochs_assign(struct log *log, int32_t epoch, int64_t offset);

/** Forgets what begins behind `end_offset`. */
void epochs_truncate(struct log *log, int64_t end_offset);

/* ---- producers.c: under log->service, not log->mutex ---------------------------------------- */

/** The way through a log, for those who are to know who wrote it. */
struct producer_scan {
    struct log *log;
    int64_t from; /* told up to here; -1: nobody is told */
};

/**
 * Begins at `offset` in a segment. What lies between it and what was told last is told first, a
 * bounded piece of it; when there is more, this time nothing else is.
 */
void producer_scan_begin(
    struct producer_scan *scan, struct log *log, const struct segment *segment, int64_t offset);

/** The next batch. */
void producer_scan_batch(struct producer_scan *scan, const struct batch_header *batch);

/** Up to here comes nothing else. */
void producer_scan_end(struct producer_scan *scan, int64_t next_offset);

/** Tells of a piece of what was not told yet, when there is nothing else to follow. Whether there
 * is more. */
bool producer_scan_catch_up(struct log *log);

/** All below `offset` is about to be removed, or rewritten. False: not yet, there was too much to
 * tell at once; call it again. */
bool producer_scan_before_delete(struct log *log, int64_t offset);

/* ---- service.c, room.c, flush.c ------------------------------------------------------------- */

/** The age at which the segment is closed: segment.ms less its share of segment.jitter.ms, which
 * follows from its name, so that nobody has to remember it. */
int64_t log_segment_ms(const struct log_options *options, int64_t base_offset);

/** Takes log->service if it is free. False: come back in LOG_RETRY_MS, its holder is told to hurry.
 * For the loop thread, which must not wait for the disk that the keeper waits for. */
bool log_maintenance_trylock(struct log *log);

/** Whether somebody was told so since log->service was taken, or waits for room in another log. */
static inline bool
log_maintenance_should_yield(struct log *log)
{
    /* Relaxed: see log_service_try() and store_hurry(). */
    return atomic_load_explicit(&log->maintenance_contended, memory_order_relaxed) ||
           atomic_load_explicit(&log->manager->prealloc_urgent, memory_order_relaxed);
}

/** Outcome of log_try_room(): the keeper is at work on the log; come back in LOG_RETRY_MS. */
enum { LOG_PREALLOC_BUSY = 1 };

/** log_make_room() for one who has to know when it is done, and needs so many bytes. */
int log_try_preallocate(struct log *log, int64_t bytes);

/** Half a step that lasts longer calls for a smaller one. */
enum { PREALLOC_IDLE_MS = 60000 };

/**
 * The bytes to have ahead of the tail, when half of `step` lasted for so long: as much as is
 * written in ten seconds, from `least` up to `usual` (segment.preallocate.bytes), and more for the
 * fastest.
 */
int64_t prealloc_next_step(int64_t step, int64_t lasted_ms, int64_t min, int64_t configured);

/** The least, for a log of which nothing is known, and so the size of a new segment. */
int64_t prealloc_min_step(const struct log_options *options);

/** Goes on with what a log has that was open already when busd started. */
void prealloc_resume(struct log *log);

/** Reserves space ahead of the tail. Under log->service. `least`: bytes needed at least. */
int prealloc_extend(struct log *log, int64_t min);

/** Takes the next step, now. Under log->mutex. */
void prealloc_adjust_step(struct log *log);

/** Tells writers how far they may go in a segment. Under log->mutex; to lower it, under the append
 * lock as well. */
void prealloc_set_limit(struct log *log, struct segment *segment, int64_t allocated);

/** Tells writers where to ask for more. Under log->mutex. */
void prealloc_publish_threshold(struct log *log);

/** Gives segments that were spares the names that belong to their base offsets, for good, and
 * brings the settings up to date. Under log->service. */
int prealloc_rename_spares(struct log *log);

/** Keeps a spare ready when the active segment is half full, or at once. Under log->service. */
int prealloc_ensure_spare(struct log *log, bool now);

/** Whether the next batch may have so many bytes. Under log->mutex. */
bool prealloc_fits(const struct log *log, const struct shm_tail *tail, int64_t bytes);

/** Whether room_reserve() or room_spare() would do something. Under log->mutex. */
bool prealloc_is_needed(struct log *log, const struct shm_tail *tail);

/** A flush has failed: no later one would prove anything, so the log takes no more. */
void log_set_offline(struct log *log);

/** Flushes what is dirty; *moved tells that *checkpoint is to be saved. */
int log_background_flush(struct log *log, struct log_checkpoint *checkpoint, bool *advanced);

/** Saves one checkpoint at once. Under log->service. */
int log_save_checkpoint(struct log *log, const struct log_checkpoint *checkpoint);

/** Writes the settings into the control page. Under log->mutex. */
void log_publish_settings(struct log *log);

/** The checkpoint in the table. Takes store->saving. */
struct log_checkpoint log_get_checkpoint(struct log *log);

/** Loads log->saved and what follows from it. */
int log_load_checkpoint(struct log *log);

/** Where the files of the partition are. Owned by the caller, NULL without memory. */
char *log_dir(const struct log_manager *manager, const struct log_options *options);

/* ---- clean_swap.c --------------------------------------------------------------------------- */

/** Reads what is remembered of compaction. 0 or a failure. Under both locks. */
int cleaner_state_load(struct log *log);

/** Finishes a swap that a crash interrupted, and removes what else it left. Under both locks. */
int segment_swap_recover(struct log *log);

/** Writes what is remembered. Under log->service. */
int cleaner_state_save(struct log *log);

/** Puts the group of a job in the place of its sources. Under log->service. */
int segment_swap_install(struct log *log, struct cleaner_job *job);

/** Removes a new segment that will not be installed. Under log->service. */
void segment_swap_discard(struct log *log);

/** Ends a swap whose new segment has its name: removes what it replaces. 0 also when none is under
 * way; after a failure the next call tries again. Under log->service. */
int segment_swap_finish(struct log *log);

#endif
