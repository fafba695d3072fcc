/* SPDX-License-Identifier: Apache-2.0
 * A partition without busd, for tests of the shared-memory layer: the control page and doorbell, a
 * directory of segment files, and a source that opens them by sequence number.
 */
#ifndef LIB_SHM_FIXTURE_H
#define LIB_SHM_FIXTURE_H

#include "shm/partition.h"

enum { FIXTURE_SEGMENTS_MAX = 64 };

struct shm_fixture {
    char dir[64];
    char control_name[64];
    int doorbell_fd;
    uint32_t segment_bytes;
    uint32_t limit; /* bytes preallocated for each segment */
    struct shm_fixture_segment {
        int64_t base_offset; /* -1 while it is the spare */
        int64_t next_offset; /* -1 while it is being written */
        uint32_t end;
    } segments[FIXTURE_SEGMENTS_MAX];
    int64_t segment_count; /* files created: seq 0 to segment_count - 1 */
    _Atomic int kicks;
};

struct shm_fixture_options {
    const char *dir; /* parent directory; NULL: /dev/shm */
    uint8_t topic_id[SHM_ID_BYTES];
    int32_t partition;
    uint32_t flags;
    uint32_t segment_bytes;
    uint32_t limit; /* 0: segment_bytes */
    uint32_t max_message_bytes;
};

/** Creates the shared-memory objects and the first segment. Returns 0 or a negative error. */
int shm_fixture_init(struct shm_fixture *fixture, const struct shm_fixture_options *options);

/** Removes the fixture's files and shared-memory objects. */
void shm_fixture_fini(struct shm_fixture *fixture);

/**
 * Creates the next segment and publishes it as the spare through `mapping`. Returns 0 or a negative
 * error.
 */
int shm_fixture_spare(struct shm_fixture *fixture, struct shm_partition *mapping);

/** Records that segment `seq` is closed, so that a late reader gets its bounds as from busd. */
void shm_fixture_close(struct shm_fixture *fixture, int64_t seq, const struct shm_tail *tail);

/** Maps the partition. Returns 0 or a negative error. */
int shm_fixture_map(struct shm_fixture *fixture, bool writable, struct shm_partition *mapping);

#endif
