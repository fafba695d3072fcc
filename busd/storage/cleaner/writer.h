/* SPDX-License-Identifier: Apache-2.0
 * The cleaner's segment writer: writes a compacted segment and its indexes under temporary names.
 */
#ifndef STORAGE_CLEANER_WRITER_H
#define STORAGE_CLEANER_WRITER_H

#include "storage/segment/index.h"

#include <stddef.h>
#include <stdint.h>

struct cleaner_source;

struct cleaner_writer {
    struct cleaner_job *job; /* borrowed */
    int64_t base_offset;
    int fd;          /* owned */
    uint8_t *buffer; /* owned */
    size_t buffered;
    int64_t written;            /* bytes written to the file */
    int64_t writeback_position; /* writeback has been started up to here */
    int64_t position;           /* written + buffered */
    struct index index;
    struct index_batch *entries; /* owned; index entries not written yet */
};

/**
 * Creates an empty segment. Returns 0 or an error; call cleaner_writer_close() either way. Blocks:
 * on disk I/O.
 */
int cleaner_writer_open(
    struct cleaner_writer *writer, struct cleaner_job *job, int64_t base_offset);

/**
 * Appends a copy of a batch, with batch_offset_check(). Returns 0, DISK_FULL, SYSTEM, or
 * CORRUPT_MESSAGE if the segment would become too large.
 */
int cleaner_writer_put(struct cleaner_writer *writer, const struct batch_header *header,
    const uint8_t *bytes, size_t size);

/**
 * Completes and syncs the segment and its indexes. The segment takes its end offset from the
 * source `last`. Returns 0 or an error. Blocks: on disk I/O.
 */
int cleaner_writer_finish(struct cleaner_writer *writer, const struct cleaner_source *last);

/** Frees the writer. The files are kept. */
void cleaner_writer_close(struct cleaner_writer *writer);

/** Deletes the temporary files of a segment. */
void cleaner_writer_discard(const struct cleaner_job *job, int64_t base_offset);

#endif
