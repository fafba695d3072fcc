/* SPDX-License-Identifier: Apache-2.0
 * Lookups by timestamp and by leader epoch, for ListOffsets and OffsetForLeaderEpoch.
 *
 * A lookup by timestamp visits the segments in order. Under log->mutex, a step uses the time index
 * to choose where to read. It then searches without the lock, and with a small budget, because it
 * runs on the event loop. Whatever exceeds that budget is left to time_lookup_scan(), which another
 * thread calls. The search for the largest timestamp takes two rounds: FIND_MAX_TIMESTAMP finds the
 * value, and FIND_RECORD the first record that has it.
 */
#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "record/batch_iter.h"
#include "storage/log/log_internal.h"
#include "storage/log/offset_lookup.h"
#include "storage/log/replica/leader_epochs.h"
#include "storage/log/segments.h"
#include "storage/log/tail.h"
#include "storage/segment/batch_reader.h"

#include <stdlib.h>
#include <string.h>

enum {
    STEP_BYTES = 256 << 10,             /* read or decompressed by time_lookup_step() */
    SCAN_BYTES = 16 << 20,              /* after which time_lookup_scan() starts no other batch */
    DECOMPRESSED_BYTES_MAX = 256 << 20, /* of one batch */
};

enum lookup_goal {
    FIND_RECORD,
    FIND_MAX_TIMESTAMP, /* and then the first record that has it */
};

struct time_lookup {
    enum log_isolation isolation;
    enum lookup_goal goal;
    int64_t timestamp; /* the one to find, or the largest so far */
    uint8_t topic_id[STORAGE_ID_BYTES];
    int64_t start_offset, limit_offset; /* only records in this range match */
    int64_t next_offset; /* where the next segment begins; -1 before the first step */
    struct timestamp_offset found;
    int64_t corrupt_offset; /* was skipped, and is not reported yet; otherwise -1 */

    /* The segment that is being searched. */
    struct log_file *file; /* holds a reference; NULL if there is none */
    struct offset_bounds range;
    struct batch_reader reader;
    bool has_batch; /* reader.batch has not been searched yet */

    int rc; /* of time_lookup_scan() */
    char error[ERR_TEXT_BYTES_MAX];
};

/* ---- searching a segment, without the log ---------------------------------------------------- */

/** What one search may do. */
struct budget {
    int64_t bytes;     /* left to read or decompress */
    bool may_overdraw; /* in order to get past one batch or one corrupt range */
};

static void
close_segment(struct time_lookup *lookup)
{
    batch_reader_fini(&lookup->reader);
    log_file_unref(&lookup->file);
}

/* Searches the records of one batch, which is decompressed into `scratch`, up to `bytes_max`. */
static int
search_records(
    struct time_lookup *lookup, const struct buf *bytes, struct buf *scratch, size_t bytes_max)
{
    struct batch_header header;
    struct batch_iter iter;
    struct record record;
    int rc = batch_header_read(bytes->data, bytes->length, &header);
    if (rc == BATCH_OK)
        rc = batch_iter_init(&iter, bytes->data, bytes->length, &header, scratch, bytes_max);
    if (rc != 0)
        return rc < 0 ? rc : 0;

    while (lookup->found.offset < 0 && (rc = batch_iter_next(&iter, &record)) == 1) {
        if (record.timestamp < lookup->timestamp || record.offset < lookup->start_offset ||
            record.offset >= lookup->limit_offset)
            continue;
        lookup->timestamp = record.timestamp;
        if (lookup->goal == FIND_RECORD)
            lookup->found = (struct timestamp_offset){.offset = record.offset,
                .timestamp = record.timestamp,
                .leader_epoch = header.leader_epoch};
    }
    return rc < 0 ? rc : 0;
}

/* Returns 0, TIME_LOOKUP_NEEDS_SCAN or an error. Skips a corrupt batch, which no client can read.
 */
