/* SPDX-License-Identifier: Apache-2.0
 * The cleaner's segment reader and I/O throttling.
 */
#include "storage/cleaner/reader.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "record/batch.h"
#include "record/transactions.h"
#include "shm/segment.h"
#include "shm/solo_batch.h"
#include "storage/cleaner/filter.h"
#include "storage/cleaner/job.h"
#include "storage/cleaner/state.h"
#include "storage/cleaner/throttler.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    WINDOW_BYTES = 128 * 1024, /* small, since a non-preemptible kernel finishes each read */
    RATE_SLEEP_MS = 50,        /* longest sleep for the maximum rate */
    THROTTLE_SLEEP_MS = 10,    /* sleep for the busy rate; each wakeup disturbs consumers */
};

void
cleaner_file_name(char name[CLEANER_FILE_NAME_BYTES], int64_t base_offset, const char *suffix)
{
    int n = snprintf(name, CLEANER_FILE_NAME_BYTES, "%020" PRId64 "%s", base_offset, suffix);
    MUST(n > 0 && n < CLEANER_FILE_NAME_BYTES);
}

bool
cleaner_should_stop(const struct cleaner_job *job)
{
    /* Relaxed: the flags guard no other data. */
    return atomic_load_explicit(&job->cancelled, memory_order_relaxed) ||
           (job->stop && atomic_load_explicit(job->stop, memory_order_relaxed));
}

static int64_t
throttle_delay_ms(struct cleaner_job *job)
{
    const struct cleaner_signals *signals = job->signals;
    const struct append_traffic traffic = {
        .appended_ms = atomic_load_explicit(&signals->appended_ms, memory_order_relaxed),
        .compacted_bytes = atomic_load_explicit(&signals->compacted_bytes, memory_order_relaxed)};

    /* If the keys do not fit in the map, each pass rewrites the whole log to clean only part of the
     * dirty range. Throttled, it might never catch up. */
    bool urgent = job->map_full || cleaner_should_stop(job) ||
                  atomic_load_explicit(&signals->urgent, memory_order_relaxed);
    return throttler_delay_ms(
        job->throttler, urgent ? 0 : job->busy_rate, &traffic, clock_mono_ms());
}

static void
enforce_busy_rate(struct cleaner_job *job, size_t bytes)
{
    const struct timespec pause = {.tv_nsec = THROTTLE_SLEEP_MS * NS_PER_MS};
    while (throttle_delay_ms(job) >= THROTTLE_SLEEP_MS)
        nanosleep(&pause, NULL);
    throttler_add(job->throttler, (int64_t)bytes);
}

static void
enforce_max_rate(struct cleaner_job *job, size_t bytes)
{
    MUST(job->max_rate > 0);
    int64_t io_bytes =
        atomic_fetch_add_explicit(&job->io_bytes, (int64_t)bytes, memory_order_relaxed) +
        (int64_t)bytes;

    while (!cleaner_should_stop(job)) {
        int64_t elapsed_ns = clock_mono_ns() - job->start_ns;
        double due_ns = (double)io_bytes / (double)job->max_rate * 1e9;
        double left_ns = due_ns - (double)elapsed_ns;
        if (left_ns < 1)
            return;

        struct timespec pause = {.tv_nsec = left_ns < RATE_SLEEP_MS * 1000000
                                                ? (long)left_ns
                                                : RATE_SLEEP_MS * 1000000L};
        nanosleep(&pause, NULL);
    }
}

void
cleaner_throttle(struct cleaner_job *job, size_t bytes)
{
    enforce_busy_rate(job, bytes);
    enforce_max_rate(job, bytes);
}

int
cleaner_reader_open(
    struct cleaner_reader *reader, struct cleaner_job *job, const struct cleaner_source *source)
{
    char name[CLEANER_FILE_NAME_BYTES];
    *reader = (struct cleaner_reader){
        .job = job, .source = source, .fd = -1, .min_offset = source->base_offset};
    cleaner_file_name(name, source->base_offset, ".log");

    reader->window = malloc(WINDOW_BYTES);
    reader->capacity = WINDOW_BYTES;
    if (!reader->window)
        return err_no_memory();

    reader->fd = openat(job->dir_fd, name, O_RDONLY | O_CLOEXEC);
    if (reader->fd < 0)
        return err_sys(errno, "cannot open %s", name);
    posix_fadvise(reader->fd, 0, 0, POSIX_FADV_SEQUENTIAL);

    struct stat status;
    reader->checks_caller =
        *job->caller && (fstat(reader->fd, &status) < 0 || (status.st_mode & SHM_MODE_SOLO));
    return 0;
}

void
cleaner_reader_close(struct cleaner_reader *reader)
{
    if (reader->fd >= 0)
        close(reader->fd);
    free(reader->window);
    reader->fd = -1;
    reader->window = NULL;
}

