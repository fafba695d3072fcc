/* SPDX-License-Identifier: Apache-2.0
 * The cleaner's segment reader: copies whole batches into private memory and verifies them.
 */
#ifndef STORAGE_CLEANER_READER_H
#define STORAGE_CLEANER_READER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct cleaner_batch;

struct cleaner_reader {
    struct cleaner_job *job; /* borrowed */
    const struct cleaner_source *source;
    int fd;             /* owned */
    bool checks_caller; /* the source has requests that their caller has appended itself */
    int64_t position;   /* of the next batch */
    int64_t min_offset; /* lowest valid base offset of the next batch */
    uint8_t *window;    /* owned */
    size_t capacity;
    int64_t window_position;
    size_t window_bytes;
};

/** Results of cleaner_reader_next(). */
enum { CLEANER_READER_END = 0, CLEANER_READER_BATCH = 1 };

/** Opens a source segment. Returns 0 or an error; call cleaner_reader_close() either way. */
int cleaner_reader_open(
    struct cleaner_reader *reader, struct cleaner_job *job, const struct cleaner_source *source);

/** Closes the file and frees the buffer. */
void cleaner_reader_close(struct cleaner_reader *reader);

/**
 * Reads the next batch, which is valid until the next call. Returns CLEANER_READER_BATCH,
 * CLEANER_READER_END, SYSTEM, NO_MEMORY, or CORRUPT_MESSAGE if the batch is corrupt or has invalid
 * offsets, or the segment is truncated. Blocks: on disk I/O and throttling.
 */
int cleaner_reader_next(struct cleaner_reader *reader, struct cleaner_batch *batch);

/** Charges `bytes` to both rate limits, and sleeps if either is exceeded. */
void cleaner_throttle(struct cleaner_job *job, size_t bytes);

/** Returns true if the job was cancelled or busd is shutting down. */
bool cleaner_should_stop(const struct cleaner_job *job);

enum { CLEANER_FILE_NAME_BYTES = 48 };

/** Formats a file name such as "00000000000000000042.log.clean". */
void cleaner_file_name(char name[CLEANER_FILE_NAME_BYTES], int64_t base_offset, const char *suffix);

#endif
