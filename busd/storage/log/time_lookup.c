/* SPDX-License-Identifier: Apache-2.0
 * Lookups by timestamp and by leader epoch, for ListOffsets and OffsetForLeaderEpoch.
 */
#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "record/batch_iter.h"
#include "storage/log/log_internal.h"
#include "storage/segment/batch_reader.h"

#include <inttypes.h>

/* Limit on the decompressed size of a batch during a timestamp lookup. */
enum { DECOMPRESSED_BYTES_MAX = 256 * 1024 * 1024 };

/* State of a timestamp lookup. */
struct search {
    struct log *log;
    int64_t timestamp;
    int64_t limit_offset; /* only records below this offset match */
    bool find_max;        /* find the batch's largest timestamp, not its first match */
    struct timestamp_offset *found;
};

static int
copy_batch(const struct batch_reader *reader, struct buf *bytes)
{
    size_t n = (size_t)(reader->position - reader->batch_position);
    buf_clear(bytes);
    uint8_t *to = buf_extend(bytes, n);
    return to ? pread_exact(reader->fd, to, n, reader->batch_position) : err_no_memory();
}

static bool
record_matches(const struct search *search, const struct record *record)
{
    return record->timestamp >= search->timestamp && record->offset >= search->log->start_offset &&
           record->offset < search->limit_offset;
}

/* Searches the records of a copied batch. Returns 1 on a match, 0 if there is none, or an error. */
static int
search_records(struct search *search, const struct buf *bytes, struct buf *scratch)
{
    struct batch_header header;
    struct batch_iter iter;
    struct record record;
    int rc = batch_header_read(bytes->data, bytes->length, &header);
    if (rc == BATCH_OK)
        rc = batch_iter_init(
            &iter, bytes->data, bytes->length, &header, scratch, DECOMPRESSED_BYTES_MAX);
    if (rc != 0)
        return rc < 0 ? rc : 0;
    bool any = false;
    while ((!any || search->find_max) && (rc = batch_iter_next(&iter, &record)) == 1) {
        if (!record_matches(search, &record) ||
            (any && record.timestamp <= search->found->timestamp))
            continue;
        *search->found = (struct timestamp_offset){.offset = record.offset,
            .timestamp = record.timestamp,
            .leader_epoch = header.leader_epoch};
        any = true;
    }
    return rc < 0 ? rc : any;
}

/* Skips a corrupt batch, since no client can read its records. */
static int
search_batch(struct search *search, struct batch_reader *reader)
{
    struct buf bytes, scratch;
    int rc = batch_reader_crc_ok(reader);
    if (rc != 1)
        return rc;
    buf_init(&bytes);
    buf_init(&scratch);
    rc = copy_batch(reader, &bytes);
    if (rc == 0)
        rc = search_records(search, &bytes, &scratch);
    buf_fini(&bytes);
    buf_fini(&scratch);
    return rc == -BUS_ERR_CORRUPT_MESSAGE ? 0 : rc;
}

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
search_start_offset(struct search *search, struct segment *segment)
{
    const struct index *index = &segment->index;
    struct index_files files = segment_index_files(search->log, segment);
    struct index_time_entry entry;
    int64_t offset = segment->base_offset;
    if (index->max_timestamp < search->timestamp) {
        if (index->complete)
            return -1;
        if (covered_offset(index) > offset)
            offset = covered_offset(index);
    } else if (index_find_time(index, &files, search->timestamp, &entry) == 0 &&
               entry.offset >= 0 && time_entry_is_valid(search->log, segment, &entry)) {
        offset = entry.offset + 1;
    }
    return offset > search->log->start_offset ? offset : search->log->start_offset;
}

/* Reads the next batch, skipping corruption. */
static int
next_batch(struct search *search, struct segment *segment, struct batch_reader *reader)
{
    int64_t from;
    int rc = batch_reader_next(reader);
    if (rc != -BUS_ERR_CORRUPT_MESSAGE && !(rc == READER_END && reader->position < reader->end))
        return rc;
    return log_skip_corrupt(search->log, segment, reader, &from);
}

/* Finds the batch at `offset` or, if that one is corrupt, the first valid batch after it. */
static int
first_batch(
    struct search *search, struct segment *segment, int64_t offset, struct batch_reader *reader)
{
    int rc = log_locate(search->log, segment, offset, reader);
    if (rc == -BUS_ERR_CORRUPT_MESSAGE && reader->window)
        rc = reader->position < reader->end ? READER_BATCH : READER_END;
    return rc;
}

static int
search_segment(struct search *search, struct segment *segment)
{
    struct batch_reader reader;
    int rc = segment_load_index(search->log, segment);
    if (rc < 0)
        return rc;
    int64_t offset = search_start_offset(search, segment);
    if (offset < 0)
        return 0;
    rc = first_batch(search, segment, offset, &reader);
    int found = 0;
    while (rc == READER_BATCH && found == 0 && reader.batch.base_offset < search->limit_offset) {
        if (reader.batch.max_timestamp >= search->timestamp)
            found = search_batch(search, &reader);
        if (found == 0)
            rc = next_batch(search, segment, &reader);
    }
    batch_reader_fini(&reader);
    return found != 0 ? found : rc == -BUS_ERR_CORRUPT_MESSAGE || rc > 0 ? 0 : rc;
}

