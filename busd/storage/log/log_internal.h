/* SPDX-License-Identifier: Apache-2.0
 * Internal structures and functions of the storage layer.
 *
 * Lock order, outermost first: log->maintenance_lock, log->mutex, manager->checkpoint_lock,
 * manager->mutex.
 *
 * log->maintenance_lock is held to change files (maintenance, eviction, DeleteRecords, close).
 * log->mutex is held to access the log's state; it is never held across a flush or a preallocation,
 * except to rebuild a corrupt partition. Removing a segment from the table requires both locks.
 */
#ifndef STORAGE_LOG_LOG_INTERNAL_H
#define STORAGE_LOG_LOG_INTERNAL_H

#include "shm/partition.h"
#include "storage/cleaner/state.h"
#include "storage/cleaner/throttler.h"
#include "storage/log/data_dir.h"
#include "storage/log/log.h"
#include "storage/log/producer_scan.h"
#include "storage/segment/file_pool.h"
#include "storage/segment/files.h"
#include "storage/segment/index.h"
#include "storage/segment/range_set.h"
#include "storage/shm/grants.h"

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

struct log_manager {
    struct log_manager_options options;
    char *data_dir;           /* owned, like the paths below */
    char *topics_dir;         /* <data>/topics */
    char *stray_dir;          /* <data>/stray: partitions of unknown topics */
    char *memory_deleted_dir; /* memory topics being deleted */
    char *deleted_dir;        /* <data>/deleted: partitions being deleted */
    char *trash_dir;          /* <data>/trash: segments being freed */
    int lock_fd;              /* holds the lock on <data>/lock */
    struct shm_dir shm;       /* holds the shared-memory objects and the memory topics */
    uint8_t instance[STORAGE_ID_BYTES];
    uint8_t boot_id[STORAGE_ID_BYTES];
    bool has_barrier;                 /* see bias_is_supported() */
    pthread_mutex_t checkpoint_lock;  /* guards log->checkpoint and orders the saves */
    pthread_mutex_t mutex;            /* guards `logs` and log->pin_count */
    pthread_cond_t log_unpinned;      /* signaled when a pin_count drops to 0 */
    struct log *logs;                 /* list of open logs */
    struct maintenance_config config; /* guarded by `mutex` */
    struct producer_state_ops producer_ops;
    pthread_mutex_t job_lock; /* guards `job`, job->log and job->phase; innermost lock */
    struct cleaner_job *job;  /* the current compaction, or NULL */
    struct cleaner_signals cleaner_signals;
    struct throttler throttler;       /* cleaner thread only */
    int64_t opened_ms;                /* monotonic */
    int64_t next_selection_ms;        /* when to select the next job; maintenance thread only */
    _Atomic int64_t last_prealloc_ms; /* last pass over logs that need space */
    atomic_bool prealloc_urgent;      /* a writer has requested space since then */
    atomic_bool stopping;             /* tells the cleaner and the deleter to stop */
    atomic_bool compaction_requested; /* select the next job without delay */
    _Atomic int64_t full_until_ms[2]; /* see log_space_is_short(); indexed by log->in_memory */
    atomic_bool save_failed;          /* the last save of checkpoints failed; logged */
};

/** The mapped pages of one shm generation, shared by the log, flushes and watches. */
struct generation {
    _Atomic int references;
    uint32_t number;
    struct shm_partition_fds memfds; /* owned; used while /dev/shm is full, otherwise -1 */
    struct shm_partition view;       /* for appends; guarded by log->mutex */
    struct shm_partition flush_view; /* same pages, separate segment mappings; see `flushing` */
    pthread_mutex_t flush_mutex;
    pthread_cond_t flush_done;
    bool flushing; /* a thread owns flush_view; guarded by flush_mutex */
};

struct log_watch {
    struct generation *generation; /* holds a reference */
};

