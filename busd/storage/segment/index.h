/* SPDX-License-Identifier: Apache-2.0
 * The two sparse indexes of a segment, in Kafka's big-endian format:
 *
 *     .index      {last offset of a batch − base i32, position of that batch i32}
 *     .timeindex  {largest timestamp so far i64, last offset of its batch − base i32}
 *
 * Entries are strictly increasing. Both files are derived from the log, so invalid entries are
 * truncated and rebuilt. A lookup only tells the caller where to start reading; it does not
 * guarantee what is there.
 */
#ifndef STORAGE_SEGMENT_INDEX_H
#define STORAGE_SEGMENT_INDEX_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct batch_header;

enum {
    INDEX_ENTRY_BYTES = 8,
    INDEX_TIME_ENTRY_BYTES = 12,
    INDEX_BATCH_MAX = 512, /* maximum entries per index_append() call */
};

struct index_entry {
    int64_t offset;   /* last offset of the batch */
    int64_t position; /* file position of the batch */
};

struct index_time_entry {
    int64_t timestamp; /* ms; no record up to `offset` has a larger one */
    int64_t offset;
};

/** In-memory state of a segment's indexes: the file contents and the progress of indexing. */
struct index {
    bool loaded;               /* the other fields are valid */
    bool complete;             /* the segment is closed and fully indexed */
    uint32_t entries;          /* valid entries in .index */
    uint32_t time_entries;     /* valid entries in .timeindex */
    int64_t position;          /* indexed up to this batch boundary */
    int64_t offset;            /* next offset at `position`; -1 if unknown */
    struct index_entry last;   /* last entry; {-1, 0} if there is none */
    int64_t max_timestamp;     /* of all indexed batches; -1 if none */
    int64_t max_offset;        /* last offset of the batch with max_timestamp */
    int64_t indexed_timestamp; /* of the last time entry; -1 if none */
};

/** Identifies the index files of a segment. */
struct index_files {
    const char *dir; /* borrowed */
    int64_t base_offset;
    bool temporary; /* use the "*.clean" files that compaction writes */
};

/** Resets `index` to empty. The next index_append() truncates the files. */
void index_reset(struct index *index);

/**
 * Loads both index files. Keeps the leading entries that are increasing and lie below `end_offset`
 * and `end_position`, and truncates the rest. A missing file counts as empty. Indexing resumes at
 * index->position. Returns 0, SYSTEM or NO_MEMORY. Blocks: on disk I/O.
 */
int index_load(
    struct index *index, const struct index_files *files, int64_t end_offset, int64_t end_position);

/** Entries that have not been written to the files yet. */
struct index_batch {
    struct index_entry entries[INDEX_BATCH_MAX];
    size_t count;
    struct index_time_entry time_entries[INDEX_BATCH_MAX];
    size_t time_count;
};

/**
 * Writes `batch` after the entries counted in `index`, which is not modified. The time index is
 * written first, because an offset index entry implies that the time index is complete up to it.
 * Returns 0 or an error.
 */
int index_append(
    const struct index *index, const struct index_files *files, const struct index_batch *batch);

/**
 * Indexes the record batch at `position`. As in Kafka, an entry is added once more than `interval`
 * bytes, not counting this batch, follow the previous entry. `batch` must have space for one more
 * entry of each kind.
 */
void index_add_batch(struct index *index, struct index_batch *batch,
    const struct batch_header *header, int64_t position, int64_t interval);

/**
 * Adds a time entry for the largest timestamp so far, unless it already has one. Call this when a
 * segment is complete.
 */
void index_add_time_entry(struct index *index, struct index_batch *batch);

/** Syncs both index files of a complete segment. Returns 0 or an error. Blocks: on disk I/O. */
int index_sync(const struct index_files *files);

/** Finds the last entry with an offset ≤ `offset`, or {-1, 0}. Returns 0 or an error. */
int index_find_offset(const struct index *index, const struct index_files *files, int64_t offset,
    struct index_entry *entry);

/**
 * Finds the last entry whose offset and position are both ≤ those of `max`, or {-1, 0}. Returns 0
 * or an error.
 */
int index_find_within(const struct index *index, const struct index_files *files,
    struct index_entry max, struct index_entry *entry);

/** Finds the last time entry with a timestamp < `timestamp`, or {-1, -1}. Returns 0 or an error. */
int index_find_time(const struct index *index, const struct index_files *files, int64_t timestamp,
    struct index_time_entry *entry);

#endif
