/* SPDX-License-Identifier: Apache-2.0
 * Runs a compaction job on the cleaner thread: builds the offset map, then rewrites the segments in
 * groups.
 *
 * The map has the latest offset of each key in the dirty range. If it fills up, the job covers only
 * the offsets below `map_end_offset`, and another job continues. A *group* is a run of source
 * segments whose remaining records fit into one new segment. After each group, the job goes back to
 * the maintenance thread, which installs the result; see job.h.
 *
 * A corrupt or missing source is *skipped*: it stays as it is, and the job goes on. Invariant: no
 * tombstone or marker after a skipped segment expires, because that segment may still have the
 * records to which it applies. See docs/design/storage.md.
 */
#include "base/check.h"
#include "storage/cleaner/job.h"
#include "storage/cleaner/key_prefetch.h"
#include "storage/cleaner/reader.h"
#include "storage/cleaner/writer.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

void
cleaner_job_free(struct cleaner_job **job)
{
    struct cleaner_job *old = *job;
    *job = NULL;
    if (!old)
        return;

    if (old->dir_fd >= 0)
        close(old->dir_fd);
    offset_map_fini(&old->map);
    cleaner_filter_fini(&old->filter);
    open_txns_clear(&old->group.start);
    free(old->sources);
    free(old);
}

static int
interrupted_error(void)
{
    return err_set(BUS_ERR_DAEMON_UNAVAILABLE, "compaction was interrupted");
}

/* Returns true if `rc` means that one segment is corrupt, unreadable or missing. */
static bool
is_segment_error(int rc)
{
    return rc == -BUS_ERR_CORRUPT_MESSAGE || rc == -BUS_ERR_UNSUPPORTED_CODEC ||
           rc == -BUS_ERR_SYSTEM || rc == -BUS_ERR_RESOURCE_NOT_FOUND;
}

/*
 * Excludes a segment from the job and logs the reason. The first reason goes into the job's status.
 */
static void
skip_source(struct cleaner_job *job, struct cleaner_source *source, int rc)
{
    if (source->skipped)
        return;
    source->skipped = true;

    /* Retention may have deleted the file, which is no fault. If another program has, missing.c
     * reports that, and a repair or an operator may bring the records back. */
    if (rc == -BUS_ERR_RESOURCE_NOT_FOUND)
        return;

    trace(TRACE_ERROR, "%s: compaction skipped segment %020" PRId64 ".log: %s", job->name,
        source->base_offset, err_text());
    if (job->error_text[0] == '\0')
        snprintf(job->error_text, sizeof job->error_text, "skipped segment %020" PRId64 ".log: %s",
            source->base_offset, err_text());
}

/* Returns RESOURCE_NOT_FOUND if the file of the source has been deleted. */
static int
open_source(
    struct cleaner_reader *reader, struct cleaner_job *job, const struct cleaner_source *source)
{
    int rc = cleaner_reader_open(reader, job, source);
    if (rc < 0 && errno == ENOENT)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "a segment was deleted during compaction");
    return rc;
}

static void
add_progress(struct cleaner_job *job, int64_t bytes)
{
    /* Relaxed: used only for progress reports. */
    atomic_fetch_add_explicit(&job->bytes_done, bytes, memory_order_relaxed);
}

/* ---- building the offset map ----------------------------------------------------------------- */

enum { MAP_DONE = 0, MAP_FULL = 1 };

static int
map_records(struct cleaner_job *job, const struct cleaner_batch *batch)
{
    struct batch_iter iter;
    struct key_prefetcher keys;
    const struct hashed_record *entry;
    int rc = batch_iter_init(&iter, batch->bytes, batch->size, &batch->header, &job->filter.scratch,
        CLEANER_BATCH_BYTES_MAX);
    if (rc < 0)
        return rc;

    key_prefetcher_init(&keys, &iter, &job->map);
    while ((rc = key_prefetcher_next(&keys, &entry)) == 1) {
        if (entry->record.offset < job->clean_offset || entry->record.key_bytes < 0)
            continue;
        if (!offset_map_put(&job->map, entry->hash, entry->record.offset)) {
            job->map_end_offset = entry->record.offset;
            return MAP_FULL;
        }
    }
    return rc;
}