/** A segment of a log. A spare is the preallocated segment that the next roll activates. */
struct segment {
    int64_t base_offset;        /* -1 for the spare */
    int64_t seq;                /* number in this shm generation; -1 if older */
    int64_t spare_number;       /* n while the file is named spare-<n>.log, else -1 */
    int64_t end;                /* valid bytes; -1 if active or not known yet */
    int64_t next_offset;        /* end offset; -1 if active */
    int64_t allocated;          /* preallocated bytes; the limit for writers */
    int64_t capacity;           /* bytes that clients map */
    int64_t recovered;          /* recovery has accepted the bytes before this position */
    int64_t file_id;            /* 1 + the first `seq` of a recyclable file; otherwise 0 */
    bool rolled_early;          /* busd has rolled it before it was full */
    bool preexisting;           /* already closed when the log was opened */
    bool trimmed;               /* the space after `end` has been deallocated */
    bool recently_used;         /* the file was used since the last maintenance pass */
    int64_t retry_ns;           /* indexing failed; do not retry before this time */
    bool has_gaps;              /* there may be offset gaps between batches */
    bool first_timestamp_known; /* first_timestamp is valid */
    int64_t first_timestamp;    /* of the first batch, once closed; -1 if none */
    int64_t closed_ms;          /* modification time, once closed; 0 if not known yet */
    uint64_t scrub_id;          /* see struct scrub_cursor; 0 until the first scrub */
    struct range_set verified;  /* byte ranges that passed their CRC check */
    unsigned codecs;            /* codecs seen in those ranges, as 1 << enum codec */
    struct log_file *file;      /* holds a reference, or NULL */
    struct index index;
};

/** The start offset of a leader epoch. */
struct epoch_entry {
    int32_t epoch;
    int64_t start_offset;
};

/** Size of the cache of recent read positions, which sequential readers resume from. */
enum { POSITION_HINTS = 4 };
struct position_hint {
    int64_t base_offset; /* of the segment; -1 if the hint is unused */
    int64_t offset;
    int64_t position;
};

struct log {
    struct log_manager *manager;
    struct log *next, *prev;    /* list of open logs; guarded by manager->mutex */
    int pin_count;              /* passes using the log; guarded by manager->mutex */
    struct log_options options; /* fields that log_configure() sets are guarded by `mutex` */
    bool in_memory;             /* storage.type=memory; immutable */
    char *topic;                /* owned, like the strings below */
    char *name;                 /* "<topic>-<partition>", for messages */
    char *dir;
    char *writers_lock_path; /* the file that writers flock() */

    pthread_mutex_t maintenance_lock;
    pthread_mutex_t mutex;

    struct generation *generation; /* NULL if none could be started yet */
    uint32_t generation_number;    /* the highest number ever used */
    bool fencing;                  /* the state FENCED is expected, not corruption */
    bool deleted;                  /* deletion has begun, so errors are not corruption */
    bool has_moved;                /* only this replica is deleted, and not the topic */
    bool flush_failed;             /* the next shm generation starts OFFLINE */
    bool corrupt;                  /* the control page is invalid; maintenance replaces it */
    bool has_grants;               /* a grant was added since they were last cleared */
    bool active_exposed;           /* a client without a grant may have the active segment open */
    bool has_direct_writer;        /* a client may have this shm generation mapped for writing */
    bool has_loss;                 /* see log_has_loss() */
    bool logged_offline;           /* the OFFLINE state has been logged */
    bool rebuild_failed;           /* logged; only the periodic maintenance pass tries again */
    int invalid_rebuilds;          /* consecutive rebuilds whose result log_tail() rejected */

    struct segment **segments; /* ordered by base offset; the last one is active */
    size_t count, capacity;
    struct segment *spare;       /* ready in the slot after the active segment, or NULL */
    struct file_pool retired;    /* guarded by maintenance_lock */
    int64_t rolled_ms;           /* when the last roll was seen, monotonic; 0 if never */
    bool has_idempotent_batches; /* busd has appended one since the log was opened */

    int64_t start_offset;
    int64_t high_watermark;
    int64_t replicated_offset;
    int64_t leader_start_offset; /* maintenance advances start_offset to it */
    int64_t replica_batch_bytes; /* of the batch that a follower is making space for, or 0 */
    int64_t end_offset;          /* last value read from the tail; only a cut lowers it */
    int64_t end_position;        /* in the active segment */
    int64_t lost_end_offset;     /* the end of a memory topic when its active segment was deleted */
    int64_t idle_offset;         /* end offset at the last maintenance pass */
    int64_t active_since_ms;     /* wall-clock time of the segment's first append; -1 if none */

    struct epoch_entry *epochs;
    size_t epoch_count, epoch_capacity;
    bool epochs_dirty;
    bool epochs_saving; /* epochs_save() is writing the file */

    struct log_checkpoint checkpoint; /* as last saved; guarded by manager->checkpoint_lock */

