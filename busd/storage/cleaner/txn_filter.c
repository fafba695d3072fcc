/* SPDX-License-Identifier: Apache-2.0
 * Finds the aborted batches and the unused markers for compaction.
 */
#include "storage/cleaner/txn_filter.h"

#include "base/array.h"
#include "base/err.h"

#include <stdlib.h>

void
txn_filter_fini(struct txn_filter *filter)
{
    buf_fini(&filter->aborted);
    open_txns_clear(&filter->open);
}

void
txn_filter_add(void *filter, const struct aborted_txn *txn)
{
    buf_put(&((struct txn_filter *)filter)->aborted, txn, sizeof *txn);
}

static int
compare_txns(const void *a, const void *b)
{
    const struct aborted_txn *x = a, *y = b;
    if (x->producer_id != y->producer_id)
        return x->producer_id < y->producer_id ? -1 : 1;
    return (x->last_offset > y->last_offset) - (x->last_offset < y->last_offset);
}

int
txn_filter_sort(struct txn_filter *filter)
{
    size_t size = sizeof(struct aborted_txn);
    if (filter->aborted.length > 0)
        qsort(filter->aborted.data, filter->aborted.length / size, size, compare_txns);
    return buf_failed(&filter->aborted) ? err_no_memory() : 0;
}

bool
txn_filter_is_aborted(const struct txn_filter *filter, const struct batch_header *header)
{
    if (!(header->attributes & (BATCH_ATTR_TRANSACTIONAL | BATCH_ATTR_CONTROL)))
        return false;

    /* Below the start offset, the index may have lost the entry. No client can read those records,
     * so they count as aborted. */
    if (batch_next_offset(header) <= filter->start_offset)
        return true;

    /* Find the producer's first ABORT marker at or after the batch. */
    const struct aborted_txn *txns = (const void *)filter->aborted.data;
    const struct aborted_txn key = {
        .producer_id = header->producer_id, .last_offset = header->base_offset};
    size_t count = filter->aborted.length / sizeof key;
    size_t at = array_lower_bound(&key, txns, count, sizeof key, compare_txns);
    return at < count && txns[at].producer_id == header->producer_id &&
           txns[at].first_offset <= header->base_offset;
}

int
txn_filter_next(struct txn_filter *filter, const void *p, const struct batch_header *header)
{
    struct aborted_txn ended;
    struct txn_marker marker;
    int event = open_txns_apply(&filter->open, p, header, &ended);
    if (event == -BUS_ERR_NO_MEMORY)
        return event;

    /* A marker that ends no open transaction has no records before it. */
    return event == TXN_EVENT_NONE && batch_read_marker(p, header, &marker) == 1 &&
           !txn_filter_is_aborted(filter, header);
}

static int
copy_set(struct open_txns *to, const struct open_txns *from)
{
    int rc = 0;
    open_txns_clear(to);
    for (const struct open_txn *t = open_txns_first(from); t && rc == 0; t = open_txns_next(t))
        rc = open_txns_add(to, t);
    return rc;
}

int
txn_filter_mark(const struct txn_filter *filter, struct open_txns *mark)
{
    return copy_set(mark, &filter->open);
}

int
txn_filter_rewind(struct txn_filter *filter, const struct open_txns *mark)
{
    return copy_set(&filter->open, mark);
}
