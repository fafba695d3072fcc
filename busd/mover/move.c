/* SPDX-License-Identifier: Apache-2.0
 * Fetches the records of due jobs, and builds their batches.
 *
 * Jobs that are due together may lie anywhere in the log. So the fetch goes through them in the
 * order of their offsets, which reads each batch once, and takes as many rounds as that needs. In
 * each round, the event loop finds some slices, and the worker thread copies the records from them.
 * The last round also builds the batch, in the order in which the jobs are due.
 */
#include "mover/move.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "protocol/schema.h"
#include "record/builder.h"
#include "record/codec.h"
#include "runtime/async_job.h"

#include <stdlib.h>

enum {
    JOBS_MAX = 4096,
    BATCH_BYTES = 512 << 10, /* a batch is larger only if it has a single job */
    ROUND_SLICES_MAX = 64,
    ROUND_BYTES = 1 << 20,
    GAP_OFFSETS_MAX = 16, /* a slice goes on over that many records that it does not need */
};

struct moved_job {
    struct job_entry entry;
    bool is_found;
    size_t at; /* of its key in `records`, where its value and its headers follow */
    int32_t key_bytes, value_bytes, header_count;
};

struct job_move {
    struct async_job job; /* must be first */
    bool has_started;     /* the job, at least once */
    size_t max_bytes;
    int64_t wall_ms;

    struct moved_job *jobs; /* owned */
    size_t count, capacity;
    size_t bytes; /* the batch of all jobs is no larger */

    struct job_slice slices[ROUND_SLICES_MAX];
    size_t slice_count;
    size_t located_count; /* of the jobs, in this round and the earlier ones */
    size_t fetched_count;
    struct buf records;

    struct batch_builder builder;
    struct bytes copies; /* in the builder */
    bool is_too_large;   /* the only job */
    int rc;
    char error[ERR_TEXT_BYTES_MAX];
};

/* ---- the worker thread ----------------------------------------------------------------------- */

static int
copy_record(void *context, const struct record *record, int codec)
{
    struct job_move *move = context;
    (void)codec;

    /* Compaction may have deleted the records of some jobs. */
    while (move->fetched_count < move->located_count &&
           move->jobs[move->fetched_count].entry.offset < record->offset)
        move->fetched_count++;
    if (move->fetched_count == move->located_count)
        return 1;

    struct moved_job *job = &move->jobs[move->fetched_count];
    if (job->entry.offset != record->offset)
        return 0;
    if (record->key_bytes < 0 || record->value_bytes < 0 ||
        (int64_t)record->key_bytes + record->value_bytes + (int64_t)record->headers_bytes !=
            job->entry.bytes)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "a record has changed on the disk");

    *job = (struct moved_job){job->entry, true, move->records.length, record->key_bytes,
        record->value_bytes, record->header_count};
    buf_put(&move->records, record->key, (size_t)record->key_bytes);
    buf_put(&move->records, record->value, (size_t)record->value_bytes);
    buf_put(&move->records, record->headers, record->headers_bytes);
    return buf_failed(&move->records) ? err_no_memory() : 0;
}

static int
append_copy(struct job_move *move, const struct moved_job *job)
{
    const uint8_t *key = move->records.data + job->at;
    const uint8_t *value = key + job->key_bytes;
    const struct builder_record copy = {
        move->wall_ms, key, job->key_bytes, value, job->value_bytes, NULL, 0};
    size_t headers_bytes = (size_t)(job->entry.bytes - job->key_bytes - job->value_bytes);
    return builder_append_with_headers(
        &move->builder, &copy, value + job->value_bytes, headers_bytes, job->header_count);
}

static int
finish_batch(struct job_move *move, struct bytes *batch)
{
    const void *data = NULL;
    size_t bytes = 0;
    int rc = builder_count(&move->builder) > 0 ? builder_finish(&move->builder, &data, &bytes) : 0;
    *batch = (struct bytes){data, (int32_t)bytes};
    return rc;
}

static int
compare_offsets(const void *left, const void *right)
{
    const struct moved_job *a = left, *b = right;
    return (a->entry.offset > b->entry.offset) - (a->entry.offset < b->entry.offset);
}

