/* SPDX-License-Identifier: Apache-2.0
 * The committed records above the last stable offset; see unstable.h.
 *
 * busd lists aborted transactions only below that offset. So a first pass over the batches follows
 * the transactions to their markers, and a second one visits the records.
 */
#include "jobs/unstable.h"

#include "base/array.h"
#include "base/err.h"
#include "base/math.h"
#include "client/bus.h"
#include "client/metadata.h"
#include "reader/fetch_once.h"
#include "record/batch_iter.h"
#include "record/transactions.h"

#include <stdlib.h>

struct unstable_range {
    const struct record_scan *scan;
    struct reader_context context;
    struct fetch_source source;
    int64_t next; /* the visitor needs no record below this offset */
    int64_t end;  /* the high watermark of the first response */

    struct open_txns open;       /* at `end`, after the first pass */
    struct aborted_txn *aborted; /* owned */
    size_t aborted_count, aborted_capacity;
    struct buf decompressed;
};

/** Receives a batch with a valid CRC. Returns 0 or an error. */
typedef int batch_visitor(
    struct unstable_range *range, const uint8_t *batch, const struct batch_header *header);

/** Makes one pass over the batches from `range->next`, which the visitor may advance. */
static int
visit_batches(struct unstable_range *range, batch_visitor *visit)
{
    int rc = 0;
    for (int64_t offset = range->next; rc == 0 && offset < range->end;) {
        struct fetch_state fetch = {.offset = offset};
        int64_t deadline_ns = bus_request_deadline_ns(range->context.bus);
        if ((rc = fetch_once(&range->source, &range->context, deadline_ns, &fetch)) < 0)
            return rc;
        if (!fetch.batches)
            return 0;
        range->end = min_i64(range->end, fetch.high_watermark);

        const uint8_t *batch;
        struct batch_header header;
        while (rc == 0 && fetch_state_next(&fetch, &batch, &header) &&
               header.base_offset < range->end) {
            if (batch_crc_ok(batch, batch_bytes(&header)))
                rc = visit(range, batch, &header);
            else
                rc = err_set(BUS_ERR_CORRUPT_MESSAGE, "CRC mismatch at offset %lld",
                    (long long)header.base_offset);
        }

        offset = max_i64(fetch.offset, range->next);
        fetch_state_reset(&fetch);
    }
    return rc;
}

static int
track_transaction(
    struct unstable_range *range, const uint8_t *batch, const struct batch_header *header)
{
    struct aborted_txn ended;
    int rc = open_txns_apply(&range->open, batch, header, &ended);
    if (rc != TXN_EVENT_ABORTED)
        return rc < 0 ? rc : 0;

    if (!ARRAY_RESERVE(range->aborted, range->aborted_capacity, range->aborted_count + 1))
        return err_no_memory();
    range->aborted[range->aborted_count++] = ended;
    return 0;
}

static bool
is_committed(const struct unstable_range *range, const struct batch_header *header)
{
    if (!batch_has_txn_records(header))
        return true;

    for (size_t i = 0; i < range->aborted_count; i++) {
        const struct aborted_txn *txn = &range->aborted[i];
        if (txn->producer_id == header->producer_id && header->base_offset >= txn->first_offset &&
            header->base_offset < txn->last_offset)
            return false;
    }

    const struct open_txn *open = open_txns_find(&range->open, header->producer_id);
    return !open || header->base_offset < open->first_offset;
}

static int
visit_committed(
    struct unstable_range *range, const uint8_t *batch, const struct batch_header *header)
{
    const struct record_scan *scan = range->scan;
    if (batch_next_offset(header) <= range->next || !batch_has_data(header) ||
        !is_committed(range, header))
        return 0;

    struct batch_iter iter;
    struct record found;
    int rc = batch_iter_init(&iter, batch, batch_bytes(header), header, &range->decompressed,
        (size_t)range->context.settings->max_unpacked_batch_bytes);
    while (rc >= 0 && (rc = batch_iter_next(&iter, &found)) == 1) {
        const struct bus_record record = {.topic = scan->topic,
            .partition = scan->partition,
            .offset = found.offset,
            .timestamp_ms = found.timestamp,
            .key = found.key_bytes < 0 ? NULL : found.key,
            .key_size = (uint32_t)max_i64(found.key_bytes, 0),
            .value = found.value_bytes < 0 ? NULL : found.value,
            .value_size = (uint32_t)max_i64(found.value_bytes, 0),
            .headers = found.headers,
            .headers_size = (uint32_t)found.headers_bytes,
            .header_count = found.header_count};
        if (record.offset >= range->next && (range->next = scan->visit(scan->context, &record)) < 0)
            return (int)range->next;
    }
    return rc;
}

int
unstable_scan(struct bus *bus, const struct record_scan *scan, int64_t first)
{
    struct metadata_topic topic;
    int rc = metadata_find(bus, scan->topic, false, bus_request_deadline_ns(bus), &topic);
    if (rc < 0)
        return rc;

    struct settings settings = bus->settings;
    settings.isolation_level = SETTING_READ_UNCOMMITTED;
    struct unstable_range range = {.scan = scan,
        .context = {.bus = bus, .settings = &settings},
        .source = {scan->topic, topic.id, scan->partition},
        .next = first,
        .end = INT64_MAX};

    rc = visit_batches(&range, track_transaction);
    bool has_batches = range.end != INT64_MAX;
    if (rc == 0 && has_batches)
        rc = visit_batches(&range, visit_committed);

    open_txns_clear(&range.open);
    free(range.aborted);
    buf_fini(&range.decompressed);

    /* The log may have lost the records at `first`, by retention or in a power cut. */
    return rc == -BUS_ERR_OFFSET_OUT_OF_RANGE ? 0 : rc;
}