    int64_t file_system_bytes; /* size of the file system of `dir`; 0 if unknown */
    bool has_writer;           /* a client has attached for writing, or busd has appended */
    bool writers_seen;         /* written to since it was opened, so worth a spare */
    int64_t prealloc_step;     /* bytes to keep preallocated ahead of the tail */
    int64_t prealloc_step_ns;  /* when prealloc_step was last adjusted */
    struct zero_fill_state {   /* the last sample taken by zero_fill.c */
        int64_t seq;
        int64_t position; /* of the tail */
        int64_t until;    /* the file holds zeros or records up to here */
        int64_t sampled_ns;
        int64_t backoff_until_ns; /* do not fill for throughput before this time */
        int64_t broker_bytes;     /* appended by busd since the sample */
        uint32_t flush_seq;       /* flush sequence at the last count */
        int64_t flush_seq_ns;     /* time of the last count */
        int64_t appended_bytes;   /* appended since the last count */
        bool frequent_flushes;    /* the last count found many small flushes */
    } zero_fill;
    struct writeback_position { /* flush.c has started writeback up to here */
        int64_t base_offset, position;
    } writeback;
    bool disk_full;                    /* the last preallocation failed; has been logged */
    atomic_bool maintenance_failed;    /* the last pass failed; has been logged */
    int64_t pruned_ms;                 /* last quarantine pruning, monotonic; 0 if never */
    atomic_bool maintenance_contended; /* another thread failed to take maintenance_lock */
    atomic_bool maintenance_pending;   /* the last pass left work to do */

    uint32_t stall_owner; /* last sample of the append lock; 0 if none */
    uint64_t stall_published;
    int64_t stall_seq;
    int64_t stall_since_ns;

    struct cleaner_state cleaner;
    struct producer_scan_state { /* state of producer_scan.c */
        int64_t offset;          /* scanned up to this offset */
        int64_t failed_offset;   /* reading failed here; it is retried once */
        int64_t retry_ns;        /* earliest time of that retry */
    } producer_scan;
    bool active_index_failed;     /* the last attempt to index the active segment failed */
    bool size_check_due;          /* enforce retention.bytes before the log takes more space */
    int64_t size_checked_offset;  /* end_offset at the last such check */
    int64_t freeing_until_ms;     /* deleted segments may occupy the full disk until then */
    int64_t retention_checked_ms; /* last retention check, monotonic; -1 if one is due */

    uint64_t last_scrub_id;
    int64_t suspect_offset; /* see log_take_suspect_offset() */
    bool has_suspect;

    int64_t evictions, rebuilds;
    int64_t appended_records, appended_bytes; /* since the last log_take_stats() */
    struct position_hint hints[POSITION_HINTS];
    unsigned next_hint;
};

/** The bits of log->options.flags that depend on the role, not on the settings. */
enum { LOG_ROLE_FLAGS = SHM_FLAG_REPLICATED | SHM_FLAG_FOLLOWER | SHM_FLAG_BELOW_MIN_ISR };

/** Returns true if the log is a leader or a follower. Requires log->mutex. */
static inline bool
log_is_replicated(const struct log *log)
{
    return log->options.role != LOG_ROLE_UNREPLICATED;
}

/**
 * Returns true if recovery keeps producing a log that is invalid. It would do so again, so the
 * partition stays offline until the log is reopened. Requires log->mutex.
 */
static inline bool
log_is_unrecoverable(const struct log *log)
{
    enum { INVALID_REBUILDS_MAX = 3 };
    return log->invalid_rebuilds >= INVALID_REBUILDS_MAX;
}

/** Sets the role, its flags and the epoch in log->options. Requires log->mutex. */
void log_assign_role(struct log *log, enum log_role role, int32_t leader_epoch);

/** Returns the key of the log's grants. */
static inline struct grants_key
log_grants_key(const struct log *log)
{
    return (struct grants_key){log->options.topic_id, log->options.partition};
}

/** Returns where the log is stored, for messages. The path of a memory topic leads through /proc.
 */
static inline const char *
log_location(const struct log *log)
{
    return log->in_memory ? SHM_DIR_PARENT : log->dir;
}

/* ---- generation.c --------------------------------------------------------------------------- */

/** Result of generation_open(). */
enum { GENERATION_NONE = 1 };

/** Maps shm generation `number`. Returns 0, GENERATION_NONE, CORRUPT_MESSAGE or another error. */
int generation_open(struct log *log, uint32_t number, struct generation **generation);

/** The initial state of a new control page. All segments but the last are closed. */
struct generation_options {
    uint32_t number;
    size_t first; /* index in log->segments of sequence number 0 */
    int64_t durable_offset;
};

/**
 * Creates the pages of a new shm generation, and assigns a slot and a sequence number to each
 * segment from `first` on. Returns 0 or an error.
 */
int generation_create(
    struct log *log, const struct generation_options *options, struct generation **generation);

/** Fences shm generation `number` with `state`, if its control page exists. */
void generation_fence(struct log *log, uint32_t number, enum shm_state state);

