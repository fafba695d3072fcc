/* SPDX-License-Identifier: Apache-2.0
 * Removes deleted and aborted records, the state of transactions and the members of groups,
 * from fetched batches.
 */
#include "backup/backup_filter.h"

#include "base/bytes.h"
#include "base/err.h"
#include "record/batch.h"
#include "record/transactions.h"

#include <stdlib.h>

enum {
    UNPACKED_BYTES_MAX = 100 << 20,
    /* The keys of these entries start with their type; see shmbus-format(7). */
    ENTRY_CLASSIC_GROUP = 2,
    ENTRY_CONSUMER_GROUP = 1000,
    ENTRY_SHARE_GROUP = 1002,
    ENTRY_TRANSACTION = 1004,
    ENTRY_PENDING_OFFSETS = 1005,
};

struct filter {
    int64_t start_offset;
    bool is_state_log;
    struct open_txns aborted; /* the transactions that are open here, and end with an abort */
    struct buf unpacked, *out;
};

static bool
keeps_record(const struct filter *f, const struct record *record)
{
    int type = f->is_state_log && record->key_bytes >= 2 ? bytes_get_i16(record->key) : 0;
    bool is_transaction = type == ENTRY_TRANSACTION || type == ENTRY_PENDING_OFFSETS;

    /* A restored group would wait until the sessions of these members have expired. Its committed
     * offsets and the states of its jobs are other records, and bring it back as an empty group. */
    bool is_membership =
        type == ENTRY_CLASSIC_GROUP || type == ENTRY_CONSUMER_GROUP || type == ENTRY_SHARE_GROUP;

    return record->offset >= f->start_offset && !is_transaction && !is_membership;
}

/** Appends the records to keep, uncompressed, and updates `header` for them. */
static int
put_kept_records(struct filter *f, const uint8_t *batch, struct batch_header *header)
{
    struct batch_iter it;
    struct record record;
    int rc =
        batch_iter_init(&it, batch, batch_bytes(header), header, &f->unpacked, UNPACKED_BYTES_MAX);
    if (rc < 0)
        return rc;

    for (const uint8_t *from = it.at; (rc = batch_iter_next(&it, &record)) == 1; from = it.at) {
        if (keeps_record(f, &record))
            buf_put(f->out, from, (size_t)(it.at - from));
        else
            header->count--;
    }

    header->attributes &= ~BATCH_ATTR_CODEC;
    return rc;
}

/* Appends a batch of data as a plain batch, without the records that a backup omits. */
static int
put_data(struct filter *f, const uint8_t *batch, struct batch_header header)
{
    bool is_transactional = header.attributes & BATCH_ATTR_TRANSACTIONAL;
    size_t at = f->out->length;
    int rc = 0;

    /* Leave space for the header. An aborted batch keeps no record. Other batches are decoded only
     * if some of their records may have to be dropped. */
    buf_extend(f->out, BATCH_HEADER_BYTES);
    if (is_transactional && open_txns_find(&f->aborted, header.producer_id)) {
        header.count = 0;
        header.attributes &= ~BATCH_ATTR_CODEC;
    } else if (f->is_state_log || header.base_offset < f->start_offset) {
        rc = put_kept_records(f, batch, &header);
    } else {
        buf_put(f->out, batch + BATCH_HEADER_BYTES, batch_bytes(&header) - BATCH_HEADER_BYTES);
    }
    if (rc < 0 || buf_failed(f->out))
        return rc;

    header.attributes &= ~BATCH_ATTR_TRANSACTIONAL;
    header.length = (int32_t)(f->out->length - at - BATCH_OVERHEAD_BYTES);
    batch_header_write(f->out->data + at, &header);
    batch_seal(f->out->data + at, f->out->length - at);
    return 0;
}

/** A marker stays, since some clients do not advance past empty batches at the end of a log. */
static int
put_control(struct filter *f, const uint8_t *batch, const struct batch_header *header)
{
    struct txn_marker marker;
    int rc = batch_read_marker(batch, header, &marker);
    if (rc == 1)
        open_txns_remove(&f->aborted, marker.producer_id);
    buf_put(f->out, batch, batch_bytes(header));
    return rc < 0 ? rc : 0;
}

static int
by_first_offset(const void *a, const void *b)
{
    const struct fetch_response_topic_partition_aborted_transaction *left = a, *right = b;
    return (left->first_offset > right->first_offset) - (left->first_offset < right->first_offset);
}

int
backup_filter(struct fetch_response_topic_partition *fetched, int64_t start_offset,
    bool is_state_log, struct buf *out)
{
    struct filter f = {.start_offset = start_offset, .is_state_log = is_state_log, .out = out};
    struct fetch_response_topic_partition_aborted_transaction *next = fetched->aborted_transactions;
    int32_t remaining = fetched->aborted_transactions_count;
    /* The loop below takes the aborted transactions in the order in which they begin. */
    if (remaining > 0)
        qsort(next, (size_t)remaining, sizeof *next, by_first_offset);

    const uint8_t *at = fetched->records.data, *end = at + fetched->records.len;
    struct batch_header header;
    int rc = 0;
    while (rc == 0 && batch_header_read(at, (size_t)(end - at), &header) == BATCH_OK &&
           batch_crc_ok(at, batch_bytes(&header))) {
        /* Add the aborted transactions that have begun by the end of this batch. Each stays in the
         * set until put_control() sees its marker. */
        while (rc == 0 && remaining > 0 && next->first_offset < batch_next_offset(&header)) {
            const struct open_txn txn = {
                .producer_id = next->producer_id, .first_offset = next->first_offset};
            rc = open_txns_add(&f.aborted, &txn);
            next++;
            remaining--;
        }

        /* After a failure, remove what this batch has added, so that `out` has only whole ones. */
        size_t length = out->length;
        if (rc == 0)
            rc = header.attributes & BATCH_ATTR_CONTROL ? put_control(&f, at, &header)
                                                        : put_data(&f, at, header);
        if (rc < 0)
            out->length = length;
        at += batch_bytes(&header);
    }

    open_txns_clear(&f.aborted);
    buf_fini(&f.unpacked);
    return rc == 0 && buf_failed(out) ? err_no_memory() : rc;
}
