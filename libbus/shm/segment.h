/* SPDX-License-Identifier: Apache-2.0
 * A memory-mapped segment file. The mapping covers the whole capacity, but only bytes below a
 * validated limit are accessed. A page that is missing because of truncation or an I/O error reads
 * as zeros instead of killing the process (see guard.h).
 */
#ifndef SHM_SEGMENT_H
#define SHM_SEGMENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct shm_segment {
    int64_t seq;            /* number in the shm generation; -1 if the segment is older */
    int64_t base_offset;    /* -1 while unknown (a spare) */
    int64_t next_offset;    /* base offset of the next segment; -1 while active */
    uint8_t *bytes;         /* the mapping */
    size_t capacity;        /* mapped bytes */
    size_t end;             /* valid bytes of a closed segment; 0 while active */
    size_t populated;       /* pages below this are prefaulted or precede `first_use` */
    size_t first_use;       /* the lowest position accessed */
    size_t flush_position;  /* where this writer appended when it last saw a new flush */
    uint32_t flush_seq;     /* the number of that flush */
    bool fast;              /* the segment grew quickly before that flush; see is_trickle() */
    int fd;                 /* owned; -1 after shm_segment_close_fd() */
    _Atomic int references; /* held by views and cursors in any thread of this process */
    bool writable;
    bool can_pwrite;      /* pwrite() is allowed: RLIMIT_FSIZE covers the capacity */
    _Atomic bool corrupt; /* set by the guard when a page was missing */
};

/**
 * Maps `fd` and takes ownership of it, even on failure. `capacity` must come from busd, not from
 * shared memory. Returns 0 and a segment with one reference, or an error.
 */
int shm_segment_open(int fd, size_t capacity, bool writable, struct shm_segment **segment);

/**
 * Releases a reference and sets the pointer to NULL. The last release unmaps and closes the file.
 * Thread: any.
 */
void shm_segment_unref(struct shm_segment **segment);

/** Closes the descriptor and keeps the mapping. No other thread may use the segment yet. */
void shm_segment_close_fd(struct shm_segment *segment);

/** Adds a reference and returns the segment. Thread: any that holds a reference. */
struct shm_segment *shm_segment_ref(struct shm_segment *segment);

/**
 * Prefaults the pages after `position`, up to `limit`, to avoid one fault per page. The window
 * grows with the amount accessed so far, so idle segments use little memory. Returns true if it did
 * any work. Thread: the segment's user. Blocks: to fault in at most 1 MiB.
 */
bool shm_segment_prefault(struct shm_segment *segment, size_t position, size_t limit);

#endif
