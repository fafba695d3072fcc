/* SPDX-License-Identifier: Apache-2.0
 * A segment file, mapped. The mapping covers the whole capacity; only bytes below a limit that was
 * checked are touched, and a page that is not there (a hostile truncation, an I/O error) reads as
 * zeros instead of killing the process (guard.h).
 */
#ifndef SHM_SEGMENT_H
#define SHM_SEGMENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct shm_segment {
    int64_t seq;            /* in its generation; -1 for a segment older than that */
    int64_t base_offset;    /* -1 while unknown (a spare) */
    int64_t next_offset;    /* first offset of the next segment; -1 while it is being written */
    uint8_t *bytes;         /* the mapping */
    size_t capacity;        /* mapped bytes */
    size_t end;             /* valid bytes of a closed segment; 0 while it is being written */
    size_t populated;       /* pages below this were brought in, or lie before where we started */
    size_t first_use;       /* the lowest position that was used */
    int fd;                 /* owned */
    _Atomic int references; /* views and cursors of this process, in any thread */
    bool writable;
    bool can_pwrite;      /* pwrite() is possible too: no limit on file sizes is in its way */
    _Atomic bool corrupt; /* set by the guard when a page was missing */
};

/**
 * Maps `fd` (takes it, also on failure). `capacity` comes from busd, not from shared memory.
 * Returns 0 and a segment with one reference, or a failure.
 */
int shm_segment_open(int fd, size_t capacity, bool writable, struct shm_segment **segment);

/** Drops a reference; the last one unmaps and closes. Nulls the pointer. Thread: any. */
void shm_segment_unref(struct shm_segment **segment);

/** Another reference. Thread: any that has one. */
struct shm_segment *shm_segment_ref(struct shm_segment *segment);

/**
 * Has pages behind `position` mapped before they are needed, since a first touch costs a fault
 * each: as many up to `room` as were used so far, so that memory is taken only where there is use.
 * Returns whether there was something to do. Thread: the segment's user. Blocks: for the faults, of
 * 1 MiB at most.
 */
bool shm_segment_prefault(struct shm_segment *segment, size_t position, size_t limit);

#endif