static int
read_batch(struct time_lookup *lookup, struct budget *budget)
{
    struct batch_reader *reader = &lookup->reader;
    int64_t size = reader->position - reader->batch_position;
    if (size > budget->bytes && !budget->may_overdraw)
        return TIME_LOOKUP_NEEDS_SCAN;

    struct buf bytes = {0}, scratch = {0};
    int rc = batch_reader_crc_ok(reader);
    if (rc == 0)
        lookup->corrupt_offset = reader->batch.base_offset;
    if (rc == 1) {
        uint8_t *to = buf_extend(&bytes, (size_t)size);
        rc = to ? pread_exact(reader->fd, to, (size_t)size, reader->batch_position)
                : err_no_memory();
        if (rc == 0)
            rc = search_records(lookup, &bytes, &scratch,
                budget->may_overdraw ? DECOMPRESSED_BYTES_MAX : STEP_BYTES);
    }

    /* The capacity also counts the output of a decompression that has failed. */
    budget->bytes -= size + (int64_t)scratch.capacity;
    buf_fini(&bytes);
    buf_fini(&scratch);

    if (rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;
    /* A batch that decompresses to more than the limit is also reported as corrupt. So a step,
     * which has the small limit, leaves the batch to a scan, and only a scan skips it. */
    return budget->may_overdraw ? 0 : TIME_LOOKUP_NEEDS_SCAN;
}

static int
search_batch(struct time_lookup *lookup, struct budget *budget)
{
    const struct batch_header *batch = &lookup->reader.batch;
    if (batch->count == 0 || batch->max_timestamp < lookup->timestamp)
        return 0;

    /* The header is enough to find the largest timestamp, unless the log starts inside the batch:
     * the header's timestamp may then belong to a deleted record. */
    if (lookup->goal == FIND_RECORD || batch->base_offset < lookup->start_offset)
        return read_batch(lookup, budget);
    lookup->timestamp = batch->max_timestamp;
    return 0;
}

/* Returns like batch_reader_next(), or TIME_LOOKUP_NEEDS_SCAN. Skips corruption. */
static int
next_batch(struct time_lookup *lookup, struct budget *budget)
{
    struct batch_reader *reader = &lookup->reader;
    int64_t from = reader->position;
    int rc = batch_reader_next(reader);
    if (rc != -BUS_ERR_CORRUPT_MESSAGE && !(rc == READER_END && reader->position < reader->end)) {
        /* Of a large batch, only the header has been read. */
        int64_t size = reader->position - from;
        budget->bytes -= size < READER_LARGE_BATCH_BYTES ? size : READER_LARGE_BATCH_BYTES;
        return rc;
    }

    /* The search for the next valid batch may read the whole segment, which a step must not. */
    if (!budget->may_overdraw)
        return TIME_LOOKUP_NEEDS_SCAN;
    budget->bytes = 0;
    rc = batch_reader_resync(reader, &lookup->range, &lookup->corrupt_offset);
    return rc == -BUS_ERR_CORRUPT_MESSAGE ? READER_END : rc;
}

/* Returns 0 after closing the segment, TIME_LOOKUP_NEEDS_SCAN or an error. */
static int
search_segment(struct time_lookup *lookup, struct budget budget)
{
    while (lookup->found.offset < 0) {
        if (budget.bytes <= 0)
            return TIME_LOOKUP_NEEDS_SCAN;

        int rc = lookup->has_batch ? READER_BATCH : next_batch(lookup, &budget);
        if (rc != READER_BATCH && rc != READER_END)
            return rc;
        if (rc == READER_END || lookup->reader.batch.base_offset >= lookup->limit_offset)
            break;

        /* If the budget ends at this batch, the scan must begin with the same one. */
        rc = search_batch(lookup, &budget);
        lookup->has_batch = rc != 0;
        if (rc != 0)
            return rc;
    }

    close_segment(lookup);
    return 0;
}

void
time_lookup_scan(struct time_lookup *lookup)
{
    MUST(lookup->file);
    lookup->rc = search_segment(lookup, (struct budget){SCAN_BYTES, true});
    if (lookup->rc < 0)
        err_save(lookup->error, sizeof lookup->error);
}

/* ---- choosing what to search ----------------------------------------------------------------- */

/*
 * Returns the offset up to which index->max_timestamp covers all batches, or -1. An index loaded
 * from its files covers the batch of its last entry.
 */
static int64_t
covered_offset(const struct index *index)
{
    MUST(index->loaded);
    if (index->offset >= 0)
        return index->offset;
    return index->entries > 0 ? index->last.offset + 1 : -1;
}

/*
 * Checks a time index entry against its batch. A flipped bit can leave an entry plausible, and only
 * the last entry was checked when the index was loaded.
 */
static bool
time_entry_is_valid(struct log *log, struct segment *segment, const struct index_time_entry *entry)
{
    struct batch_reader reader;
    int rc = log_locate(log, segment, entry->offset, &reader);
    bool valid = rc == READER_BATCH && reader.batch.max_timestamp == entry->timestamp;
    batch_reader_fini(&reader);
    return valid;
}

/* Returns the first offset in a segment that could match, or -1 if none can. */
static int64_t
first_candidate(const struct time_lookup *lookup, struct log *log, struct segment *segment)
{
    const struct index *index = &segment->index;
    struct index_files files = segment_index_files(log, segment);
    struct index_time_entry entry;

    /* No indexed batch is late enough, so only the part that is not indexed yet can match. */
    if (index->max_timestamp < lookup->timestamp) {
        int64_t covered = covered_offset(index);
        return index->complete ? -1 : max_i64(covered, segment->base_offset);
    }

    if (index_find_time(index, &files, lookup->timestamp, &entry) == 0 && entry.offset >= 0 &&
        time_entry_is_valid(log, segment, &entry))
        return entry.offset + 1;
    return segment->base_offset;
}

/* Takes the largest timestamp from the index. Returns the offset to read on from, or -1. */
static int64_t
use_indexed_max(struct time_lookup *lookup, const struct segment *segment)
{
    const struct index *index = &segment->index;
    int64_t covered = covered_offset(index);
    /* The maximum of the index is of no use if it may belong to an invisible or a deleted
     * record. */
    if (covered < 0 || covered > lookup->limit_offset ||
        segment->base_offset < lookup->start_offset)
        return segment->base_offset;

    if (index->max_timestamp > lookup->timestamp)
        lookup->timestamp = index->max_timestamp;
    return index->complete ? -1 : covered;
}

/* Moves on to the next segment, and sets lookup->file if that has to be read. */
static int
open_segment(struct time_lookup *lookup, struct log *log)
{
    int64_t from = lookup->next_offset;
    struct segment *segment = log->segments[segments_find(log, from)];
    lookup->range = (struct offset_bounds){segment->base_offset, segment_end_offset(log, segment)};
    lookup->next_offset = lookup->range.end_offset;
    if (lookup->next_offset <= from) { /* no segment has this offset */
        size_t next = segments_find(log, from) + 1;
        lookup->next_offset = next < log->count ? log->segments[next]->base_offset : INT64_MAX;
        return 0;
    }

    int rc = segment_load_index(log, segment);
    int64_t offset = -1;
    if (rc >= 0)
        offset = lookup->goal == FIND_RECORD ? first_candidate(lookup, log, segment)
                                             : use_indexed_max(lookup, segment);

    /* With -1, the index has shown that the segment need not be read. Otherwise the search starts
     * no earlier than `from`, since the records before that may be deleted. */
    if (offset >= 0) {
        struct batch_reader *reader = &lookup->reader;
        rc = log_locate(log, segment, offset > from ? offset : from, reader);
        /* If that offset is corrupt, the reader is on the first valid batch after it, if any. */
        if (rc == -BUS_ERR_CORRUPT_MESSAGE)
            rc = reader->batch.length > 0 ? READER_BATCH : READER_END;
        lookup->has_batch = rc == READER_BATCH;
        if (lookup->has_batch)
            lookup->file = log_file_ref(segment->file);
        else
            batch_reader_fini(reader);
    }

    segment_close_file(log, segment);
    return rc < 0 ? rc : 0;
}

/* Adapts the lookup to the current state of the log, and opens a segment if it needs one. */
static int
prepare_step(struct time_lookup *lookup, struct log *log)
{
    struct shm_tail tail;
    int rc = log_tail(log, &tail);
    if (rc < 0)
        return rc;

    /* Between two steps, the topic may have been deleted and created again under the same name. */
    if (lookup->next_offset < 0)
        memcpy(lookup->topic_id, log->options.topic_id, sizeof lookup->topic_id);
    if (memcmp(lookup->topic_id, log->options.topic_id, sizeof lookup->topic_id) != 0)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "the topic was deleted");

    /* The range only shrinks, so that the lookup ends even while producers keep appending. */
    int64_t limit_offset = log_read_limit(log, &tail, lookup->isolation);
    if (limit_offset < lookup->limit_offset)
        lookup->limit_offset = limit_offset;
    lookup->start_offset = log->start_offset;
    if (lookup->next_offset < log->start_offset)
        lookup->next_offset = log->start_offset;

    bool needs_segment =
        !lookup->file && lookup->found.offset < 0 && lookup->next_offset < lookup->limit_offset;
    return needs_segment ? open_segment(lookup, log) : 0;
}

