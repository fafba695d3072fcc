/* SPDX-License-Identifier: Apache-2.0
 * Reads the receipts of a service; see answered.h.
 */
#include "service/answered.h"

#include "base/err.h"
#include "base/math.h"
#include "client/metadata.h"
#include "reader/fetch_once.h"
#include "record/batch_iter.h"
#include "record/transactions.h"

#include <stdlib.h>

/* Both exceed what a reply topic of the default size holds. */
enum { RECEIPTS_MAX = 1 << 15, SCAN_BYTES_MAX = 8 << 20 };
enum { RANGE_GROWTH = 4 };

struct receipt_slot {
    uint32_t tag;
    uint32_t range; /* a receipt from an older range must not replace it */
};

struct scan {
    struct answered *answered;
    const struct reader_context *context;
    const char *service;
    int64_t deadline_ns;
    struct fetch_source replies;
    size_t bytes;   /* read from that partition */
    uint32_t range; /* counts the ranges of that partition, from the newest */
    struct buf decompressed;
};

static int
find_bound(const struct scan *scan, struct offset_query query, int64_t *offset)
{
    struct offset_result found = {0};
    int rc = list_offsets(scan->context->bus, &query, scan->deadline_ns, &found);
    *offset = found.offset;
    return rc;
}

static int
add_receipt(const struct scan *scan, const struct receipt *receipt)
{
    struct answered_partition *partition = &scan->answered->partitions[receipt->partition];
    if (partition->log_end < 0) {
        const struct offset_query end = {.topic = scan->service,
            .partition = receipt->partition,
            .timestamp_ms = BUS_OFFSET_END};
        int rc = find_bound(scan, end, &partition->log_end);
        if (rc < 0)
            return rc;
    }
    if (receipt->offset >= partition->log_end)
        return 0;
    if (!partition->slots) {
        if (!(partition->slots = calloc(RECEIPTS_MAX, sizeof *partition->slots)))
            return err_no_memory();
        partition->oldest = receipt->offset;
    }
    partition->newest = max_i64(partition->newest, receipt->offset);
    int64_t first = partition->newest - RECEIPTS_MAX + 1; /* that the table has room for */
    struct receipt_slot *slot = &partition->slots[receipt->offset % RECEIPTS_MAX];
    if (receipt->offset >= first && (slot->tag == 0 || slot->range >= scan->range))
        *slot = (struct receipt_slot){receipt->tag, scan->range};
    partition->oldest = min_i64(partition->oldest, receipt->offset);
    scan->answered->is_partial |= partition->oldest < first;
    partition->oldest = max_i64(partition->oldest, first);
    return 0;
}

/* A malformed reply has reached no requester, so it counts as none. */
static int
scan_batch(struct scan *scan, const uint8_t *bytes, const struct batch_header *header)
{
    struct batch_iter iter;
    struct record record;
    if (!batch_has_data(header) ||
        batch_iter_init(&iter, bytes, batch_bytes(header), header, &scan->decompressed,
            (size_t)scan->context->settings->max_unpacked_batch_bytes) < 0)
        return 0;
    int rc = 0;
    while (rc == 0 && batch_iter_next(&iter, &record) > 0) {
        const struct bus_record reply = {.headers = record.headers,
            .headers_size = (uint32_t)record.headers_bytes,
            .header_count = record.header_count};
        struct envelope envelope;
        struct receipt receipt;
        envelope_from_record(&envelope, &reply);
        if (receipt_decode(&envelope, &receipt) && receipt.partition < scan->answered->count)
            rc = add_receipt(scan, &receipt);
    }
    return rc;
}

static int
scan_range(struct scan *scan, int64_t from, int64_t to)
{
    struct fetch_state fetch = {.offset = from};
    int rc = 0;
    while (rc == 0 && fetch.offset < to) {
        if ((rc = fetch_once(&scan->replies, scan->context, scan->deadline_ns, &fetch)) < 0 ||
            !fetch.batches)
            break;
        const uint8_t *bytes;
        struct batch_header header;
        while (rc == 0 && fetch_state_next(&fetch, &bytes, &header) && header.base_offset < to) {
            scan->bytes += batch_bytes(&header);
            rc = scan_batch(scan, bytes, &header);
        }
        fetch_state_drop_batches(&fetch);
    }
    return rc;
}

/* Reads ever longer ranges before the end, because the sizes of the replies are unknown. */
static int
scan_partition(struct scan *scan)
{
    struct offset_query query = {.topic = scan->replies.topic,
        .partition = scan->replies.partition,
        .timestamp_ms = BUS_OFFSET_BEGINNING};
    int64_t start, to = 0;
    int rc = find_bound(scan, query, &start);
    query.timestamp_ms = BUS_OFFSET_END;
    if (rc == 0)
        rc = find_bound(scan, query, &to);
    start = max_i64(start, to - RECEIPTS_MAX);
    scan->bytes = scan->range = 0;
    for (int64_t count = 1; rc == 0 && to > start && scan->bytes < SCAN_BYTES_MAX;
         count *= RANGE_GROWTH) {
        int64_t from = max_i64(start, to - count);
        rc = scan_range(scan, from, to);
        to = from;
        scan->range++;
    }
    scan->answered->is_partial |= to > 0 || rc < 0;
    return rc == -BUS_ERR_OFFSET_OUT_OF_RANGE ? 0 : rc;
}

int
answered_load(struct answered *answered, const struct reader_context *context, const char *service,
    int64_t deadline_ns)
{
    char name[REPLY_TOPIC_BYTES_MAX];
    struct metadata_topic requests, replies;
    answered_clear(answered);
    int rc = service_get_reply_topic(service, name);
    if (rc < 0 || (rc = metadata_find(context->bus, service, false, deadline_ns, &requests)) < 0 ||
        (rc = metadata_find(context->bus, name, false, deadline_ns, &replies)) < 0)
        return rc;
    if (!(answered->partitions = calloc((size_t)requests.partitions, sizeof *answered->partitions)))
        return err_no_memory();
    while (answered->count < requests.partitions)
        answered->partitions[answered->count++].log_end = -1;
    struct scan scan = {answered, context, service, deadline_ns, .replies = {name, replies.id, 0}};
    for (; rc == 0 && scan.replies.partition < replies.partitions; scan.replies.partition++)
        rc = scan_partition(&scan);
    buf_fini(&scan.decompressed);
    return rc;
}

bool
answered_contains(
    const struct answered_partition *partition, int64_t offset, const struct envelope *request)
{
    return partition->slots && offset >= partition->oldest && offset <= partition->newest &&
           partition->slots[offset % RECEIPTS_MAX].tag == receipt_tag(request);
}

void
answered_clear(struct answered *answered)
{
    for (int32_t i = 0; i < answered->count; i++)
        free(answered->partitions[i].slots);
    free(answered->partitions);
    *answered = (struct answered){0};
}
