/* SPDX-License-Identifier: Apache-2.0
 * The cleaner's reader: whole batches of a segment, copied out and verified.
 */
#ifndef STORAGE_CLEANER_READER_H
#define STORAGE_CLEANER_READER_H

#include "storage/cleaner/filter.h"
#include "storage/cleaner/job.h"

#include <stdint.h>

struct cleaner_reader {
    struct cleaner_job *job; /* borrowed */
    const struct cleaner_source *source;
    int fd;             /* owned */
    int64_t position;   /* of the next batch */
    int64_t min_offset; /* no offset below comes next */
    uint8_t *window;    /* owned */
    size_t capacity;
    int64_t window_position;
    size_t window_bytes;
};

/** Outcomes of clean_reader_next(). */
enum { CLEANER_READER_END = 0, CLEANER_READER_BATCH = 1 };

/** Opens a source. 0 or a failure; clean_reader_close() in any case. */
int cleaner_reader_open(
    struct cleaner_reader *reader, struct cleaner_job *job, const struct cleaner_source *source);

/** Closes it. */
void cleaner_reader_close(struct cleaner_reader *reader);

/**
 * The next batch, borrowed until the next call. CORRUPT_MESSAGE: it is damaged, or does not belong
 * here, or the segment ends too early. SYSTEM and NO_MEMORY else. Blocks: for the disk, and for the
 * rate.
 */
int cleaner_reader_next(struct cleaner_reader *reader, struct cleaner_batch *batch);

/** Lets others have the processor, and counts bytes against rate and pace; sleeps when there were
 * too many. */
void cleaner_throttle(struct cleaner_job *job, size_t bytes);

/** Whether the job should end at once. */
bool cleaner_should_stop(const struct cleaner_job *job);

enum { CLEANER_FILE_NAME_BYTES = 48 };

/** "00000000000000000042.log.clean" and the like. */
void cleaner_file_name(char name[CLEANER_FILE_NAME_BYTES], int64_t base_offset, const char *suffix);

#endif
