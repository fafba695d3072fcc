/* SPDX-License-Identifier: Apache-2.0
 * Finds the markers of transactions ahead of a reader; see lookahead.h.
 */
#include "reader/lookahead.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/list.h"
#include "record/transactions.h"

#include <stdlib.h>

struct found_marker {
    struct found_marker *prev, *next;
    int64_t offset;
    bool commits;
};

struct producer_markers {
    int64_t producer_id;
    struct found_marker *markers; /* by offset; at least one */
    UT_hash_handle hh;
};

static int
add_marker(struct lookahead *lookahead, const struct txn_marker *marker, int64_t offset)
{
    struct producer_markers *producer;
    struct found_marker *found = malloc(sizeof *found);
    if (!found)
        return err_no_memory();
    *found = (struct found_marker){.offset = offset, .commits = marker->commits};

    HASH_FIND(hh, lookahead->producers, &marker->producer_id, sizeof(int64_t), producer);
    if (!producer && (producer = calloc(1, sizeof *producer))) {
        producer->producer_id = marker->producer_id;
        HASH_ADD(hh, lookahead->producers, producer_id, sizeof(int64_t), producer);
    }
    if (!producer || !hash_added(&producer->hh)) {
        free(producer);
        free(found);
        return err_no_memory();
    }

    DL_APPEND(producer->markers, found);
    return 0;
}

/* Frees the producer's markers up to `offset`. Returns its next one, or NULL. */
static const struct found_marker *
advance_to_marker(struct lookahead *lookahead, int64_t producer_id, int64_t offset)
{
    struct producer_markers *producer;
    HASH_FIND(hh, lookahead->producers, &producer_id, sizeof producer_id, producer);
    if (!producer)
        return NULL;

    for (struct found_marker *found; (found = producer->markers);) {
        if (found->offset > offset)
            return found;
        DL_DELETE(producer->markers, found);
        free(found);
    }

    HASH_DEL(lookahead->producers, producer);
    free(producer);
    return NULL;
}

void
lookahead_reset(struct lookahead *lookahead)
{
    while (lookahead->producers)
        advance_to_marker(lookahead, lookahead->producers->producer_id, INT64_MAX);
    cursor_seek(&lookahead->cursor, 0);
}

/*
 * Remembers the batch if it is a marker. A missed marker would give its transaction the status of
 * the next, so a batch is verified even if only its size is that of a marker. Returns 0 or an
 * error.
 */
static int
inspect_batch(struct lookahead *lookahead, const uint8_t *bytes, const struct batch_header *header)
{
    struct txn_marker marker;
    /* If lost offsets may have held a marker, the status of the transaction cannot be known. */
    if (batch_may_lack_markers(header))
        return err_set(
            BUS_ERR_CORRUPT_MESSAGE, "offset %lld is missing", (long long)header->base_offset);

    if (!(header->attributes & BATCH_ATTR_CONTROL) && batch_bytes(header) != BATCH_MARKER_BYTES)
        return 0;
    if (!batch_crc_ok(bytes, batch_bytes(header)))
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "corrupt batch at offset %lld (seek to %lld to skip it): CRC mismatch",
            (long long)header->base_offset, (long long)batch_next_offset(header));

    int rc = batch_read_marker(bytes, header, &marker);
    return rc > 0 ? add_marker(lookahead, &marker, header->base_offset) : rc;
}

/*
 * Handles an offset that compaction has removed. It may have held a marker whose aborted records
 * are still in an older file that the reader maps. The look-ahead would then take the producer's
 * next marker for theirs. Compaction removes the records before their marker, so the files that
 * busd passes from now on lack them. Returns LOOKAHEAD_REOPEN, 0 to continue, or an error.
 */