static int
grow_window(struct cleaner_reader *reader, size_t bytes)
{
    if (bytes <= reader->capacity)
        return 0;
    if (bytes > CLEANER_BATCH_BYTES_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "position %" PRId64 ": a batch of %zu bytes is too large to compact", reader->position,
            bytes);

    uint8_t *window = realloc(reader->window, bytes);
    if (!window)
        return err_no_memory();
    reader->window = window;
    reader->capacity = bytes;
    return 0;
}

/*
 * Buffers at least `bytes` at the current position and points *p at them. The segment must contain
 * that many.
 */
static int
fill_window(struct cleaner_reader *reader, size_t bytes, const uint8_t **p)
{
    int64_t skip = reader->position - reader->window_position;
    MUST(skip >= 0);
    if (reader->window_bytes < (size_t)skip + bytes) {
        int rc = grow_window(reader, bytes);
        int64_t left = reader->source->bytes - reader->position;
        size_t fill = (int64_t)reader->capacity < left ? reader->capacity : (size_t)left;
        reader->window_bytes = 0;
        if (rc == 0)
            rc = pread_exact(reader->fd, reader->window, fill, reader->position);

        /* Report a read error as corruption, so that the job only skips this segment. The original
         * code would look like a write error, which ends the job. */
        if (rc == -BUS_ERR_KAFKA_STORAGE_ERROR)
            rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "position %" PRId64 ": I/O error while reading",
                reader->position);
        if (rc < 0)
            return rc;

        MUST(fill >= bytes);
        cleaner_throttle(reader->job, fill);
        reader->window_position = reader->position;
        reader->window_bytes = fill;
        skip = 0;
    }

    *p = reader->window + skip;
    return 0;
}

static int
corrupt_error(const struct cleaner_reader *reader, const char *what)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, "position %" PRId64 ": %s", reader->position, what);
}

/* Checks the CRC of a batch, and its offsets, because the CRC does not cover the base offset. */
static int
check_batch(const struct cleaner_reader *reader, const struct cleaner_batch *batch)
{
    const struct batch_header *header = &batch->header;
    if (header->base_offset < reader->min_offset ||
        batch_next_offset(header) > reader->source->next_offset)
        return corrupt_error(reader, "batch offsets are out of order or outside the segment");
    if (!batch_crc_ok(batch->bytes, batch->size))
        return corrupt_error(reader, "batch CRC mismatch");

    /* The new segment has no mark, so its readers will trust the names in it. */
    if (reader->checks_caller &&
        !solo_batch_is_valid(batch->bytes, batch->size, reader->job->caller, BATCH_VERIFY_SKIP_CRC))
        return corrupt_error(reader, "a request is invalid, or names another user");
    return 0;
}

static int
read_batch(struct cleaner_reader *reader, struct cleaner_batch *batch)
{
    int64_t left = reader->source->bytes - reader->position;
    if (left < BATCH_HEADER_BYTES)
        return corrupt_error(reader, "the segment is truncated before its last offset");

    int rc = fill_window(reader, BATCH_HEADER_BYTES, &batch->bytes);
    if (rc < 0)
        return rc;
    rc = batch_header_read(batch->bytes, BATCH_HEADER_BYTES, &batch->header);
    if (rc < 0)
        return err_prefix(rc, "position %" PRId64, reader->position);
    if (rc == BATCH_END || (int64_t)batch_bytes(&batch->header) > left)
        return corrupt_error(reader, "the segment is truncated before its last offset");

    batch->size = batch_bytes(&batch->header);
    rc = fill_window(reader, batch->size, &batch->bytes);
    return rc < 0 ? rc : check_batch(reader, batch);
}

/* Returns true if the invalid batch is a marker, and is now corrected in the window. */
static bool
correct_marker(struct cleaner_reader *reader)
{
    uint8_t marker[BATCH_MARKER_BYTES];
    const uint8_t *stored;
    if (reader->source->bytes - reader->position < BATCH_MARKER_BYTES ||
        fill_window(reader, sizeof marker, &stored) < 0)
        return false;

    uint8_t *buffered = reader->window + (reader->position - reader->window_position);
    memcpy(marker, buffered, sizeof marker);
    if (!batch_correct_marker(marker))
        return false;
    memcpy(buffered, marker, sizeof marker);
    return true;
}

int
cleaner_reader_next(struct cleaner_reader *reader, struct cleaner_batch *batch)
{
    /* A segment ends at its last offset. Its file may have other bytes after that. */
    if (reader->min_offset >= reader->source->next_offset)
        return CLEANER_READER_END;

    int rc = read_batch(reader, batch);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && correct_marker(reader))
        rc = read_batch(reader, batch);
    if (rc < 0)
        return rc;

    reader->min_offset = batch_next_offset(&batch->header);
    reader->position += (int64_t)batch->size;
    batch->last = reader->min_offset >= reader->source->next_offset;
    return CLEANER_READER_BATCH;
}
