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

/** Adds an offset commit record to a job. Returns 0 or a negative error. */
int offsets_put_commit(const struct offsets *offsets, struct state_log_job *job,
    const struct offsets_commit *commit, const struct offsets_item *item, int64_t wall_ms);

/** Adds the record of a deferred commit to a job. Returns 0 or a negative error. */
int offsets_put_deferred(const struct offsets *offsets, struct state_log_job *job,
    const struct deferred_commit *deferred);

/** Adds a tombstone for an offset to a job. Returns 0 or a negative error. */
int offsets_put_tombstone(const struct offsets *offsets, struct state_log_job *job,
    const char *group, const char *topic, int32_t partition);

/** Receives a pending commit record, which is valid during the call. */
typedef void offsets_record_visit(void *context, const struct offsets_record *record);

/** Like state_log_each_pending(), for commits only. `visit` may queue tombstones. */
void offsets_each_pending(
    struct offsets *offsets, int32_t partition, offsets_record_visit *visit, void *context);

/** Decodes a group's metadata, with strings in `arena`. Returns 0, CORRUPT_MESSAGE or NO_MEMORY. */
int offsets_metadata_read(
    const struct offsets_group *group, struct group_metadata_value *metadata, struct arena *arena);

/**
 * Implements state_log_cache_ops.apply; `context` is the struct offsets. An invalid record is
 * logged and skipped.
 */
int offsets_apply(void *context, const struct state_log_record *raw, const char *user);

#endif