/**
 * Truncates the control page of a shm generation that a client is overwriting. The client could
 * overwrite FENCED too, but cannot restore the page. Every access then faults, and the clients
 * reattach.
 */
void generation_invalidate(struct log *log, uint32_t number);

/**
 * Truncates the current control and doorbell objects to one page. Every reader has write access to
 * the doorbell and could enlarge it until /dev/shm is full. Requires log->maintenance_lock.
 */
void generation_trim(struct log *log);

/** Maps the current doorbell again if a client has truncated it. Requires log->mutex. */
void generation_restore_doorbell(struct log *log);

/**
 * Fences the current shm generation, and sets log->flush_failed if it was OFFLINE. Requires
 * log->mutex.
 */
void generation_fence_current(struct log *log);

/**
 * Returns true if an object of the current shm generation, the grants, or the active segment of a
 * memory topic has been deleted. Requires log->mutex.
 */
bool generation_is_lost(const struct log *log);

/** Unlinks the shared-memory objects of a generation. Returns 0 or an error. */
int generation_unlink(struct log *log, uint32_t number);

enum { GENERATION_NAME_BYTES = 128 };

/** Formats the path of a shared-memory object. `suffix` is "ctl" or "bell". Requires log->mutex or
 * log->maintenance_lock if the log is open. */
void generation_name(
    const struct log *log, uint32_t number, const char *suffix, char name[GENERATION_NAME_BYTES]);

/** Adds a reference and returns `generation`. */
struct generation *generation_ref(struct generation *generation);

/** Unmaps busd's own segment mappings, except those in use by a flush. Requires log->mutex. */
void generation_unmap_segments(struct generation *generation);

/** Drops a reference and sets *generation to NULL. *generation may already be NULL. */
void generation_unref(struct generation **generation);

/* ---- segments.c: the segment table; requires log->mutex -------------------------------------- */

/** Returns the active segment, or NULL if the table is empty. */
struct segment *segments_active(const struct log *log);

/**
 * Returns a new segment with no sequence number and no end, or NULL if out of memory. It is not
 * added to the table.
 */
struct segment *segment_new(int64_t base_offset, int64_t spare);

/** Frees a segment and sets *segment to NULL. */
void segment_free(struct segment **segment);

/**
 * Appends a segment to the table, which takes ownership. Returns 0, or frees the segment and
 * returns NO_MEMORY.
 */
int segments_push(struct log *log, struct segment *segment);

/** Frees all segments, including the spare. */
void segments_clear(struct log *log);

/**
 * Returns the index of the segment that contains `offset`, which must not precede the first one.
 */
size_t segments_find(const struct log *log, int64_t offset);

/** Returns the current path of a segment, which the caller frees, or NULL if out of memory. */
char *segment_path(const struct log *log, const struct segment *segment);

/** Sets *file to the segment's file (borrowed), opening it if needed. Returns 0 or an error. */
int segment_file(struct log *log, struct segment *segment, struct log_file **file);

/** Closes a segment's file unless it is active. Scans use this to limit open descriptors. */
void segment_close_file(const struct log *log, struct segment *segment);

/** Returns the location of a segment's index files. */
struct index_files segment_index_files(const struct log *log, const struct segment *segment);

/** Loads a segment's index unless it is already loaded. Returns 0 or an error. */
int segment_load_index(struct log *log, struct segment *segment);

/**
 * Sets *end to the number of valid bytes in a segment, scanning a closed one if that is not known
 * yet. Returns 0 or an error.
 */
int segment_end(struct log *log, struct segment *segment, int64_t *end);

/** Returns the end offset of a segment. */
int64_t segment_end_offset(const struct log *log, const struct segment *segment);

/**
 * Deallocates the unused range [from, to) of a segment. A preexisting segment keeps its
 * modification time, which retention may depend on. Requires log->maintenance_lock.
 */
int segment_punch_hole(
    const struct log *log, const struct segment *segment, int64_t from, int64_t to);

struct segment_spec {
    int64_t base_offset;  /* -1 for a spare */
    int64_t spare_number; /* -1 if not a spare */
    int64_t bytes;        /* bytes to preallocate */
    int64_t capacity;
};

/**
 * Durably creates a segment file and preallocates as much of spec->bytes as the disk allows.
 * Returns 0 or an error. Blocks: on disk I/O, so do not hold log->mutex, except to start a new shm
 * generation.
 */
int segment_create(struct log *log, const struct segment_spec *spec, struct segment **segment);

/**
 * Works like segment_create() for an empty active segment. Atomically replaces a file of that name.
 */
