/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/log/producer_scan.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/trace.h"
#include "record/batch_header.h"
#include "storage/log/log_internal.h"
#include "storage/segment/batch_reader.h"

#include <inttypes.h>

enum {
    PIECE_BYTES = 64 * 1024 * 1024,     /* told at once, of what the indexes have passed already */
    LAST_PIECE_BYTES = 8 * 1024 * 1024, /* the loop may wait for it */
    STEP_BATCHES = 16,                  /* between two points where others may have the CPU */
    GIVE_WAY_MS = 20,                   /* so long it does */
    RETRY_S = 60,                       /* until what could not be read is tried once more */
};

void
store_set_producers(struct store *store, const struct store_producers *producers)
{
    store->producers = producers ? *producers : (struct store_producers){0};
}

/* ---- telling -------------------------------------------------------------------------------- */

static void
tell(struct telling *telling, const struct batch_header *batch, int64_t next_offset)
{
    MUST(telling->from >= 0 && telling->from < next_offset);
    const struct store_producers *producers = &telling->log->store->producers;
    struct store_told told = {.from = telling->from, .next_offset = next_offset, .batch = batch};
    producers->tell(producers->context, telling->log, &told);
    telling->from = next_offset;
}

void
telling_batch(struct telling *telling, const struct batch_header *batch)
{
    int64_t next_offset = batch_next_offset(batch);
    /* Batches of nobody in particular are told together, by the next one that counts. */
    if (telling->from >= 0 && batch->producer_id >= 0 && next_offset > telling->from)
        tell(telling, batch, next_offset);
}

void
telling_end(struct telling *telling, int64_t next_offset)
{
    if (telling->from >= 0 && next_offset > telling->from)
        tell(telling, NULL, next_offset);
}

/* ---- what was not told in time -------------------------------------------------------------- */

/* The batches of a segment that are left to tell. */
struct rest {
    struct walk walk;
    struct log_file *file; /* a reference */
    struct walk_range range;
};

/* The next batch, whatever lies before it. */
static int
next_batch(struct rest *rest, int64_t expected)
{
    struct walk *walk = &rest->walk;
    int64_t lost;
    int rc = walk_next(walk);
    if (rc == WALK_BATCH && batch_next_offset(&walk->batch) <= rest->range.end_offset)
        return rc;
    if (rc == WALK_END && walk->position >= walk->end)
        return rc;
    /* No checksum covers the base offset. */
    if (rc == WALK_BATCH)
        walk_seek(walk, walk->batch_position, expected);
    return rc < 0 && rc != -BUS_ERR_CORRUPT_MESSAGE ? rc : walk_skip(walk, &rest->range, &lost);
}

