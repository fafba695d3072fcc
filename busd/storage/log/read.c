/* SPDX-License-Identifier: Apache-2.0 */
#include "base/check.h"
#include "base/err.h"
#include "storage/log/log_internal.h"
#include "storage/segment/batch_reader.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

enum { LEAP_BYTES_MIN = 32 * 1024 }; /* fewer are read sooner than the index is searched */

/* A read on its way. */
struct reading {
    struct log *log;
    const struct log_read_options *options;
    int64_t bound; /* no batch beyond this offset is given */
    struct segment *segment;
    struct walk walk;
    struct log_slice *slice;
    bool leapt; /* or has tried to */
};

int
log_check_range(struct log *log, const struct shm_tail *tail, int64_t offset)
{
    if (offset >= log->start_offset && offset <= tail->end_offset)
        return 0;
    return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
        "%s-%" PRId32 ": offset %" PRId64 " is outside the log, %" PRId64 " to %" PRId64,
        log->topic, log->options.partition, offset, log->start_offset, tail->end_offset);
}

int
log_locate_any(struct log *log, int64_t offset, struct segment **segment, struct walk *walk)
{
    for (size_t at = segments_find(log, offset); at < log->count; at++) {
        int rc = log_locate(log, log->segments[at], offset, walk);
        if (rc != WALK_END) {
            *segment = log->segments[at];
            return rc;
        }
        if (at + 1 < log->count)
            walk_fini(walk);
    }
    return WALK_END;
}

/* Takes from what may be checked; what was looked at to find the offset counts as well. */
static void
charge(const struct log_read_options *options, size_t bytes)
{
    size_t *left = options->check_bytes;
    if (left)
        *left = bytes <= *left ? *left - bytes : 0;
}

/* Whether the batch given last, of so many bytes, may be checked in this read; `first`: the slice
 * has nothing yet that counts. */
static bool
may_check(const struct reading *reading, size_t bytes, bool first)
{
    size_t *left = reading->options->check_bytes;
    bool needed = reading->options->at_least_one && first;
    if (!left || log_is_verified(reading->segment, &reading->walk))
        return true;
    bool fits = bytes <= *left;
    charge(reading->options, bytes);
    return fits || needed;
}

/* Adds the batch given last to the slice: 1 added, 0 the slice ends before it. */
static int
add_batch(struct reading *reading)
{
    struct log_slice *slice = reading->slice;
    struct walk *walk = &reading->walk;
    bool first = slice->bytes == 0 || (reading->options->skip_empty && !slice->has_records);
    size_t before = first ? 0 : slice->bytes;
    size_t bytes = (size_t)(walk->position - walk->batch_position);
    if (batch_next_offset(&walk->batch) > reading->bound)
        return 0;
    if (before + bytes > reading->options->max_bytes && !(first && reading->options->at_least_one))
        return 0;
    if (!may_check(reading, bytes, first))
        return 0;
    int rc = log_verified(reading->segment, walk);
    if (rc != 1)
        return rc;
    if (first) {
        slice->position = walk->batch_position;
        slice->first_offset = walk->batch.base_offset;
        slice->unwanted = false;
    }
    slice->bytes = before + bytes;
    if (reading->options->unwanted_codecs & 1u << batch_codec(&walk->batch))
        slice->unwanted = true;
    slice->has_records = slice->has_records || walk->batch.count > 0;
    slice->next_offset = batch_next_offset(&walk->batch);
    return 1;
}

static bool
is_long_enough(const struct reading *reading)
{
    const struct log_slice *slice = reading->slice;
    return slice->bytes >= reading->options->max_bytes &&
           (slice->has_records || !reading->options->skip_empty);
}

/* Adds all up to a place between two batches to the slice, and goes on from there. */
static void
land(struct reading *reading, int64_t position, int64_t offset)
{
    MUST(position >= reading->slice->position);
    reading->slice->bytes = (size_t)(position - reading->slice->position);
    reading->slice->next_offset = offset;
    walk_seek(&reading->walk, position, offset);
}

/* To the last batch that the index knows within `reach`, if it is what the index says. */
static void
leap_by_index(struct reading *reading, int64_t reach)
{
    struct walk *walk = &reading->walk;
    struct index_files files = segment_index_files(reading->log, reading->segment);
    struct index_entry entry, most = {.offset = reading->bound - 1, .position = reach};
    int64_t from = walk->position;
    if (segment_index(reading->log, reading->segment) < 0 ||
        index_find_within(&reading->segment->index, &files, most, &entry) < 0 ||
        entry.position <= from)
        return;
    walk_seek(walk, entry.position, -1);
    if (walk_next(walk) == WALK_BATCH && batch_next_offset(&walk->batch) == entry.offset + 1 &&
        walk->batch.base_offset > reading->slice->next_offset)
        land(reading, entry.position, walk->batch.base_offset);
    else
        land(reading, from, reading->slice->next_offset);
}