static int
map_batch(struct cleaner_job *job, const struct cleaner_batch *batch)
{
    const struct batch_header *header = &batch->header;
    if (batch_next_offset(header) <= job->clean_offset || header->attributes & BATCH_ATTR_CONTROL)
        return MAP_DONE;

    /* An aborted record must not replace the committed value of its key. */
    int rc = txn_filter_is_aborted(&job->filter.txns, header) ? MAP_DONE : map_records(job, batch);

    /* Also map the producer to its last batch, whose header must stay. If the map is full, the
     * producer's older empty batches are kept too, which is harmless. */
    if (rc == MAP_DONE && header->producer_id >= 0)
        (void)offset_map_put(&job->map, offset_map_hash_producer(&job->map, header->producer_id),
            header->base_offset);
    return rc;
}

static int
map_source(struct cleaner_job *job, const struct cleaner_source *source)
{
    struct cleaner_reader reader;
    struct cleaner_batch batch;

    int rc = open_source(&reader, job, source);
    while (rc == 0 && (rc = cleaner_reader_next(&reader, &batch)) == CLEANER_READER_BATCH) {
        rc = cleaner_should_stop(job) ? interrupted_error() : map_batch(job, &batch);
        add_progress(job, (int64_t)batch.size);
    }
    cleaner_reader_close(&reader);
    return rc;
}

/* Maps each key to its latest offset, for as much of the dirty range as fits in the map. */
static int
build_offset_map(struct cleaner_job *job)
{
    MUST(!job->map.slots);
    int rc = offset_map_init(&job->map, job->map_bytes);
    job->map_end_offset = job->dirty_offset;

    for (size_t i = 0; rc == 0 && i < job->source_count; i++) {
        struct cleaner_source *source = &job->sources[i];
        if (source->next_offset <= job->clean_offset)
            continue;

        rc = map_source(job, source);
        if (is_segment_error(rc)) {
            skip_source(job, source, rc);
            rc = 0;
        }
    }

    job->map_full = rc == MAP_FULL;
    return rc < 0 ? rc : 0;
}

static void
prepare_filter(struct cleaner_job *job)
{
    struct cleaner_filter *filter = &job->filter;
    filter->map = &job->map;
    filter->end_offset = job->map_end_offset;

    /* Now that the extent of the map is known, correct the total for progress reports. */
    int64_t total = atomic_load_explicit(&job->bytes_done, memory_order_relaxed);
    for (size_t i = 0; i < job->source_count && job->sources[i].base_offset < job->map_end_offset;
         i++)
        total += job->sources[i].bytes;
    atomic_store_explicit(&job->bytes_total, total, memory_order_relaxed);
}

/* ---- rewriting segments ---------------------------------------------------------------------- */

static int
write_batch(
    struct cleaner_job *job, struct cleaner_writer *writer, const struct cleaner_batch *batch)
{
    struct cleaner_filter *filter = &job->filter;
    int result = cleaner_filter_batch(filter, batch);
    job->group.read_failed = result < 0;
    if (result < 0)
        return result;

    if (result == FILTER_DROPPED)
        return 0;
    if (result == FILTER_UNCHANGED)
        return cleaner_writer_put(writer, &batch->header, batch->bytes, batch->size);

    struct batch_header header;
    int rc = batch_header_read(filter->out.data, filter->out.length, &header);
    return rc != BATCH_OK
               ? rc
               : cleaner_writer_put(writer, &header, filter->out.data, filter->out.length);
}

static int
open_source_for_filter(
    struct cleaner_reader *reader, struct cleaner_job *job, const struct cleaner_source *source)
{
    /* A segment skipped by the last run still holds records that later tombstones must delete. */
    if (job->skipped_offset >= 0 && source->next_offset > job->skipped_offset)
        job->filter.keep_tombstones = true;
    return open_source(reader, job, source);
}

static int
write_source(
    struct cleaner_job *job, struct cleaner_writer *writer, const struct cleaner_source *source)
{
    struct cleaner_reader reader;
    struct cleaner_batch batch;
    int rc = open_source_for_filter(&reader, job, source);
    job->group.read_failed = rc < 0;

    while (rc == 0) {
        rc = cleaner_reader_next(&reader, &batch);
        job->group.read_failed = rc < 0;
        if (rc != CLEANER_READER_BATCH)
            break;
        rc = cleaner_should_stop(job) ? interrupted_error() : write_batch(job, writer, &batch);
        add_progress(job, (int64_t)batch.size);
    }

    cleaner_reader_close(&reader);
    cleaner_filter_shrink(&job->filter);
    return rc;
}

