/* SPDX-License-Identifier: Apache-2.0
 * The shared memory of a mirror: a control page and a few segments of equal size, which readers map
 * like those of a replica. All are anonymous files, so nothing outlives busd and the readers.
 *
 * The log holds consecutive batches of one history of the partition, all of which were below the
 * leader's high watermark. It is never truncated, and has a single shm generation.
 *
 * Thread: event loop. Nothing here blocks.
 */
#ifndef REPLICATION_MIRROR_MIRROR_LOG_H
#define REPLICATION_MIRROR_MIRROR_LOG_H

#include "shm/partition.h"
#include "storage/log/log.h"

enum { MIRROR_SEGMENTS = 4 };

/** Set in the generation of a mirror, so that it never equals that of a replica. */
#define MIRROR_GENERATION_BIT UINT32_C(0x80000000)

struct mirror_segment {
    int fd; /* owned; -1 if none */
    int64_t base_offset;
    uint32_t bytes;
};

/**
 * The segments that mirrors have dropped but that a reader still has open or mapped. Their memory
 * exists until then, so it must be counted. Starts zeroed.
 */
struct held_segments {
    int *fds; /* owned */
    size_t count, capacity;
};

/** A position in a partition, and the leader epoch of the batch before it or -1 (KIP-320). */
struct mirror_position {
    int64_t offset;
    int32_t epoch;
};

/** It must stay at the same address while it is open. */
struct mirror_log {
    struct shm_partition mapping;
    struct shm_partition_fds fds; /* owned; to open the pages for readers */
    struct held_segments *held;   /* borrowed; shared by all mirrors */
    uint32_t generation;
    uint32_t segment_bytes;
    int64_t start_offset;
    int64_t leader_end_offset; /* as of its last response; 0 if unknown */
    struct mirror_position end;
    struct mirror_position previous; /* the end of the epoch before end.epoch; epoch -1: unknown */
    int64_t active_seq;
    struct mirror_segment segments[MIRROR_SEGMENTS]; /* by seq % MIRROR_SEGMENTS */
};

struct topic_image;

/** Creates an empty log at `start` that takes at most `bytes`. Returns 0 or an error. */
int mirror_log_open(struct mirror_log *log, const struct topic_image *topic, int32_t partition,
    struct mirror_position start, int64_t bytes, struct held_segments *held);

/** Sets the state that the readers see, FENCED or DELETED, and releases the memory. */
void mirror_log_close(struct mirror_log *log, enum shm_state state);

/**
 * Appends `n` bytes of whole batches and makes them visible, dropping the oldest segment as needed.
 * Returns 0, CORRUPT_MESSAGE, or another error, after which the log must be closed.
 */
int mirror_log_append(struct mirror_log *log, const uint8_t *batches, size_t n);

/** Hides the records below `offset`, at most up to the end. A lower offset is ignored. */
void mirror_log_raise_start(struct mirror_log *log, int64_t offset);

/** Returns how far `epoch` reaches in this log. Both fields are -1 if that is unknown. */
struct log_epoch_end mirror_log_epoch_end(const struct mirror_log *log, int32_t epoch);

/** Works like log_attach() for a reader. */
int mirror_log_attach(const struct mirror_log *log, struct log_attachment *attachment);

/**
 * Opens a segment for a reader, which must scan it for the offset. Returns 0, OFFSET_OUT_OF_RANGE
 * if the log does not have the segment or the offset, or another error.
 */
int mirror_log_open_segment(const struct mirror_log *log, const struct log_segment_query *query,
    struct log_segment *segment);

/** Forgets the segments that the readers have released or, with `all`, frees the list. */
void held_segments_release(struct held_segments *held, bool all);

#endif
