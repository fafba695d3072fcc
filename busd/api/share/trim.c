/* SPDX-License-Identifier: Apache-2.0
 * Trims batches to their acquired records; see trim.h.
 *
 * To read, verify and decompress a batch for each of its jobs would cost as much as to send it. So
 * a batch stays in a small cache until its last record has been sent, with an iterator at the next
 * job. The cache needs no invalidation: each use compares the header, which has the offset, the
 * leader epoch and the CRC, with that in the log.
 */
#include "api/share/trim.h"

#include "api/request/request.h"
#include "api/share/share_session.h"
#include "base/list.h"
#include "record/batch_iter.h"
#include "storage/log/log.h"
#include "storage/segment/batch_reader.h"

#include <stdlib.h>
#include <string.h>

enum {
    SLICE_BYTES_MIN = 1 << 10,  /* a smaller slice fits into one packet anyway */
    LOAD_BYTES_MAX = 4 << 20,   /* of a batch's records; a response that has loaded more stops */
    CACHE_BYTES_MAX = 16 << 20, /* besides the newest batch */
    CACHE_BATCHES_MAX = 256,
};

struct cached_batch {
    struct cached_batch *prev, *next; /* in api->cached_batches; the last one used comes first */
    struct session_partition_key partition;
    uint8_t header[BATCH_HEADER_BYTES]; /* as in the log */
    struct buf bytes;                   /* holds the records; empty if they cannot be decoded */
    struct batch_iter first, next_job;
};

/* ---- the cache ------------------------------------------------------------------------------- */

static void
drop_batch(struct api *api, struct cached_batch *batch)
{
    DL_DELETE(api->cached_batches, batch);
    buf_fini(&batch->bytes);
    free(batch);
}

/** Keeps only the most recent batches, at most `count_max` of them. */
static void
shrink_cache(struct api *api, size_t count_max)
{
    size_t count = 0, bytes = 0;
    for (struct cached_batch *batch = api->cached_batches, *next; batch; batch = next) {
        next = batch->next;
        bytes += batch->bytes.capacity;
        if (++count > count_max || bytes > CACHE_BYTES_MAX)
            drop_batch(api, batch);
    }
}

void
trim_clear_cache(struct api *api)
{
    shrink_cache(api, 0);
}

/** Reads the records of the batch at `position`. Returns false if they cannot be decoded. */
static bool
load_records(
    struct cached_batch *batch, const struct batch_header *header, int fd, int64_t position)
{
    size_t size = batch_bytes(header);
    struct buf stored = {};

    /* A trimmed batch gets a new CRC, which must not hide a corruption since busd's last check. */
    bool is_valid = buf_extend(&stored, size) &&
                    pread_exact(fd, stored.data, size, position) == 0 &&
                    memcmp(stored.data, batch->header, sizeof batch->header) == 0 &&
                    batch_crc_ok(stored.data, size);
    if (is_valid)
        is_valid = batch_iter_init(&batch->first, stored.data, size, header, &batch->bytes,
                       LOAD_BYTES_MAX) == 0;

    if (is_valid && batch_codec(header) == 0)
        batch->bytes = stored;
    else
        buf_fini(&stored);
    if (!is_valid)
        buf_fini(&batch->bytes);
    batch->next_job = batch->first;
    return is_valid;
}

/** Returns the batch with this header from the cache or the log, or NULL. */
static struct cached_batch *
get_batch(struct trim *trim, const uint8_t *raw, const struct batch_header *header, int fd,
    int64_t position)
{
    struct api *api = trim->api;
    struct cached_batch *batch;
    DL_FOREACH(api->cached_batches, batch)
    {
        if (memcmp(batch->header, raw, sizeof batch->header) != 0 ||
            memcmp(&batch->partition, trim->partition, sizeof batch->partition) != 0)
            continue;
        DL_DELETE(api->cached_batches, batch);
        DL_PREPEND(api->cached_batches, batch);
        return batch;
    }

    if (batch_bytes(header) > LOAD_BYTES_MAX || trim->loaded_bytes > LOAD_BYTES_MAX ||
        !(batch = calloc(1, sizeof *batch)))
        return nullptr;
    batch->partition = *trim->partition;
    memcpy(batch->header, raw, sizeof batch->header);

    /* A batch that cannot be decoded is kept too, so that its next job does not try again. */
    bool is_valid = load_records(batch, header, fd, position);
    trim->loaded_bytes += is_valid ? batch->bytes.length : LOAD_BYTES_MAX;
    shrink_cache(api, CACHE_BATCHES_MAX);
    DL_PREPEND(api->cached_batches, batch);
    return batch;
}

