/* SPDX-License-Identifier: Apache-2.0
 * Markers, entries of the index of aborted transactions, and the set of open transactions.
 */
#include "record/transactions.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/hash.h"
#include "record/batch_iter.h"

#include <stdlib.h>

/* A marker's key is a version and a type. Its value is a version and the coordinator's epoch. */
enum { VERSION_BYTES = 2, KEY_BYTES = 4, VALUE_BYTES = 6 };
enum { CONTROL_ABORT = 0, CONTROL_COMMIT = 1 };

void
batch_write_marker(void *p, const struct txn_marker *marker, int64_t timestamp_ms)
{
    const struct batch_header header = {.length = BATCH_MARKER_BYTES - BATCH_OVERHEAD_BYTES,
        .leader_epoch = -1,
        .magic = BATCH_MAGIC,
        .attributes = BATCH_ATTR_TRANSACTIONAL | BATCH_ATTR_CONTROL,
        .base_timestamp = timestamp_ms,
        .max_timestamp = timestamp_ms,
        .producer_id = marker->producer_id,
        .producer_epoch = marker->producer_epoch,
        .base_sequence = -1,
        .count = 1};

    /* The record's attributes, its two deltas, both versions and the header count are 0. */
    memset(p, 0, BATCH_MARKER_BYTES);
    batch_header_write(p, &header);

    uint8_t *record = (uint8_t *)p + BATCH_HEADER_BYTES;
    uint8_t *fields = varint_put_i32(record, BATCH_MARKER_BYTES - BATCH_HEADER_BYTES - 1);
    uint8_t *key = varint_put_i32(fields + 3, KEY_BYTES);
    uint8_t *value = varint_put_i32(key + KEY_BYTES, VALUE_BYTES);
    bytes_put_i16(key + VERSION_BYTES, marker->commits ? CONTROL_COMMIT : CONTROL_ABORT);
    bytes_put_i32(value + VERSION_BYTES, marker->coordinator_epoch);
    batch_seal(p, BATCH_MARKER_BYTES);
}

static int
reject_control_batch(const struct batch_header *header)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, "batch at offset %lld: the control record is malformed",
        (long long)header->base_offset);
}

int
batch_read_marker(const void *p, const struct batch_header *header, struct txn_marker *marker)
{
    struct batch_iter it;
    struct record record;
    if (!(header->attributes & BATCH_ATTR_CONTROL) || header->count == 0)
        return 0;

    if (batch_iter_init(&it, p, batch_bytes(header), header, NULL, 0) < 0 ||
        batch_iter_next(&it, &record) <= 0 || record.key_bytes < KEY_BYTES)
        return reject_control_batch(header);

    int16_t type = once_i16(record.key + VERSION_BYTES);
    if (type != CONTROL_ABORT && type != CONTROL_COMMIT)
        return 0;
    if (record.value_bytes < VALUE_BYTES)
        return reject_control_batch(header);

    *marker = (struct txn_marker){.producer_id = header->producer_id,
        .producer_epoch = header->producer_epoch,
        .coordinator_epoch = once_i32(record.value + VERSION_BYTES),
        .commits = type == CONTROL_COMMIT};
    return 1;
}

/* ---- aborted transactions -------------------------------------------------------------------- */

enum { AT_PRODUCER_ID = 2, AT_FIRST_OFFSET = 10, AT_LAST_OFFSET = 18, AT_STABLE_OFFSET = 26 };

void
aborted_txn_write(void *p, const struct aborted_txn *txn)
{
    uint8_t *at = p;
    bytes_put_i16(at, 0);
    bytes_put_i64(at + AT_PRODUCER_ID, txn->producer_id);
    bytes_put_i64(at + AT_FIRST_OFFSET, txn->first_offset);
    bytes_put_i64(at + AT_LAST_OFFSET, txn->last_offset);
    bytes_put_i64(at + AT_STABLE_OFFSET, txn->stable_offset);
}

