/* SPDX-License-Identifier: Apache-2.0
 * The cleaner's writer: a new segment and its indexes, under names that nobody reads.
 */
#ifndef STORAGE_CLEANER_WRITER_H
#define STORAGE_CLEANER_WRITER_H

#include "storage/cleaner/job.h"

#include <stdint.h>

struct cleaner_writer {
    struct cleaner_job *job; /* borrowed */
    int64_t base_offset;
    int fd;          /* owned */
    uint8_t *buffer; /* owned */
    size_t buffered;
    int64_t written;            /* handed to the kernel */
    int64_t writeback_position; /* of that, on its way to the disk */
    int64_t position;           /* with what is in the buffer */
    struct index index;
    struct index_batch *entries; /* owned; not in the files yet */
};

/** Creates the files, empty. 0 or a failure; clean_writer_close() in any case. Blocks: disk. */
int cleaner_writer_open(
    struct cleaner_writer *writer, struct cleaner_job *job, int64_t base_offset);

/** Adds a batch; the bytes are copied. 0, DISK_FULL, SYSTEM, CORRUPT_MESSAGE (too large). */
int cleaner_writer_put(struct cleaner_writer *writer, const struct batch_header *header,
    const uint8_t *bytes, size_t size);

/** Brings everything to stable storage; the file is as old as that of `last`, where it ends. 0 or a
 * failure. Blocks: for the disk. */
int cleaner_writer_finish(struct cleaner_writer *writer, const struct cleaner_source *last);

/** Releases it; the files stay. */
void cleaner_writer_close(struct cleaner_writer *writer);

/** Removes the files of a segment that is not wanted. */
void cleaner_writer_discard(const struct cleaner_job *job, int64_t base_offset);

#endif