static int64_t
free_bytes(const struct cleaner_job *job)
{
    struct statvfs disk;
    bool is_known = fstatvfs(job->dir_fd, &disk) == 0 && disk.f_blocks > 0;
    return is_known ? (int64_t)disk.f_bavail * (int64_t)disk.f_frsize : INT64_MAX;
}

/*
 * Returns DISK_FULL if what remains of `source` after filtering would not fit on the disk. Finding
 * that out by writing would wear the disk, and take the reserve from the state log, at every
 * attempt. Errors in reading are left to build_group().
 */
static int
check_space(struct cleaner_job *job, const struct cleaner_source *source)
{
    struct cleaner_filter *filter = &job->filter;
    struct cleaner_reader reader;
    struct cleaner_batch batch;
    int64_t available = job->group.free_bytes, bytes = 0, dropped = filter->dropped;
    if (source->bytes <= available)
        return 0;

    int rc = txn_filter_rewind(&filter->txns, &job->group.start);
    if (rc < 0)
        return rc;

    /* Filter the source without writing, and undo the effect on the counter afterwards. */
    rc = open_source_for_filter(&reader, job, source);
    while (rc >= 0 && bytes <= available && !cleaner_should_stop(job) &&
           cleaner_reader_next(&reader, &batch) == CLEANER_READER_BATCH) {
        rc = cleaner_filter_batch(filter, &batch);
        if (rc >= 0 && rc != FILTER_DROPPED)
            bytes += (int64_t)(rc == FILTER_UNCHANGED ? batch.size : filter->out.length);
    }

    cleaner_reader_close(&reader);
    filter->dropped = dropped;

    if (bytes <= available)
        return 0;
    return err_set(BUS_ERR_DISK_FULL,
        "not enough disk space to compact a segment of %" PRId64 " bytes: %" PRId64
        " bytes are free; free some space",
        source->bytes, available);
}

/* Returns true if source `at` can join the group, whose output so far is `bytes` long. */
static bool
fits_in_group(const struct cleaner_job *job, int64_t bytes, size_t at)
{
    const struct cleaner_source *source = &job->sources[at];
    if (at == job->group.first)
        return true;

    /* A loss segment is recognized as a file with one batch, so it is never merged. */
    if (source->is_loss || job->sources[job->group.first].is_loss)
        return false;

    /* Assume that the source does not shrink. The index counts offsets in 32 bits. */
    return !source->skipped && source->base_offset < job->map_end_offset &&
           bytes + source->bytes <= job->segment_bytes &&
           bytes + source->bytes <= job->group.free_bytes &&
           source->next_offset - job->sources[job->group.first].base_offset <= INT32_MAX;
}

/* Returns true if filtering changes no batch. On an error, build_group() will hit and report it. */
static bool
is_unchanged(struct cleaner_job *job, const struct cleaner_source *source)
{
    struct cleaner_reader reader;
    struct cleaner_batch batch;
    int64_t dropped = job->filter.dropped;

    int rc = open_source_for_filter(&reader, job, source);
    bool unchanged = rc == 0;
    while (unchanged && (rc = cleaner_reader_next(&reader, &batch)) != CLEANER_READER_END)
        unchanged = rc > 0 && !cleaner_should_stop(job) &&
                    cleaner_filter_batch(&job->filter, &batch) == FILTER_UNCHANGED;
    cleaner_reader_close(&reader);
    cleaner_filter_shrink(&job->filter);

    if (!unchanged)
        job->filter.dropped = dropped;
    return unchanged;
}

/*
 * Returns 1 if a group must end before `source`, because that is large and unchanged. Otherwise
 * returns 0, or NO_MEMORY. The filter stays at the start of the source.
 */
static int
ends_group(struct cleaner_job *job, const struct cleaner_source *source)
{
    if (source->bytes <= CLEANER_LARGE_SEGMENT_BYTES)
        return 0;

    struct open_txns mark = {0};
    int rc = txn_filter_mark(&job->filter.txns, &mark);
    bool unchanged = rc == 0 && is_unchanged(job, source);

    if (rc == 0)
        rc = txn_filter_rewind(&job->filter.txns, &mark);
    open_txns_clear(&mark);
    return rc < 0 ? rc : unchanged;
}

/*
 * Writes as many sources from [group->first, limit) as fit into one new segment. If a source is
 * corrupt, group->end is its index.
 */