static int
search_log(struct search *search)
{
    struct log *log = search->log;
    *search->found = (struct timestamp_offset){.offset = -1, .timestamp = -1, .leader_epoch = -1};
    for (size_t i = segments_find(log, log->start_offset); i < log->count; i++) {
        if (log->segments[i]->base_offset >= search->limit_offset)
            break;
        int rc = search_segment(search, log->segments[i]);
        segment_close_file(log, log->segments[i]);
        if (rc != 0)
            return rc < 0 ? rc : 0;
    }
    return 0;
}

int
log_find_time(struct log *log, int64_t timestamp_ms, struct timestamp_offset *found)
{
    struct search search = {.log = log, .timestamp = timestamp_ms, .found = found};
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0) {
        search.limit_offset = log_read_limit(log, &tail, LOG_READ_VISIBLE);
        rc = search_log(&search);
    }
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

/*
 * Raises *max to the largest timestamp of the current batch. If the log starts inside the batch,
 * the header's timestamp may belong to a deleted record.
 */
static int
batch_max_timestamp(struct log *log, struct batch_reader *reader, int64_t *max)
{
    struct timestamp_offset found = {.timestamp = reader->batch.max_timestamp};
    struct search search = {.log = log,
        .timestamp = *max,
        .limit_offset = INT64_MAX,
        .find_max = true,
        .found = &found};
    int rc = reader->batch.count > 0 && found.timestamp > *max;
    if (rc == 1 && reader->batch.base_offset < log->start_offset)
        rc = search_batch(&search, reader);
    if (rc == 1)
        *max = found.timestamp;
    return rc < 0 ? rc : 0;
}

/* Raises *max to the largest timestamp in the visible batches of a segment. */
static int
segment_max_timestamp(struct log *log, struct segment *segment, int64_t limit_offset, int64_t *max)
{
    struct batch_reader reader;
    int rc = segment_load_index(log, segment);
    if (rc < 0)
        return rc;
    const struct index *index = &segment->index;
    int64_t from = covered_offset(index);
    bool covered = from >= 0 && from <= limit_offset && segment->base_offset >= log->start_offset;
    if (covered && index->max_timestamp > *max)
        *max = index->max_timestamp;
    if (covered && index->complete)
        return 0;
    if (!covered)
        from = segment->base_offset;
    rc = log_locate(log, segment, from > log->start_offset ? from : log->start_offset, &reader);
    while (rc == READER_BATCH && reader.batch.base_offset < limit_offset) {
        rc = batch_max_timestamp(log, &reader, max);
        if (rc == 0)
            rc = batch_reader_next(&reader);
    }
    batch_reader_fini(&reader);
    return rc == -BUS_ERR_CORRUPT_MESSAGE || rc > 0 ? 0 : rc;
}

int
log_find_max_time(struct log *log, struct timestamp_offset *found)
{
    struct search search = {.log = log, .timestamp = -1, .found = found};
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0) {
        search.limit_offset = log_read_limit(log, &tail, LOG_READ_VISIBLE);
        for (size_t i = segments_find(log, log->start_offset); rc == 0 && i < log->count; i++) {
            rc = segment_max_timestamp(
                log, log->segments[i], search.limit_offset, &search.timestamp);
            segment_close_file(log, log->segments[i]);
        }
        if (rc == 0)
            rc = search_log(&search);
    }
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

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

static void
find_epoch_end(const struct log *log, int32_t leader_epoch, struct log_epoch_end *end)
{
    *end = (struct log_epoch_end){.leader_epoch = -1, .end_offset = -1};
    int32_t last = log->options.leader_epoch;
    if (log->options.role == LOG_ROLE_FOLLOWER)
        last = log->epoch_count > 0 ? log->epochs[log->epoch_count - 1].epoch : -1;
    if (leader_epoch < 0 || leader_epoch > last)
        return;
    if (leader_epoch == last || log->epoch_count == 0) {
        *end = (struct log_epoch_end){.leader_epoch = leader_epoch, .end_offset = log->end_offset};
        return;
    }
    size_t next = 0;
    while (next < log->epoch_count && log->epochs[next].epoch <= leader_epoch)
        next++;
    end->leader_epoch = next > 0 ? log->epochs[next - 1].epoch : leader_epoch;
    end->end_offset = next < log->epoch_count ? log->epochs[next].start_offset : log->end_offset;
}

int
log_find_epoch_end(struct log *log, int32_t leader_epoch, struct log_epoch_end *end)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0)
        find_epoch_end(log, leader_epoch, end);
    pthread_mutex_unlock(&log->mutex);
    return rc;
}
