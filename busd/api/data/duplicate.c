/* SPDX-License-Identifier: Apache-2.0
 * Compares a duplicate with its original, by their CRCs or record by record.
 */
#include "api/data/duplicate.h"

#include "api/request/request.h"
#include "api/request/request_job.h"
#include "base/bytes.h"
#include "base/err.h"
#include "metadata/image.h"
#include "partition/producer_state.h"
#include "record/batch_iter.h"
#include "record/crc32c.h"
#include "storage/log/log.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* ---- comparing the bytes --------------------------------------------------------------------- */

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

/* ---- comparing the records ------------------------------------------------------------------- */

struct duplicate_comparison {
    struct request_job job;    /* must be first */
    struct log_slice original; /* released once it has been read */
    int64_t original_offset;
    uint32_t original_crc;
    size_t decompressed_max; /* bytes */
    bool is_collected;       /* the event loop has seen that the job is done */
    int rc;                  /* an enum producer_state_result, or an error with the next field */
    char error[ERR_TEXT_BYTES_MAX];
    size_t size;     /* bytes */
    uint8_t batch[]; /* a copy, since the request may be cancelled first */
};

static uint32_t
hash_field(uint32_t hash, const uint8_t *bytes, int32_t length)
{
    hash = crc32c_extend(hash, &length, sizeof length);
    return length > 0 ? crc32c_extend(hash, bytes, (size_t)length) : hash;
}

/*
 * Hashes the keys and values. A client that encodes its retry again may change the timestamps, the
 * headers and the compression. With hashes, only one of the two batches is decompressed at a time.
 */
static int
hash_records(const uint8_t *batch, size_t size, size_t decompressed_max, uint32_t *hash)
{
    struct batch_header header;
    if (batch_header_read(batch, size, &header) != BATCH_OK)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the header of a batch is corrupt");

    struct buf scratch = {0};
    struct batch_iter it;
    struct record record;
    int rc = batch_iter_init(&it, batch, size, &header, &scratch, decompressed_max);
    while (rc >= 0 && (rc = batch_iter_next(&it, &record)) == 1) {
        *hash = hash_field(*hash, record.key, record.key_bytes);
        *hash = hash_field(*hash, record.value, record.value_bytes);
    }

    buf_fini(&scratch);
    return rc;
}

/* Returns an enum producer_state_result, or an error. Thread: validator. */
static int
compare_records(const struct duplicate_comparison *c)
{
    uint32_t hash = 0, original_hash = 0;
    int rc = hash_records(c->batch, c->size, c->decompressed_max, &hash);
    if (rc < 0)
        return rc;

    struct buf original = {0};
    rc = log_slice_copy(&c->original, &original);
    if (rc == 0)
        rc = hash_records(original.data, original.length, c->decompressed_max, &original_hash);
    buf_fini(&original);
    if (rc == -BUS_ERR_NO_MEMORY || rc == -BUS_ERR_SYSTEM)
        return rc;

    /* Direct producers are not validated, so the original may be malformed, or exceed the limit.
     * The batch has passed the same checks, and is therefore not a retry of it. */
    return rc == 0 && hash == original_hash ? PRODUCER_STATE_DUPLICATE : PRODUCER_STATE_NEW;
}

static void
run_comparison(struct async_job *job)
{
    struct duplicate_comparison *c = (struct duplicate_comparison *)job;
    c->rc = compare_records(c);
    err_save(c->error, sizeof c->error);
    log_slice_release(&c->original);
}

static void
free_comparison(struct async_job *job)
{
    struct duplicate_comparison *c = (struct duplicate_comparison *)job;
    log_slice_release(&c->original);
    free(c);
}

/* Returns a comparison that has taken over the slice of the original, or NULL without memory. */
static struct duplicate_comparison *
comparison_new(const struct api_request *r, const struct bytes *batch,
    const struct batch_header *stored, struct log_slice *original)
{
    struct duplicate_comparison *c = malloc(sizeof *c + (size_t)batch->len);
    if (!c)
        return NULL;

    const struct settings *settings = &request_cluster(r)->settings;
    *c = (struct duplicate_comparison){.job.job = {.run = run_comparison, .free = free_comparison},
        .original = *original,
        .original_offset = stored->base_offset,
        .original_crc = stored->crc,
        .decompressed_max = (size_t)settings_int(settings, BROKER_SOCKET_REQUEST_MAX_BYTES),
        .size = (size_t)batch->len};
    memcpy(c->batch, batch->data, c->size);
    *original = (struct log_slice){.fd = -1};
    return c;
}

/*
 * Starts or continues the comparison. Returns like duplicate_check(). Even a small batch is left to
 * the validator thread, because its original may decompress to many megabytes.
 */
static int
await_comparison(struct api_request *r, const struct bytes *batch,
    const struct batch_header *stored, struct log_slice *original,
    struct duplicate_comparison **comparison)
{
    /* While the request was parked, another batch may have become the original. */
    struct duplicate_comparison *c = *comparison;
    if (!c || c->original_offset != stored->base_offset || c->original_crc != stored->crc) {
        duplicate_check_end(comparison);
        c = *comparison = comparison_new(r, batch, stored, original);
        if (!c)
            return err_no_memory();
    }

    int rc = c->is_collected ? 0 : request_job_run(r, &c->job);
    if (rc != 0)
        return rc < 0 ? rc : DUPLICATE_PENDING;

    c->is_collected = true;
    return err_restore(c->rc, c->error);
}

/* ---- entry points ---------------------------------------------------------------------------- */

static bool
copy_header(void *copy, const struct batch_header *header)
{
    *(struct batch_header *)copy = *header;
    return true;
}

int
duplicate_check(struct api_request *r, struct log *log, const struct bytes *batch,
    int64_t original_offset, struct duplicate_comparison **comparison)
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

    int rc;
    if (!is_whole || has_same_bytes(batch, &stored))
        rc = PRODUCER_STATE_DUPLICATE;
    else if (r->session->library == CLIENT_LIBBUS)
        rc = err_set(BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
            "the producer has used this sequence number for other records, at offset %" PRId64,
            original_offset);
    else
        rc = await_comparison(r, batch, &stored, &slice, comparison);

    log_slice_release(&slice);
    return rc;
}

void
duplicate_check_end(struct duplicate_comparison **comparison)
{
    if (*comparison)
        request_job_release(&(*comparison)->job);
    *comparison = NULL;
}
