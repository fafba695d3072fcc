/* SPDX-License-Identifier: Apache-2.0
 * Encodes, decodes and applies the records of __consumer_offsets.
 * Private to coordinator/offsets.
 */
#ifndef COORDINATOR_OFFSETS_RECORD_H
#define COORDINATOR_OFFSETS_RECORD_H

#include "coordinator/offsets/offsets_internal.h"

/** A decoded record of __consumer_offsets. */
struct offsets_record {
    enum { OFFSETS_RECORD_OTHER, OFFSETS_RECORD_COMMIT, OFFSETS_RECORD_GROUP } type;
    const char *group; /* allocated in the arena */
    const char *topic;
    int32_t partition;
    bool is_tombstone;
    struct offset_commit_value commit;
    struct group_metadata_value metadata;
};

/** Allocates an empty job for a partition. Returns NULL if out of memory. */
struct offsets_job *offsets_job_new(
    struct offsets_partition *partition, const struct offsets_waiter *waiter);

/** Frees a job and releases its reserved space. */
void offsets_job_free(struct offsets_job *job);

/** Adds an offset commit record to a job. Returns 0 or a negative error. */
int offsets_put_commit(struct offsets_job *job, const struct offsets_commit *commit,
    const struct offsets_item *item, int64_t wall_ms);

/** Adds a tombstone for an offset to a job. Returns 0 or a negative error. */
int offsets_put_tombstone(
    struct offsets_job *job, const char *group, const char *topic, int32_t partition);

/** Adds a group metadata record, or a tombstone for NULL. Returns 0 or a negative error. */
int offsets_put_group(
    struct offsets_job *job, const char *group, const struct group_metadata_value *metadata);

/** The encoded key and value of a record. */
struct offsets_raw_record {
    const uint8_t *key, *value;
    int32_t key_bytes, value_bytes; /* value_bytes is -1 for a tombstone */
};

/** Reads the job's record at position `*at` and advances past it. Returns false at the end. */
bool offsets_next_record(const struct offsets_job *job, size_t *at, struct offsets_raw_record *raw);

/** Decodes a record, with strings in `arena`. Returns 0, CORRUPT_MESSAGE or NO_MEMORY. */
int offsets_record_read(
    const struct offsets_raw_record *raw, struct offsets_record *record, struct arena *arena);

/** Decodes group metadata, with strings in `arena`. Returns 0, CORRUPT_MESSAGE or NO_MEMORY. */
int offsets_metadata_read(
    const uint8_t *value, size_t n, struct group_metadata_value *metadata, struct arena *arena);

/**
 * Applies a record to the cache and charges a commit to `user`, which may be NULL. An invalid
 * record is logged and skipped. Returns 0 or NO_MEMORY.
 */
int offsets_apply(struct offsets *offsets, const struct offsets_raw_record *raw, const char *user);

#endif