int segment_create_active(struct log *log, int64_t base_offset, struct segment **segment);

/* ---- recycling, in segments.c: requires log->mutex ------------------------------------------- */

/*
 * A file is recyclable if this busd has created it in the current shm generation, while the log was
 * recycling. Then every descriptor for reading it was pinned, no evicted writer has it mapped, and
 * every client that has it mapped may still read the log.
 */

/** Returns true if the log is a memory topic with a size limit, and is not compacted. */
static inline bool
log_is_recycling(const struct log *log)
{
    const struct cleanup_config *cleanup = &log->options.cleanup;
    return log->in_memory && cleanup->delete_enabled && cleanup->retention_bytes >= 0 &&
           !cleanup->compact;
}

/** Returns true if the segment keeps all its pages after it is closed, for the next use. */
static inline bool
segment_is_kept_whole(const struct segment *segment)
{
    return segment->file_id > 0 && !segment->rolled_early;
}

/** Makes a new, unopened segment recyclable if the log is recycling. It must have its `seq`. */
void segment_assign_file_id(const struct log *log, struct segment *segment);

/** Pins a new descriptor of a recyclable segment. If that fails, the file is never recycled. */
void segment_pin(struct segment *segment, int fd);

/** Excludes all segments of the log, and the spare, from recycling. */
void segments_forget_file_ids(struct log *log);

/** Returns the most memory that one segment of a recycling log takes. */
int64_t segment_memory_max(const struct log *log);

/**
 * Returns how many of the oldest segments a recycling log must delete before it may have a spare.
 * The closed segments may take retention.bytes, rounded up to whole segments. Returns 0 for other
 * logs.
 */
size_t segments_over_bound(const struct log *log);

/* ---- tail.c --------------------------------------------------------------------------------- */

/**
 * Reads the tail from the control page, validates it against the log's state, and applies a roll if
 * one happened. Returns 0, or PARTITION_OFFLINE if the page is corrupt and will be replaced.
 * Requires log->mutex.
 */
int log_tail(struct log *log, struct shm_tail *tail);

/** Returns true if `rc` is an error other than a concurrent deletion of the topic. */
bool log_is_maintenance_error(int rc);

/** Marks the shm generation as corrupt and wakes maintenance. Returns PARTITION_OFFLINE. */
int log_mark_corrupt(struct log *log, const char *what);

/** Wakes the maintenance thread. */
void log_wake_maintenance(struct log *log);

/** Returns the offset at which reads with `isolation` must stop. Requires log->mutex. */
int64_t log_read_limit(struct log *log, const struct shm_tail *tail, enum log_isolation isolation);

/** Returns the segment source of the append view. Its callbacks require log->mutex. */
struct shm_source log_source_locked(struct log *log);

/** Returns the segment source of the flush view. Its callbacks take log->mutex themselves. */
struct shm_source log_source_unlocked(struct log *log);

/* ---- recovery and generation_roll.c: require both locks -------------------------------------- */

/** Renames an activated spare after segment->base_offset. Returns 0 or an error. */
int segment_rename(struct log *log, struct segment *segment);

/**
 * Starts a new shm generation at log->end_offset. With `reuse` the last segment stays active,
 * unless log->active_exposed is set or it has too many offsets; otherwise it is closed and a new
 * one is created. All records below `durable_offset` must be on stable storage. Returns 0 or an
 * error.
 */
int generation_roll(struct log *log, bool reuse, int64_t durable_offset);

/**
 * Fences the shm generation and reads its final tail and durable offset. Returns 0, after which the
 * caller must call generation_roll() or set log->corrupt, or an error.
 */
int log_end_generation(struct log *log, int64_t *durable_offset);

/**
 * Changes the files for the truncation that the checkpoint names. Sets *active to the new active
 * segment, which the caller owns, or to NULL if the records before it are missing. Does not use the
 * segment table. Returns 0 or an error, and may be repeated.
 */
int log_truncate_files(struct log *log, struct segment **active);

/**
 * Evicts all direct clients: fences the shm generation and starts a new one at the published end.
 * Returns 0 or an error.
 */
int log_evict(struct log *log);

/** Works like log_check_stall() on the current shm generation, for a caller that holds both locks.
 */
int log_evict_if_stalled(struct log *log);

/** Returns 0 if producers may append, or NOT_LEADER_OR_FOLLOWER. Requires log->mutex. */
int log_check_writable(const struct log *log);

/** Deletes the segments that lie entirely below the log start offset. Returns 0 or an error. */
int log_delete_old_segments(struct log *log);