/* Goes to the batch that contains `offset`, or to the next one. */
static int
begin_rest(struct log *log, int64_t offset, struct rest *rest)
{
    pthread_mutex_lock(&log->mutex);
    struct segment *segment = log->segments[segments_find(log, offset)];
    rest->range = (struct walk_range){
        .least = segment->base_offset, .end_offset = segment_end_offset(log, segment)};
    int rc = log_locate(log, segment, offset, &rest->walk);
    if (segment->file)
        rest->file = log_file_ref(segment->file);
    pthread_mutex_unlock(&log->mutex);
    if (rc != WALK_BATCH && rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;
    /* Corrupt: the offset itself is lost, and this is the batch behind it. */
    walk_seek(&rest->walk, rest->walk.batch_position, -1);
    return next_batch(rest, offset);
}

/* Tells of a segment up to `offset`, or of `bytes` of it, which are counted down. *end_offset is
 * the segment's. */
static int
tell_segment(struct telling *telling, int64_t offset, int64_t *bytes, int64_t *end_offset)
{
    MUST(*bytes > 0 && telling->from < offset);
    struct rest rest = {0};
    int64_t until_ns = clock_mono_ns() + GIVE_WAY_MS * INT64_C(1000000);
    int rc = begin_rest(telling->log, telling->from, &rest);
    int64_t at = telling->from, begin = rest.walk.batch_position;
    for (int n = 1; rc == WALK_BATCH; n++) {
        telling_batch(telling, &rest.walk.batch);
        at = batch_next_offset(&rest.walk.batch);
        if (at >= offset || rest.walk.position - begin >= *bytes)
            break;
        if (n % STEP_BATCHES == 0 && !log_is_awaited(telling->log))
            cpu_give_way(until_ns);
        rc = next_batch(&rest, at);
    }
    *bytes -= rest.walk.position - begin;
    *end_offset = rest.range.end_offset;
    walk_fini(&rest.walk);
    log_file_unref(&rest.file);
    if (rc >= 0)
        telling_end(telling, rc == WALK_BATCH ? at : rest.range.end_offset);
    return rc < 0 ? rc : 0;
}

/* What cannot be read may be read later, but not for ever. Whether the segment is passed over. */
static bool
gives_up(const struct telling *telling, bool is_last)
{
    struct log_told *told = &telling->log->told;
    if (is_last || (told->retry_ns > 0 && told->failed_offset == telling->from)) {
        trace(TRACE_WARNING, "%s-%" PRId32 ": who wrote offset %" PRId64 " is not known: %s",
            telling->log->topic, telling->log->options.partition, telling->from, err_text());
        return true;
    }
    told->failed_offset = telling->from;
    told->retry_ns = clock_mono_ns() + RETRY_S * INT64_C(1000000000);
    return false;
}

/* Tells of what lies below `offset`, or of some `bytes` of it. */
static int
catch_up(struct telling *telling, int64_t offset, int64_t bytes, bool is_last)
{
    struct log *log = telling->log;
    int64_t end_offset;
    if (!is_last && clock_mono_ns() < log->told.retry_ns)
        return 0;
    pthread_mutex_lock(&log->mutex);
    if (telling->from < log->segments[0]->base_offset)
        telling->from = log->segments[0]->base_offset;
    pthread_mutex_unlock(&log->mutex);
    while (telling->from < offset && bytes > 0) {
        int rc = tell_segment(telling, offset, &bytes, &end_offset);
        if (rc < 0 && !gives_up(telling, is_last))
            return rc;
        if (rc < 0)
            telling_end(telling, end_offset);
    }
    return 0;
}

/* ---- when ----------------------------------------------------------------------------------- */

/* Begins behind what is known. False: there is nobody to be told, or he cannot hear now. */
static bool
begin(struct telling *telling, struct log *log)
{
    const struct store_producers *producers = &log->store->producers;
    *telling = (struct telling){.log = log, .from = -1};
    if (producers->tell)
        telling->from = producers->known(producers->context, log);
    return telling->from >= 0;
}

/* Whether older segments will be told of when they get their indexes. */
static bool
is_ahead(struct log *log, const struct segment *segment)
{
    bool ahead = false;
    pthread_mutex_lock(&log->mutex);
    for (size_t i = 0; !ahead && log->segments[i] != segment; i++)
        ahead = !log->segments[i]->index.complete;
    pthread_mutex_unlock(&log->mutex);
    return ahead;
}

void
telling_begin(
    struct telling *telling, struct log *log, const struct segment *segment, int64_t offset)
{
    if (begin(telling, log) && telling->from < offset && !is_ahead(log, segment))
        (void)catch_up(telling, offset, PIECE_BYTES, false);
    if (telling->from < offset)
        telling->from = -1;
}

bool
telling_rest(struct log *log)
{
    struct telling telling;
    pthread_mutex_lock(&log->mutex);
    int64_t end_offset = log->end_offset;
    pthread_mutex_unlock(&log->mutex);
    if (log->told.offset >= end_offset || !begin(&telling, log))
        return false;
    int64_t before = telling.from;
    int rc = catch_up(&telling, end_offset, PIECE_BYTES, false);
    log->told.offset = telling.from;
    return rc == 0 && telling.from > before && telling.from < end_offset;
}

bool
telling_last(struct log *log, int64_t offset)
{
    const struct store_producers *producers = &log->store->producers;
    struct telling telling;
    if (!producers->tell)
        return true;
    int rc = begin(&telling, log) ? catch_up(&telling, offset, LAST_PIECE_BYTES, true) : -1;
    if (rc == 0 && telling.from < offset)
        return false;
    if (rc == 0)
        rc = producers->keep(producers->context, log);
    /* Space on a full disk is worth more than this knowledge. */
    if (rc < 0)
        trace(TRACE_WARNING, "%s-%" PRId32 ": who wrote what is removed may be forgotten: %s",
            log->topic, log->options.partition, err_text());
    return true;
}