/* ---- trimming -------------------------------------------------------------------------------- */

/** Appends a batch with the acquired records of `batch`. Returns false if that fails. */
static bool
copy_jobs(const struct trim *trim, int32_t range_index, struct cached_batch *batch,
    struct batch_header header, struct buf *out)
{
    size_t start = out->length;
    if (batch->bytes.length == 0 || !buf_extend(out, BATCH_HEADER_BYTES))
        return false;

    /* Most jobs follow the previous one. Only a retry, or another group, goes back. */
    struct batch_iter *it = &batch->next_job;
    if (it->base_offset + it->previous_delta >= trim->ranges[range_index].first_offset)
        *it = batch->first;

    header.count = 0;
    while (range_index < trim->range_count && it->remaining > 0) {
        const struct share_fetch_response_topic_partition_range *range = &trim->ranges[range_index];
        struct batch_iter after = *it;
        struct record record;
        if (batch_iter_next(&after, &record) < 0)
            return false;
        if (record.offset > range->last_offset) {
            range_index++;
            continue;
        }

        if (record.offset >= range->first_offset) {
            buf_put(out, it->at, (size_t)(after.at - it->at));
            header.count++;
        }
        *it = after;
    }
    if (buf_failed(out))
        return false;

    header.length = (int32_t)(out->length - start - BATCH_OVERHEAD_BYTES);
    header.attributes &= (int16_t)~BATCH_ATTR_CODEC;
    batch_header_write(out->data + start, &header);
    batch_seal(out->data + start, out->length - start);

    if (it->remaining == 0)
        drop_batch(trim->api, batch);
    return true;
}

/** Appends the trimmed batches of a slice. Returns false if that fails. */
static bool
copy_batches(struct trim *trim, const struct log_slice *slice, struct buf *out)
{
    struct batch_header header;
    int32_t range_index = 0;
    for (size_t at = 0; at < slice->bytes; at += batch_bytes(&header)) {
        uint8_t raw[BATCH_HEADER_BYTES];
        int64_t position = slice->position + (int64_t)at;
        if (pread_exact(slice->fd, raw, sizeof raw, position) < 0 ||
            batch_header_read(raw, slice->bytes - at, &header) != BATCH_OK)
            return false;

        /* The worker needs no batch without jobs, such as a marker or an aborted one. */
        while (range_index < trim->range_count &&
               trim->ranges[range_index].last_offset < header.base_offset)
            range_index++;
        if (range_index == trim->range_count ||
            trim->ranges[range_index].first_offset >= batch_next_offset(&header))
            continue;

        struct cached_batch *batch = get_batch(trim, raw, &header, slice->fd, position);
        if (!batch || !copy_jobs(trim, range_index, batch, header, out))
            return false;
    }
    return out->length > 0;
}

static bool
is_worth_trimming(const struct trim *trim, const struct log_slice *slice)
{
    int64_t acquired = 0;
    for (int32_t i = 0; i < trim->range_count; i++)
        acquired += trim->ranges[i].last_offset - trim->ranges[i].first_offset + 1;
    return slice->bytes >= SLICE_BYTES_MIN &&
           2 * acquired < slice->next_offset - slice->first_offset;
}

void
trim_slice(struct trim *trim, struct log_slice *slice)
{
    /* The file of a slice that already has a copy must not be used. */
    if (slice->copy.data || !is_worth_trimming(trim, slice))
        return;

    /* Without their compression, even a few records may be larger than the whole slice. */
    struct buf copy = {.limit = slice->bytes};
    if (!copy_batches(trim, slice, &copy)) {
        buf_fini(&copy);
        return;
    }

    log_slice_release(slice);
    slice->copy = copy;
    slice->bytes = copy.length;
}