/** Returns true if the log may have offset gaps, because it is or once was compacted. */
static inline bool
log_has_gaps(const struct log *log)
{
    return log->options.flags & SHM_FLAG_COMPACTED || log->cleaner.rewritten_offset > 0;
}

/** Returns the flags to publish in the control page. */
static inline uint32_t
log_flags(const struct log *log)
{
    /* With replication, busd would need a barrier each time that it waits for the next batch. */
    bool allows_bias = log->manager->has_barrier && !(log->options.flags & SHM_FLAG_REPLICATED);
    return log->options.flags | (log_has_gaps(log) ? SHM_FLAG_OFFSET_GAPS : 0) |
           (allows_bias ? SHM_FLAG_BIAS : 0);
}

/** Deletes all spare files except log->spare and activated spares. Returns 0 or an error. */
int log_delete_unused_spares(struct log *log);

/* ---- offset_lookup.c: requires log->mutex ---------------------------------------------------- */

struct batch_reader;

/**
 * Initializes *reader on the batch of `segment` that contains `offset`, or on the next batch if
 * compaction removed it. Returns READER_BATCH, READER_END if `offset` is past the segment, or an
 * error; CORRUPT_MESSAGE names the corrupt offsets. Call batch_reader_fini() even after an error.
 */
int log_locate(
    struct log *log, struct segment *segment, int64_t offset, struct batch_reader *reader);

/** Skips corrupt data or a batch that failed its CRC; see batch_reader_resync(). */
int log_skip_corrupt(
    struct log *log, const struct segment *segment, struct batch_reader *reader, int64_t *from);

/**
 * Verifies the CRC of the current batch. Returns 1 if it matches, 0 if not, or a read error.
 * Batches are immutable, so verified ranges are remembered and not read again: while busd runs or,
 * in a replica, until the next maintenance pass.
 */
int log_verify_batch(struct segment *segment, struct batch_reader *reader);

/** Returns true if the current batch has already passed its CRC check. */
bool log_batch_is_verified(const struct segment *segment, const struct batch_reader *reader);

/**
 * Works like log_locate(), but searches all segments. Sets *segment unless it returns READER_END.
 */
int log_locate_any(
    struct log *log, int64_t offset, struct segment **segment, struct batch_reader *reader);

/** Returns 0 if `offset` lies between the log start and end offsets, else OFFSET_OUT_OF_RANGE. */
int log_check_range(struct log *log, const struct shm_tail *tail, int64_t offset);

/** Caches the file position of the batch that starts at `offset`. */
void log_add_hint(struct log *log, const struct segment *segment, int64_t offset, int64_t position);

/** Clears the cached positions. Call it whenever segments are removed. */
void log_hints_clear(struct log *log);

/* ---- indexer.c, leader_epochs.c -------------------------------------------------------------- */

/**
 * Loads the leader epochs, rebuilding them from the segments if the file is missing or corrupt, and
 * calls epochs_note_role(). Returns 0 or an error. Requires both locks.
 */
int epochs_load(struct log *log);

/**
 * Notes a leader's epoch at the end of the log. On a follower, removes an epoch that has no
 * records. Returns 0 or NO_MEMORY. Requires log->mutex.
 */
int epochs_note_role(struct log *log);

/** Forgets all epochs and durably deletes their file. Returns 0 or an error. Requires both locks.
 */
int epochs_discard(struct log *log);

/**
 * Returns false if the checkpoint must not advance: a replica finds the epochs that its file lacks
 * by reading the batches after the checkpoint. Requires log->mutex.
 */
static inline bool
epochs_allow_checkpoint(const struct log *log)
{
    return !log_is_replicated(log) || !(log->epochs_dirty || log->epochs_saving);
}

/** Saves the leader epochs if they changed. Requires log->maintenance_lock, but not log->mutex. */
int epochs_save(struct log *log);

/**
 * Records that `epoch` is in use at `offset`. An unreplicated log ignores an epoch above its own.
 * Requires log->mutex.
 */
int epochs_assign(struct log *log, int32_t epoch, int64_t offset);

/** Removes the epochs that start after `end_offset`. */
void epochs_truncate(struct log *log, int64_t end_offset);

/* ---- producer_scan.c: requires log->maintenance_lock, but not log->mutex --------------------- */

/** A scan that replays batch headers into the producer state. */
struct producer_scan {
    struct log *log;
    int64_t from; /* replayed up to this offset; -1 if the scan is disabled */
};

/**
 * Starts a scan at `offset` in `segment`. First replays a bounded chunk of any gap between the
 * producer state and `offset`. If a gap remains, this scan is disabled.
 */