static void
report_corruption(struct time_lookup *lookup, struct log *log)
{
    int64_t offset = lookup->corrupt_offset;
    if (offset < 0)
        return;
    lookup->corrupt_offset = -1;
    pthread_mutex_lock(&log->mutex);
    if (log->count > 0)
        log_report_corruption(log, log->segments[segments_find(log, offset)], offset);
    pthread_mutex_unlock(&log->mutex);
}

int
time_lookup_step(struct time_lookup *lookup, struct log *log, struct timestamp_offset *found)
{
    if (lookup->rc < 0)
        return err_restore(lookup->rc, lookup->error);

    pthread_mutex_lock(&log->mutex);
    int rc = prepare_step(lookup, log);
    pthread_mutex_unlock(&log->mutex);

    if (rc == 0 && lookup->file)
        rc = search_segment(lookup, (struct budget){STEP_BYTES, false});
    report_corruption(lookup, log);
    if (rc != 0)
        return rc;

    if (lookup->found.offset < 0 && lookup->next_offset < lookup->limit_offset)
        return TIME_LOOKUP_MORE;

    if (lookup->goal == FIND_MAX_TIMESTAMP) {
        lookup->goal = FIND_RECORD;
        lookup->next_offset = 0;
        return TIME_LOOKUP_MORE;
    }

    *found = lookup->found;
    return TIME_LOOKUP_DONE;
}

