/* SPDX-License-Identifier: Apache-2.0
 * The table of a transactional id's ended transactions; see history.h.
 */
#include "coordinator/txn/history.h"

#include "base/bytes.h"

#include <string.h>

enum {
    POSITION_BYTES = 12,
    AT_ADMITTED = 3 * POSITION_BYTES,
    KEY_BYTES = TXN_HISTORY_ROW_BYTES - TXN_HISTORY_BYTES
};

bool
txn_position_is_before(struct txn_position a, struct txn_position b)
{
    return a.leader_epoch != b.leader_epoch ? a.leader_epoch < b.leader_epoch : a.offset < b.offset;
}

bool
txn_history_has_commit(const struct txn_history *history, struct txn_position start)
{
    return !txn_position_is_before(start, history->committed_start) &&
           txn_position_is_before(start, history->committed_end);
}

static void
put_position(uint8_t *p, struct txn_position position)
{
    bytes_put_i32(p, position.leader_epoch);
    bytes_put_i64(p + sizeof(int32_t), position.offset);
}

static struct txn_position
get_position(const uint8_t *p)
{
    return (struct txn_position){bytes_get_i32(p), bytes_get_i64(p + sizeof(int32_t))};
}

struct bytes
txn_history_encode(const struct txn_history *history, uint8_t out[TXN_HISTORY_BYTES])
{
    put_position(out, history->end);
    put_position(out + POSITION_BYTES, history->committed_start);
    put_position(out + 2 * POSITION_BYTES, history->committed_end);
    bytes_put_i64(out + AT_ADMITTED, history->admitted_end);
    return (struct bytes){.data = out, .len = TXN_HISTORY_BYTES};
}

struct txn_history
txn_history_decode(struct bytes encoded)
{
    const uint8_t *p = encoded.data;
    if (encoded.len != TXN_HISTORY_BYTES)
        return (struct txn_history){0};
    return (struct txn_history){get_position(p), get_position(p + POSITION_BYTES),
        get_position(p + 2 * POSITION_BYTES), bytes_get_i64(p + AT_ADMITTED)};
}

static void
put_key(uint8_t *row, const struct txn_partition *partition)
{
    memcpy(row, &partition->topic_id, sizeof partition->topic_id);
    bytes_put_i32(row + sizeof partition->topic_id, partition->index);
}

static uint8_t *
find_row(const struct buf *table, const struct txn_partition *partition)
{
    uint8_t key[KEY_BYTES];
    put_key(key, partition);
    for (size_t at = 0; at < table->length; at += TXN_HISTORY_ROW_BYTES)
        if (memcmp(table->data + at, key, sizeof key) == 0)
            return table->data + at;
    return NULL;
}

static bool
is_full(const struct buf *table)
{
    return table->length / TXN_HISTORY_ROW_BYTES >= TXN_HISTORY_ROWS_MAX;
}

struct bytes
txn_history_find(const struct buf *table, const struct txn_partition *partition)
{
    static const uint8_t none[TXN_HISTORY_BYTES];
    const uint8_t *row = find_row(table, partition);
    return (struct bytes){.data = row ? row + KEY_BYTES : none,
        .len = row || !is_full(table) ? TXN_HISTORY_BYTES : 0};
}

void
txn_history_set_admitted(struct buf *table, const struct txn_registration *registration)
{
    uint8_t *row = find_row(table, &registration->partition);
    if (!row && registration->admitted_end > 0 && !is_full(table) &&
        (row = buf_extend(table, TXN_HISTORY_ROW_BYTES))) {
        memset(row, 0, TXN_HISTORY_ROW_BYTES);
        put_key(row, &registration->partition);
    }
    if (row)
        bytes_put_i64(row + KEY_BYTES + AT_ADMITTED, registration->admitted_end);
}

/* A commit extends the range of those before it, unless an abort lies in between. */
static void
merge(struct txn_history *history, const struct txn_history *ended)
{
    bool ends_with_commit = history->committed_end.offset > 0 &&
                            !txn_position_is_before(history->committed_end, history->end);
    if (ended->end.offset == 0) { /* an abort at an unknown position */
        history->committed_end = history->committed_start = (struct txn_position){0};
        return;
    }

    history->end = ended->end;
    if (ended->committed_end.offset == 0)
        return;
    if (!ends_with_commit)
        history->committed_start = ended->committed_start;
    history->committed_end = ended->committed_end;
}

void
txn_history_add(
    struct buf *table, const struct txn_partition *partition, const struct txn_history *ended)
{
    struct txn_history history = txn_history_decode(txn_history_find(table, partition));
    uint8_t *row = find_row(table, partition);
    /* A new partition replaces the oldest row of a full table. */
    if (!row && ended->end.offset > 0)
        row = is_full(table) ? table->data : buf_extend(table, TXN_HISTORY_ROW_BYTES);
    if (!row)
        return;

    /* Move the row to the end, as the most recently changed. */
    uint8_t *last = table->data + table->length - TXN_HISTORY_ROW_BYTES;
    memmove(row, row + TXN_HISTORY_ROW_BYTES, (size_t)(last - row));
    merge(&history, ended);
    put_key(last, partition);
    txn_history_encode(&history, last + KEY_BYTES);
}