/* Whether the file still goes up to the end of the walk. */
static bool
is_whole(const struct walk *walk)
{
    uint8_t last;
    return walk_read(walk->fd, &last, 1, walk->end - 1) == 0;
}

/* To read the headers of small batches is to read all of them. Those that were verified have
 * nothing more to tell, so the slice takes them unseen. */
static void
leap(struct reading *reading)
{
    MUST(reading->slice->bytes > 0);
    const struct walk *walk = &reading->walk;
    int64_t end_offset = segment_end_offset(reading->log, reading->segment);
    int64_t reach = spans_reach(&reading->segment->verified, walk->position);
    if ((size_t)(reach - reading->slice->position) > reading->options->max_bytes)
        reach = reading->slice->position + (int64_t)reading->options->max_bytes;
    if (reach >= walk->end && end_offset <= reading->bound && is_whole(walk))
        land(reading, walk->end, end_offset);
    else if (reach - walk->position >= LEAP_BYTES_MIN)
        leap_by_index(reading, reach);
    reading->leapt = true;
}

static bool
may_leap(const struct reading *reading)
{
    const struct walk *walk = &reading->walk;
    return !reading->leapt && reading->slice->has_records && walk->position < walk->end &&
           walk->batch.length < WALK_LARGE_BATCH_BYTES &&
           !(reading->segment->codecs & reading->options->unwanted_codecs);
}

static int
collect(struct reading *reading)
{
    struct log_slice *slice = reading->slice;
    bool visible = batch_next_offset(&reading->walk.batch) <= reading->bound;
    int rc;
    while ((rc = add_batch(reading)) == 1 && !is_long_enough(reading)) {
        if (may_leap(reading))
            leap(reading);
        if (walk_next(&reading->walk) != WALK_BATCH)
            break;
    }
    if (slice->bytes == 0)
        return rc < 0 ? rc : visible ? LOG_READ_TOO_SMALL : LOG_READ_OK;
    MUST(reading->segment->file);
    slice->file = log_file_ref(reading->segment->file);
    slice->fd = slice->file->fd;
    log_hint(reading->log, reading->segment, slice->next_offset,
        slice->position + (int64_t)slice->bytes);
    return LOG_READ_OK;
}

/* Whether nothing may be given, so that nothing need be looked at. */
static bool
is_full(const struct log_read_options *options)
{
    return (options->max_bytes == 0 && !options->at_least_one) ||
           (options->check_bytes && *options->check_bytes == 0);
}

static int
read_locked(struct log *log, const struct log_read_options *options, struct log_slice *slice)
{
    struct shm_tail tail;
    struct reading reading = {.log = log, .options = options, .slice = slice};
    int rc = log_tail(log, &tail);
    if (rc == 0)
        rc = log_check_range(log, &tail, options->offset);
    if (rc < 0)
        return rc;
    reading.bound = log_visible(log, &tail, options->isolation);
    if (options->offset >= reading.bound || is_full(options))
        return LOG_READ_OK;
    rc = log_locate_any(log, options->offset, &reading.segment, &reading.walk);
    charge(options, reading.walk.checked_bytes);
    if (rc == WALK_BATCH)
        rc = collect(&reading);
    walk_fini(&reading.walk);
    slice->more = slice->next_offset < reading.bound;
    return rc;
}

int
log_read(struct log *log, const struct log_read_options *options, struct log_slice *slice)
{
    *slice = (struct log_slice){
        .fd = -1, .first_offset = options->offset, .next_offset = options->offset};
    pthread_mutex_lock(&log->mutex);
    int rc = read_locked(log, options, slice);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

int
log_slice_copy(const struct log_slice *slice, struct buf *out)
{
    size_t before = out->length;
    uint8_t *to = slice->bytes > 0 ? buf_extend(out, slice->bytes) : out->data;
    if (slice->bytes > 0 && !to)
        return err_no_memory();
    int rc = walk_read(slice->fd, to, slice->bytes, slice->position);
    if (rc < 0)
        out->length = before;
    return rc;
}

void
log_slice_release(struct log_slice *slice)
{
    log_file_unref(&slice->file);
    slice->fd = -1;
    slice->bytes = 0;
}