struct time_lookup *
time_lookup_new(int64_t timestamp_ms)
{
    MUST(timestamp_ms >= TIME_LOOKUP_MAX);
    struct time_lookup *lookup = malloc(sizeof *lookup);
    if (lookup)
        *lookup = (struct time_lookup){
            .goal = timestamp_ms == TIME_LOOKUP_MAX ? FIND_MAX_TIMESTAMP : FIND_RECORD,
            .timestamp = timestamp_ms,
            .limit_offset = INT64_MAX,
            .next_offset = -1,
            .corrupt_offset = -1,
            .found = {.offset = -1, .timestamp = -1, .leader_epoch = -1}};
    return lookup;
}

void
time_lookup_set_isolation(struct time_lookup *lookup, enum log_isolation isolation)
{
    lookup->isolation = isolation;
}

void
time_lookup_free(struct time_lookup **lookup)
{
    if (*lookup)
        close_segment(*lookup);
    free(*lookup);
    *lookup = NULL;
}

/* ---- leader epochs --------------------------------------------------------------------------- */

int
log_find_epoch(struct log *log, int64_t offset, int32_t *leader_epoch)
{
    struct shm_tail tail;
    struct segment *segment;
    struct batch_reader reader = {0};
    pthread_mutex_lock(&log->mutex);
    *leader_epoch = log->options.leader_epoch;
    int rc = log_tail(log, &tail);
    if (rc == 0)
        rc = log_check_range(log, &tail, offset);

    if (rc == 0 && offset < tail.end_offset)
        rc = log_locate_any(log, offset, &segment, &reader);
    if (rc == READER_BATCH)
        *leader_epoch = reader.batch.leader_epoch;

    batch_reader_fini(&reader);
    pthread_mutex_unlock(&log->mutex);
    return rc < 0 ? rc : 0;
}

int
log_find_epoch_end(struct log *log, int32_t leader_epoch, struct log_epoch_end *end)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0)
        epochs_find_end(log, leader_epoch, end);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}
