/* SPDX-License-Identifier: Apache-2.0
 * The open and recently ended transactions of a log, and its last stable offset.
 */
#include "storage/txn/recent.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "base/math.h"

#include <stdlib.h>
#include <string.h>

struct ended_txn {
    struct open_txn start;
    struct aborted_txn range;
    bool is_aborted;
};

void
recent_txns_clear(struct recent_txns *recent)
{
    open_txns_clear(&recent->open);
    free(recent->ended);
    *recent = (struct recent_txns){0};
}

int
recent_txns_apply(struct recent_txns *recent, const void *p, const struct batch_header *header)
{
    struct ended_txn txn = {0};
    /* A marker removes its transaction from the open set. Copy that first, and reserve the room for
     * it, so that a lack of memory changes nothing. */
    if (header->attributes & BATCH_ATTR_CONTROL) {
        const struct open_txn *start = open_txns_find(&recent->open, header->producer_id);
        if (!start)
            return 0;
        txn.start = *start;
        if (!ARRAY_RESERVE(recent->ended, recent->capacity, recent->count + 1))
            return err_no_memory();
    }

    int event = open_txns_apply(&recent->open, p, header, &txn.range);
    txn.is_aborted = event == TXN_EVENT_ABORTED;
    /* An abort is always kept, because the index has yet to get it. */
    if (txn.is_aborted ||
        (event == TXN_EVENT_COMMITTED && header->base_offset >= recent->min_offset))
        recent->ended[recent->count++] = txn;
    return event == -BUS_ERR_NO_MEMORY ? event : 0;
}

static int
compare_marker(const void *offset, const void *txn)
{
    return *(const int64_t *)offset > ((const struct ended_txn *)txn)->range.last_offset;
}

static size_t
count_ended_below(const struct recent_txns *recent, int64_t offset)
{
    return array_lower_bound(
        &offset, recent->ended, recent->count, sizeof *recent->ended, compare_marker);
}

int64_t
recent_txns_stable_offset(const struct recent_txns *recent, int64_t offset)
{
    /* Take the first marker at or after `offset`. The oldest transaction that was open just before
     * it is either the one that it ended, or the one at the stable offset that it left. If that
     * transaction began after `offset`, none was open there. */
    size_t at = count_ended_below(recent, offset);
    if (at < recent->count) {
        const struct aborted_txn *next = &recent->ended[at].range;
        return min_i64(offset, min_i64(next->first_offset, next->stable_offset));
    }

    const struct open_txn *oldest = open_txns_first(&recent->open);
    return oldest ? min_i64(offset, oldest->first_offset) : offset;
}

void
recent_txns_search(const struct recent_txns *recent, const struct txn_search *search)
{
    for (size_t at = count_ended_below(recent, search->from_offset); at < recent->count; at++) {
        const struct ended_txn *txn = &recent->ended[at];
        if (txn->is_aborted && txn->range.first_offset < search->to_offset)
            search->visit(search->context, &txn->range);

        /* Every transaction that ends later began at or after this stable offset. */
        if (txn->range.stable_offset >= search->to_offset)
            break;
    }
}

void
recent_txns_each_ended(const struct recent_txns *recent,
    void (*visit)(void *context, const struct aborted_txn *range, bool commits), void *context)
{
    for (size_t at = 0; at < recent->count; at++)
        visit(context, &recent->ended[at].range, !recent->ended[at].is_aborted);
}

static int
compare_first_offsets(const void *a, const void *b)
{
    const struct open_txn *x = a, *y = b;
    return (x->first_offset > y->first_offset) - (x->first_offset < y->first_offset);
}

int
recent_txns_export(
    const struct recent_txns *recent, int64_t offset, struct open_txns *open, struct buf *entries)
{
    MUST(offset >= recent->min_offset);
    struct buf found;
    buf_init(&found);

    /* A transaction was open at `offset` if it began earlier, and either has ended since or is
     * still open. */
    for (size_t at = 0; at < recent->count; at++) {
        const struct ended_txn *txn = &recent->ended[at];
        uint8_t entry[ABORTED_TXN_BYTES];
        if (txn->range.last_offset < offset && txn->is_aborted) {
            aborted_txn_write(entry, &txn->range);
            buf_put(entries, entry, sizeof entry);
        }
        if (txn->range.first_offset < offset && txn->range.last_offset >= offset)
            buf_put(&found, &txn->start, sizeof txn->start);
    }
    for (const struct open_txn *txn = open_txns_first(&recent->open);
         txn && txn->first_offset < offset; txn = open_txns_next(txn))
        buf_put(&found, txn, sizeof *txn);

    /* The set keeps the order of insertion, and must have the oldest transaction first. */
    struct open_txn *txns = (void *)found.data;
    size_t count = found.length / sizeof *txns;
    if (count > 0)
        qsort(txns, count, sizeof *txns, compare_first_offsets);
    int rc = buf_failed(&found) || buf_failed(entries) ? err_no_memory() : 0;
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = open_txns_add(open, &txns[i]);

    buf_fini(&found);
    return rc;
}

void
recent_txns_forget(struct recent_txns *recent, int64_t offset)
{
    size_t forgotten = count_ended_below(recent, offset);
    recent->min_offset = max_i64(recent->min_offset, offset);
    recent->count -= forgotten;
    if (recent->count > 0) {
        memmove(recent->ended, recent->ended + forgotten, recent->count * sizeof *recent->ended);
        return;
    }

    free(recent->ended);
    recent->ended = NULL;
    recent->capacity = 0;
}