static int
compare_times(const void *left, const void *right)
{
    const struct moved_job *a = left, *b = right;
    if (a->entry.key.due_ms != b->entry.key.due_ms)
        return a->entry.key.due_ms < b->entry.key.due_ms ? -1 : 1;
    return compare_offsets(a, b);
}

static int
build_copies(struct job_move *move)
{
    qsort(move->jobs, move->count, sizeof *move->jobs, compare_times);
    int rc = builder_init(&move->builder, move->bytes, move->bytes);

    /* The size limit applies to compressed batches, so a producer may have scheduled a job that
     * fits only in that form. Such a job moves alone, with the codec that its producer chose. */
    struct builder_options options = BUILDER_OPTIONS_PLAIN;
    if (move->bytes > move->max_bytes)
        options.codec = move->jobs[0].entry.codec;
    if (rc == 0)
        builder_reset(&move->builder, &options);

    for (size_t i = 0; rc == 0 && i < move->count; i++)
        if (move->jobs[i].is_found && !move->jobs[i].entry.is_copied)
            rc = append_copy(move, &move->jobs[i]);
    MUST(rc != BUILDER_FULL);

    if (rc == 0)
        rc = finish_batch(move, &move->copies);
    move->is_too_large = rc == 0 && (size_t)move->copies.len > move->max_bytes;
    return rc;
}

static void
release_slices(struct job_move *move)
{
    while (move->slice_count > 0)
        job_slice_release(&move->slices[--move->slice_count]);
}

static void
run_round(struct async_job *job)
{
    struct job_move *move = (struct job_move *)job;
    for (size_t i = 0; move->rc == 0 && i < move->slice_count; i++)
        move->rc = job_slice_each(&move->slices[i], false, copy_record, move);
    release_slices(move);

    if (move->rc == 0 && move->located_count == move->count)
        move->rc = build_copies(move);
    if (move->rc < 0)
        err_save(move->error, sizeof move->error);
}

static void
free_move(struct async_job *job)
{
    struct job_move *move = (struct job_move *)job;
    release_slices(move);
    builder_fini(&move->builder);
    buf_fini(&move->records);
    free(move->jobs);
    free(move);
}

/* ---- selecting and fetching ------------------------------------------------------------------ */

bool
job_is_too_large(const struct job_entry *entry, size_t max_bytes)
{
    return entry->codec == CODEC_NONE && BATCH_HEADER_BYTES + (size_t)entry->bytes > max_bytes;
}

struct job_move *
job_move_new(size_t max_bytes, int64_t wall_ms)
{
    struct job_move *move = calloc(1, sizeof *move);
    if (!move)
        return NULL;

    move->job = (struct async_job){.run = run_round, .free = free_move};
    move->max_bytes = max_bytes;
    move->wall_ms = wall_ms;
    move->bytes = BATCH_HEADER_BYTES;
    return move;
}

int
job_move_add(struct job_move *move, const struct job_entry *entry)
{
    /* The builder reserves that overhead, in which the count of headers takes one byte. */
    size_t bytes = move->bytes + (size_t)entry->bytes + BUILDER_RECORD_OVERHEAD_MAX + 4;
    if (move->count == JOBS_MAX ||
        (move->count > 0 && bytes > min_size(BATCH_BYTES, move->max_bytes)))
        return 0;
    if (!ARRAY_RESERVE(move->jobs, move->capacity, move->count + 1))
        return err_no_memory();

    move->jobs[move->count++] = (struct moved_job){.entry = *entry};
    move->bytes = bytes;
    return 1;
}

size_t
job_move_bytes(const struct job_move *move)
{
    return move->bytes;
}

static void
locate_jobs_below(struct job_move *move, int64_t end_offset)
{
    while (move->located_count < move->count &&
           move->jobs[move->located_count].entry.offset < end_offset)
        move->located_count++;
}

/** Returns true if the next job is close enough to the batch to be read in the same slice. */
static bool
on_batch(void *context, const struct batch_header *batch)
{
    struct job_move *move = context;
    int64_t end_offset = batch_next_offset(batch);
    locate_jobs_below(move, end_offset);
    return move->located_count < move->count &&
           move->jobs[move->located_count].entry.offset - end_offset <= GAP_OFFSETS_MAX;
}