void producer_scan_begin(
    struct producer_scan *scan, struct log *log, const struct segment *segment, int64_t offset);

/** Replays the next batch. */
void producer_scan_batch(struct producer_scan *scan, const struct batch_header *batch);

/** Reports that there are no more batches below `next_offset`. */
void producer_scan_end(struct producer_scan *scan, int64_t next_offset);

/**
 * Replays a chunk of the batches that the producer state is missing, when there is nothing left to
 * index. Returns true if more remain.
 */
bool producer_scan_catch_up(struct log *log);

/**
 * Brings the producer state up to `offset` and persists it, before the records below are deleted or
 * rewritten. Returns false if there was too much to replay at once; call it again.
 */
bool producer_scan_before_delete(struct log *log, int64_t offset);

/**
 * Works like producer_scan_before_delete(), for each roll of an unreplicated log that is recycling.
 * It saves nothing, and reads nothing unless busd has appended for an idempotent producer.
 */
bool producer_scan_before_recycle(struct log *log, int64_t offset);

/** Removes the batches from `offset` on from the producer state. Returns 0 or an error. */
int producer_scan_truncate(struct log *log, int64_t offset);

/* ---- maintenance, preallocation, flushing ---------------------------------------------------- */

/**
 * Returns the age at which a segment is rolled: segment.ms minus a part of segment.jitter.ms. The
 * jitter is derived from the segment's identity, so it need not be stored.
 */
int64_t log_segment_ms(const struct log_options *options, int64_t base_offset);

/**
 * Returns the size at which a segment is rolled. Space is freed in whole segments, so this is less
 * than segment.bytes if retention.bytes or the file system is small. Requires log->mutex.
 */
int64_t log_roll_bytes(const struct log *log);

/** Schedules a check of retention.bytes, if the log has that limit. Requires log->mutex. */
void log_request_size_check(struct log *log);

/**
 * Returns true if a preallocation of any log has just failed for lack of space where this log is
 * stored: on disk or in memory. Needs no lock.
 */
bool log_space_is_short(const struct log *log);

/**
 * Tries to take log->maintenance_lock. On failure, asks the holder to yield and returns false;
 * retry after LOG_RETRY_MS. This is for the event loop, which must not wait for maintenance I/O.
 */
bool log_maintenance_trylock(struct log *log);

/**
 * Returns true if maintenance should yield: another thread failed to take log->maintenance_lock, or
 * a writer of any log is waiting for preallocation.
 */
static inline bool
log_maintenance_should_yield(struct log *log)
{
    /* Relaxed: see log_maintenance_trylock() and log_manager_request_prealloc(). */
    return atomic_load_explicit(&log->maintenance_contended, memory_order_relaxed) ||
           atomic_load_explicit(&log->manager->prealloc_urgent, memory_order_relaxed);
}

/**
 * Result of log_try_preallocate(): maintenance is busy with the log, or must free space first;
 * retry after LOG_RETRY_MS.
 */
enum { LOG_PREALLOC_BUSY = 1 };

/**
 * Preallocates space for a batch of `bytes`. Works like log_preallocate(), but returns
 * LOG_PREALLOC_BUSY if it could not run.
 */
int log_try_preallocate(struct log *log, int64_t bytes);

/** The preallocation step shrinks if half of it lasts longer than this. */
enum { PREALLOC_IDLE_MS = 60000 };

/**
 * Returns the next preallocation step, given that half of `step` lasted `lasted_ms`. It aims at ten
 * seconds of writes, between `min` and `configured` (segment.preallocate.bytes). Only the fastest
 * logs get more.
 */
int64_t prealloc_next_step(int64_t step, int64_t lasted_ms, int64_t min, int64_t configured);

/** Returns the minimum preallocation step. */
int64_t prealloc_min_step(const struct log_options *options);

/** Returns the initial size of an active segment: 0 until the log has a writer. */
int64_t prealloc_initial_bytes(const struct log *log);

/**
 * Records that the log has a writer and, for the first one, preallocates the active segment if it
 * has no space at all. A failure is left for the append to report. Requires log->mutex, and a
 * successful log_tail(). Blocks: on disk I/O, the first time.
 */
void prealloc_add_writer(struct log *log);

/** Derives the preallocation step from the space that an adopted log already has. */
void prealloc_resume(struct log *log);

/** Preallocates at least `min` bytes ahead of the tail. Requires log->maintenance_lock. */
int prealloc_extend(struct log *log, int64_t min);

/** Adapts the preallocation step to the recent write rate. Requires log->mutex. */
void prealloc_adjust_step(struct log *log);