static int
build_group(struct cleaner_job *job, size_t limit)
{
    MUST(job->group.first < limit && limit <= job->source_count);
    struct cleaner_group *group = &job->group;
    struct cleaner_writer writer;
    int64_t dropped = job->filter.dropped;

    int rc = cleaner_writer_open(&writer, job, job->sources[group->first].base_offset);
    group->end = group->first;
    group->read_failed = false;
    if (rc == 0)
        rc = txn_filter_rewind(&job->filter.txns, &group->start);

    while (rc == 0 && group->end < limit && fits_in_group(job, writer.position, group->end)) {
        const struct cleaner_source *source = &job->sources[group->end];
        if (group->end > group->first)
            rc = ends_group(job, source);
        if (rc == 0)
            rc = write_source(job, &writer, source);
        if (rc == 0)
            group->end++;
    }
    if (rc >= 0)
        rc = cleaner_writer_finish(&writer, &job->sources[group->end - 1]);

    group->position = writer.position;
    group->index = writer.index;
    cleaner_writer_close(&writer);
    if (rc == 0)
        return 0;

    job->filter.dropped = dropped;
    cleaner_writer_discard(job, job->sources[group->first].base_offset);
    return rc;
}

enum { GROUP_NONE = 0, GROUP_READY = 1 };

/*
 * Returns 1 if the next source stays as it is, otherwise 0 or NO_MEMORY. An unchanged segment is
 * rewritten only to merge it with its successor, and only if it is small. Otherwise a topic whose
 * keys never repeat would be copied in every run.
 */
static int
can_keep_segment(struct cleaner_job *job)
{
    const struct cleaner_source *source = &job->sources[job->next_source];
    bool may_merge = source->bytes <= CLEANER_LARGE_SEGMENT_BYTES &&
                     job->next_source + 1 < job->source_count &&
                     fits_in_group(job, source->bytes, job->next_source + 1);

    if (!is_unchanged(job, source))
        return 0;
    return may_merge ? ends_group(job, source + 1) : 1;
}

/*
 * Builds the group that starts at job->next_source. Returns GROUP_NONE if there is none to install.
 */
static int
try_group(struct cleaner_job *job)
{
    MUST(job->next_source < job->source_count);
    struct cleaner_group *group = &job->group;
    group->first = job->next_source;
    group->free_bytes = free_bytes(job);

    /* The first source may be read several times below, each time from this state. */
    int rc = txn_filter_mark(&job->filter.txns, &group->start);
    if (rc < 0)
        return rc;

    rc = can_keep_segment(job);
    if (rc < 0)
        return rc;
    if (rc == 1) {
        add_progress(job, job->sources[job->next_source++].bytes);
        return GROUP_NONE;
    }

    rc = check_space(job, &job->sources[group->first]);
    if (rc < 0)
        return rc;

    rc = build_group(job, job->source_count);

    /* The output may have a part of the failed source, and has been discarded. Build the group
     * again from the sources before it, if there are any. Retention may have deleted those too. */
    while (group->read_failed && is_segment_error(rc)) {
        skip_source(job, &job->sources[group->end], rc);
        if (group->end == group->first)
            return GROUP_NONE;
        rc = build_group(job, group->end);
    }

    return rc < 0 ? rc : GROUP_READY;
}

static int
next_group(struct cleaner_job *job)
{
    while (job->next_source < job->source_count &&
           job->sources[job->next_source].base_offset < job->map_end_offset) {
        if (job->sources[job->next_source].skipped) {
            /* Without the later tombstones, deleted records in this segment would reappear. */
            job->filter.keep_tombstones = true;
            job->next_source++;
            continue;
        }

        int rc = try_group(job);
        if (rc != GROUP_NONE)
            return rc;
    }
    return GROUP_NONE;
}

enum cleaner_phase
cleaner_job_run(struct cleaner_job *job)
{
    MUST(job->phase == CLEANER_READING || job->phase == CLEANER_REWRITING);
    int rc = 0;
    if (job->phase == CLEANER_READING) {
        job->start_ns = clock_mono_ns();
        rc = txn_filter_sort(&job->filter.txns);
        if (rc == 0)
            rc = build_offset_map(job);
        prepare_filter(job);
    }

    if (rc == 0)
        rc = next_group(job);
    if (rc == GROUP_READY)
        return CLEANER_INSTALLING;

    job->result = rc;
    if (rc < 0)
        err_save(job->error_text, sizeof job->error_text);
    return CLEANER_FINISHED;
}