static int
handle_gap(struct lookahead *lookahead, struct attachment *attachment)
{
    /* A mirror is never compacted, so reopening it would show the same records. This error sends
     * the reader to the leader. Relaxed: the flag never changes. */
    if (atomic_load_explicit(&attachment->mapping.control->flags, memory_order_relaxed) &
        SHM_FLAG_MIRROR)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "the mirror may lack a transaction's marker");

    /* Once is enough for each file that the look-ahead enters: the reader's files are then at least
     * as new as that one. */
    if (lookahead->checked_segment == lookahead->cursor.segments_entered)
        return 0;
    lookahead->checked_segment = lookahead->cursor.segments_entered;
    attachment_release_closed(attachment);
    return LOOKAHEAD_REOPEN;
}

/* Reads the next batch. Returns like cursor_next(), or LOOKAHEAD_REOPEN. */
static int
read_ahead(struct lookahead *lookahead, struct attachment *attachment, struct batch_header *header)
{
    struct cursor *cursor = &lookahead->cursor;
    const uint8_t *bytes;
    int64_t from = cursor->offset;
    const struct cursor before = *cursor;
    int status = cursor_next(cursor, &bytes, header);

    /* A cursor skips batches below its offset. In a log with gaps, nothing else reveals that the
     * base offset of a batch, which no CRC covers, has become too low or too high. So the cursor
     * must have moved by just the batch that it returned. Its positions can be compared only if it
     * was in the same segment before and after the call. */
    uint32_t read_bytes = status == CURSOR_BATCH ? cursor->last_bytes : 0;
    if (before.segment && cursor->segment && before.segments_entered == cursor->segments_entered &&
        cursor->position != before.position + read_bytes) {
        cursor_seek(cursor, from);
        return err_set(BUS_ERR_CORRUPT_MESSAGE,
            "a batch after offset %lld has an unexpected offset", (long long)from - 1);
    }

    /* Removed offsets show in three ways: the batch starts late, it has been emptied, or the cursor
     * has advanced without a batch, as at the end of a segment. */
    bool has_gap = status == CURSOR_BATCH ? header->base_offset > from || header->count == 0
                                          : cursor->offset > from;
    int rc = has_gap ? handle_gap(lookahead, attachment) : 0;

    /* A batch that has not been inspected successfully must be read again by the next call. */
    if (status == CURSOR_BATCH && (rc != 0 || (rc = inspect_batch(lookahead, bytes, header)) < 0))
        cursor_unread(cursor, header->base_offset);
    return rc != 0 ? rc : status;
}

int
lookahead_decide(struct lookahead *lookahead, struct attachment *attachment,
    const struct cursor *first, const struct batch_header *header)
{
    bool has_data = batch_has_data(header);
    /* Once the first cursor has caught up, the look-ahead starts again from there. The second
     * cursor may be waiting directly after this data batch, for the same transaction, so such a
     * batch counts by its start. */
    bool is_passed = (has_data ? header->base_offset : first->offset) >= lookahead->cursor.offset;
    if (is_passed)
        lookahead_reset(lookahead);

    /* This also frees the producer's markers that the first cursor has reached. */
    const struct found_marker *found =
        advance_to_marker(lookahead, header->producer_id, header->base_offset);
    if (!has_data)
        return LOOKAHEAD_SKIP;

    /* The producer's next marker decides. Read ahead until it is known. */
    if (is_passed) {
        cursor_copy(&lookahead->cursor, first);
        lookahead->checked_segment = first->segments_entered;
    }
    while (!found) {
        struct batch_header ahead;
        int rc = read_ahead(lookahead, attachment, &ahead);
        if (rc < 0)
            return err_prefix(rc, "cannot find the end of the transaction at offset %lld",
                (long long)header->base_offset);
        if (rc != CURSOR_BATCH)
            return rc;
        if (ahead.attributes & BATCH_ATTR_CONTROL)
            found = advance_to_marker(lookahead, header->producer_id, header->base_offset);
    }
    return found->commits ? LOOKAHEAD_DELIVER : LOOKAHEAD_SKIP;
}