/**
 * Sets and publishes the write limit of a segment. Requires log->mutex; lowering the limit also
 * requires the append lock.
 */
void prealloc_set_limit(struct log *log, struct segment *segment, int64_t allocated);

/** Publishes the position at which writers request more space. Requires log->mutex. */
void prealloc_publish_threshold(struct log *log);

/**
 * Durably renames activated spares after their base offsets, and republishes the settings. Requires
 * log->maintenance_lock.
 */
int prealloc_rename_spares(struct log *log);

/** When prealloc_ensure_spare() creates a spare. */
enum spare_urgency {
    SPARE_IF_NEEDED, /* once the active segment is half full */
    SPARE_NOW,       /* unless the disk is full */
    SPARE_TO_DELETE, /* even without any space, because the roll will free some */
};

/**
 * Returns true if the log gets no spare until retention has deleted a segment. Requires log->mutex.
 */
bool prealloc_awaits_retention(const struct log *log);

/**
 * Creates a spare segment, or recycles a retired file as one. Returns 0, also on a full disk or if
 * prealloc_awaits_retention(). Requires log->maintenance_lock.
 */
int prealloc_ensure_spare(struct log *log, enum spare_urgency urgency);

/** Returns the size at which the active segment is rolled. Requires log->mutex. */
int64_t prealloc_roll_position(const struct log *log);

/** Returns true if a batch of `bytes` fits in the preallocated space. Requires log->mutex. */
bool prealloc_fits(const struct log *log, const struct shm_tail *tail, int64_t bytes);

/** Returns true if prealloc_extend() or prealloc_ensure_spare() has work. Requires log->mutex. */
bool prealloc_is_needed(struct log *log, const struct shm_tail *tail);

/** Stops all appends after a failed flush, because no later flush could prove durability. */
void log_set_offline(struct log *log);

/** Flushes the log, and sets *advanced if *checkpoint needs to be saved. Returns 0 or an error. */
int log_background_flush(struct log *log, struct log_checkpoint *checkpoint, bool *advanced);

/** Sets the high watermark, the boot id and their flags in a checkpoint. Requires log->mutex. */
void log_stamp_checkpoint(const struct log *log, struct log_checkpoint *checkpoint);

/**
 * Records that the log may have lost records, before recovery removes the evidence. Returns 0 or an
 * error from saving the checkpoint. Requires log->mutex.
 */
int log_note_loss(struct log *log);

/** Stamps and saves one checkpoint immediately. Returns 0 or an error. Requires log->mutex. */
int log_save_checkpoint(struct log *log, const struct log_checkpoint *checkpoint);

/** Moves the watermarks into the range of the log, after it was cut. Requires log->mutex. */
void log_clamp_watermarks(struct log *log);

/** Writes the settings to the control page. Requires log->mutex. */
void log_publish_settings(struct log *log);

/** Returns the last saved checkpoint. Takes manager->checkpoint_lock. */
struct log_checkpoint log_get_checkpoint(struct log *log);

/** Loads log->checkpoint and initializes the fields derived from it. Returns 0 or an error. */
int log_load_checkpoint(struct log *log);

/**
 * Returns the path of the partition directory, which the caller frees, or NULL if out of memory.
 */
char *log_dir(const struct log_manager *manager, const struct log_options *options);

/* ---- log/segment_swap.c ---------------------------------------------------------------------- */

/** Loads the cleaner-checkpoint file. Returns 0 or an error. Requires both locks. */
int cleaner_state_load(struct log *log);

/**
 * Completes a swap that a crash interrupted and deletes temporary files. Returns 0 or an error.
 * Requires both locks.
 */
int segment_swap_recover(struct log *log);

/** Saves the cleaner-checkpoint file. Returns 0 or an error. Requires log->maintenance_lock. */
int cleaner_state_save(struct log *log);

/**
 * Replaces the sources of the job's current group with the new segment. Returns 0 or an error.
 * Requires log->maintenance_lock.
 */
int segment_swap_install(struct log *log, struct cleaner_job *job);

/** Cancels a log's job and detaches it from the log, before a close or a cut. Thread: any. */
void compaction_detach(struct log *log);

/** Deletes a new segment that will not be installed. Requires log->maintenance_lock. */
void segment_swap_discard(struct log *log);

/**
 * Finishes a swap whose new segment is in place by deleting the segments that it replaces. Returns
 * 0, also if no swap is pending, or an error; the next call then retries. Requires
 * log->maintenance_lock.
 */
int segment_swap_finish(struct log *log);

#endif