static int
find_slices(struct job_move *move, struct job_source *source)
{
    size_t bytes = 0;
    while (move->located_count < move->count && move->slice_count < ROUND_SLICES_MAX &&
           bytes < ROUND_BYTES) {
        const struct log_read_options options = {
            .offset = move->jobs[move->located_count].entry.offset,
            .isolation = LOG_READ_VISIBLE,
            .on_batch = on_batch,
            .context = move};
        struct job_slice *slice = &move->slices[move->slice_count];
        int rc = job_slice_read(source, &options, slice);
        if (rc < 0)
            return rc;

        move->slice_count++;
        bytes += slice->batches.bytes;
        locate_jobs_below(move, slice->next_offset); /* a lost range has no batch */
    }
    return 0;
}

int
job_move_fetch(
    struct job_move *move, struct job_source *source, struct task *task, struct worker *worker)
{
    MUST(move->count > 0);
    if (!move->has_started) {
        qsort(move->jobs, move->count, sizeof *move->jobs, compare_offsets);
    } else {
        if (!async_job_is_done(&move->job))
            return JOB_MOVE_PENDING;
        if (move->rc < 0)
            return err_restore(move->rc, move->error);
        if (move->located_count == move->count)
            return 0;
    }

    int rc = find_slices(move, source);
    if (rc < 0)
        return rc;

    move->has_started = true;
    rc = async_job_start(&move->job, task, worker);
    return rc < 0 ? rc : JOB_MOVE_PENDING;
}

/* ---- the results ----------------------------------------------------------------------------- */

struct bytes
job_move_end_fetch(struct job_move *move, struct job_window *window)
{
    /* Compaction deletes a record only if a later one has its key. The window gets that one when
     * the mover reads it. If it was a tombstone, and has expired too, the job is cancelled. */
    for (size_t i = 0; i < move->count; i++) {
        struct job_entry *entry = job_window_find(window, &move->jobs[i].entry.key);
        MUST(entry);
        entry->is_too_large = move->is_too_large;
        if (!move->jobs[i].is_found)
            job_entry_discard(entry);
    }

    job_window_sweep(window);
    return move->is_too_large ? (struct bytes){0} : move->copies;
}

void
job_move_mark_copied(const struct job_move *move, struct job_window *window)
{
    for (size_t i = 0; i < move->count; i++) {
        struct job_entry *entry = job_window_find(window, &move->jobs[i].entry.key);
        if (entry)
            entry->is_copied = true;
    }
}

/** Returns the entry of a job if that gets a tombstone, and otherwise NULL. */
static struct job_entry *
find_deletable(const struct job_window *window, const struct moved_job *job)
{
    struct job_entry *entry = job_window_find(window, &job->entry.key);
    return entry && entry->is_copied && !entry->is_held ? entry : NULL;
}

int
job_move_build_tombstones(
    struct job_move *move, const struct job_window *window, struct bytes *batch)
{
    move->copies = (struct bytes){0};
    builder_reset(&move->builder, &BUILDER_OPTIONS_PLAIN);

    int rc = 0;
    for (size_t i = 0; rc == 0 && i < move->count; i++) {
        const struct moved_job *job = &move->jobs[i];
        if (find_deletable(window, job))
            rc = builder_append(&move->builder, &(struct builder_record){.ts = move->wall_ms,
                                                    .key = move->records.data + job->at,
                                                    .key_bytes = job->key_bytes,
                                                    .value_bytes = -1});
    }
    MUST(rc != BUILDER_FULL);

    if (rc == 0)
        rc = finish_batch(move, batch);
    return rc < 0 ? rc : builder_count(&move->builder);
}

void
job_move_remove_jobs(const struct job_move *move, struct job_window *window)
{
    for (size_t i = 0; i < move->count; i++) {
        struct job_entry *entry = find_deletable(window, &move->jobs[i]);
        if (entry)
            job_entry_discard(entry);
    }
    job_window_sweep(window);
}

void
job_move_free(struct job_move **move)
{
    if (*move && (*move)->has_started)
        async_job_release(&(*move)->job);
    else if (*move)
        free_move(&(*move)->job);
    *move = NULL;
}
