/* SPDX-License-Identifier: Apache-2.0
 * Compares a duplicate with its original, by their CRCs or record by record.
 */
#include "api/data/duplicate.h"

#include "api/data/produce_validate.h"
#include "api/request/request.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/trace.h"
#include "metrics/metrics.h"
#include "partition/data_loss.h"
#include "partition/producer_state.h"
#include "record/batch_iter.h"
#include "record/codec.h"
#include "record/crc32c.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <string.h>

static bool
copy_header(void *copy, const struct batch_header *header)
{
    *(struct batch_header *)copy = *header;
    return true;
}

/* Compares the CRCs, after the changes that the log has made to the header of the original. */
static bool
has_same_bytes(const struct bytes *batch, const struct batch_header *stored)
{
    uint8_t head[BATCH_HEADER_BYTES];
    int added = stored->attributes & (BATCH_ATTR_LOG_APPEND | BATCH_ATTR_OFFSET_CHECK);
    if (added == 0)
        return bytes_get_u32(batch->data + BATCH_AT_CRC) == stored->crc;

    memcpy(head, batch->data, sizeof head);
    bytes_put_u16(
        head + BATCH_AT_ATTRIBUTES, (uint16_t)(bytes_get_u16(head + BATCH_AT_ATTRIBUTES) | added));
    if (added & BATCH_ATTR_LOG_APPEND)
        bytes_put_i64(head + BATCH_AT_MAX_TIMESTAMP, stored->max_timestamp);

    uint32_t crc = crc32c(head + BATCH_AT_ATTRIBUTES, sizeof head - BATCH_AT_ATTRIBUTES);
    return crc32c_extend(crc, batch->data + sizeof head, (size_t)batch->len - sizeof head) ==
           stored->crc;
}

static uint32_t
hash_field(uint32_t hash, const uint8_t *bytes, int32_t length)
{
    hash = crc32c_extend(hash, &length, sizeof length);
    return length > 0 ? crc32c_extend(hash, bytes, (size_t)length) : hash;
}

/*
 * Hashes the keys and values. A client that encodes its retry again may change the timestamps, the
 * headers and the compression. Returns false if the batch is unreadable or too large for the loop.
 */
static bool
hash_records(const uint8_t *batch, size_t size, uint32_t *hash)
{
    struct batch_header header;
    if (size > PRODUCE_INLINE_BYTES_MAX || batch_header_read(batch, size, &header) != BATCH_OK ||
        (batch_codec(&header) != CODEC_NONE && size > PRODUCE_INLINE_COMPRESSED_BYTES_MAX))
        return false;

    struct buf scratch = {0};
    struct batch_iter it;
    struct record record;
    *hash = 0;
    int rc = batch_iter_init(&it, batch, size, &header, &scratch, PRODUCE_INLINE_BYTES_MAX);
    while (rc >= 0 && (rc = batch_iter_next(&it, &record)) == 1) {
        *hash = hash_field(*hash, record.key, record.key_bytes);
        *hash = hash_field(*hash, record.value, record.value_bytes);
    }

    buf_fini(&scratch);
    return rc == 0;
}

/* Returns true only if a key or a value is known to differ. */
static bool
has_other_records(const struct bytes *batch, const struct log_slice *original)
{
    struct buf copy = {0};
    uint32_t hash, original_hash;
    bool differs = original->bytes <= PRODUCE_INLINE_BYTES_MAX &&
                   hash_records(batch->data, (size_t)batch->len, &hash) &&
                   log_slice_copy(original, &copy) == 0 &&
                   hash_records(copy.data, copy.length, &original_hash) && hash != original_hash;
    buf_fini(&copy);
    return differs;
}

int
duplicate_check(const struct api_request *r, struct log *log, const struct bytes *batch,
    int64_t original_offset)
{
    /* Read the original. It can be compared only if it is still there, and compaction has neither
     * removed records from it nor given it a delete horizon. */
    struct batch_header stored = {.base_offset = -1};
    const struct log_read_options options = {.offset = original_offset,
        .max_bytes = 1,
        .isolation = LOG_READ_END,
        .at_least_one = true,
        .on_batch = copy_header,
        .context = &stored};
    struct log_slice slice;
    bool is_whole = log_read(log, &options, &slice) == 0 && stored.base_offset == original_offset &&
                    stored.count > stored.last_offset_delta &&
                    !(stored.attributes & BATCH_ATTR_DELETE_HORIZON);

    bool differs = is_whole && !has_same_bytes(batch, &stored);
    int rc = PRODUCER_STATE_DUPLICATE;
    if (differs && r->session->library == CLIENT_LIBBUS) {
        rc = err_set(BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
            "the producer has used this sequence number for other records, at offset %" PRId64,
            original_offset);
    } else if (differs && has_other_records(batch, &slice)) {
        metrics_add(METRIC_FALSE_DUPLICATES, 1);
        data_loss_report(r->api->deps.cache, log_options(log)->topic_id,
            log_options(log)->partition, DATA_LOSS_FALSE_DUPLICATE);
        trace_failure(r->session->account,
            "%s-%d: dropped a batch from %s as a duplicate of offset %" PRId64
            ", although it has other records; restart a producer that was resumed from a snapshot",
            log_options(log)->topic, log_options(log)->partition, r->session->name,
            original_offset);
    }

    log_slice_release(&slice);
    return rc;
}