bool
aborted_txn_read(const void *p, struct aborted_txn *txn)
{
    const uint8_t *at = p;
    *txn = (struct aborted_txn){.producer_id = bytes_get_i64(at + AT_PRODUCER_ID),
        .first_offset = bytes_get_i64(at + AT_FIRST_OFFSET),
        .last_offset = bytes_get_i64(at + AT_LAST_OFFSET),
        .stable_offset = bytes_get_i64(at + AT_STABLE_OFFSET)};
    return bytes_get_i16(at) == 0 && txn->first_offset >= 0 &&
           txn->first_offset < txn->last_offset && txn->stable_offset >= 0 &&
           txn->stable_offset - 1 <= txn->last_offset;
}

/* ---- open transactions ----------------------------------------------------------------------- */

/* The table iterates in the order of insertion, which is that of the first offsets. */
struct open_txn_node {
    struct open_txn txn; /* first, so that the pointers convert */
    UT_hash_handle hh;
};

static struct open_txn_node *
find_node(const struct open_txns *set, int64_t producer_id)
{
    struct open_txn_node *node;
    HASH_FIND(hh, set->nodes, &producer_id, sizeof producer_id, node);
    return node;
}

void
open_txns_clear(struct open_txns *set)
{
    while (set->nodes)
        open_txns_remove(set, set->nodes->txn.producer_id);
}

const struct open_txn *
open_txns_find(const struct open_txns *set, int64_t producer_id)
{
    return (const struct open_txn *)find_node(set, producer_id);
}

const struct open_txn *
open_txns_first(const struct open_txns *set)
{
    return (const struct open_txn *)set->nodes;
}

const struct open_txn *
open_txns_next(const struct open_txn *txn)
{
    return ((const struct open_txn_node *)txn)->hh.next;
}

int
open_txns_add(struct open_txns *set, const struct open_txn *txn)
{
    struct open_txn_node *node = find_node(set, txn->producer_id);
    if (node) {
        /* The epochs differ if a marker is unreadable. With the earlier one, a leader would take
         * the current transaction for an orphan, and abort it. */
        node->txn.producer_epoch = txn->producer_epoch;
        return 0;
    }

    node = calloc(1, sizeof *node);
    if (!node)
        return err_no_memory();
    node->txn = *txn;
    HASH_ADD(hh, set->nodes, txn.producer_id, sizeof txn->producer_id, node);
    if (hash_added(&node->hh))
        return 0;
    free(node);
    return err_no_memory();
}

void
open_txns_remove(struct open_txns *set, int64_t producer_id)
{
    struct open_txn_node *node = find_node(set, producer_id);
    if (!node)
        return;
    HASH_DEL(set->nodes, node);
    free(node);
}

int
open_txns_apply(struct open_txns *set, const void *p, const struct batch_header *header,
    struct aborted_txn *ended)
{
    if (batch_has_txn_records(header)) {
        const struct open_txn txn = {.producer_id = header->producer_id,
            .first_offset = header->base_offset,
            .producer_epoch = header->producer_epoch,
            .timestamp_ms = header->max_timestamp};
        return open_txns_add(set, &txn);
    }

    struct txn_marker marker = {0};
    int rc = batch_read_marker(p, header, &marker);
    const struct open_txn *txn = rc > 0 ? open_txns_find(set, marker.producer_id) : NULL;
    if (!txn)
        return rc < 0 ? rc : TXN_EVENT_NONE;

    *ended = (struct aborted_txn){.producer_id = txn->producer_id,
        .first_offset = txn->first_offset,
        .last_offset = header->base_offset};
    open_txns_remove(set, marker.producer_id);
    ended->stable_offset = set->nodes ? set->nodes->txn.first_offset : header->base_offset + 1;
    return marker.commits ? TXN_EVENT_COMMITTED : TXN_EVENT_ABORTED;
}
