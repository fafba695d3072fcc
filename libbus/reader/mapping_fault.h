/* SPDX-License-Identifier: Apache-2.0
 * Finds the records that the application may have read as zeros, because their file was truncated
 * or a page of it could not be read. A reader looks for them before a commit and before it leaves
 * a segment, so a poll has nothing to remember for this.
 *
 * Thread: the reader's owner, with the watcher lock or the worker's lock, unless stated otherwise.
 */
#ifndef READER_MAPPING_FAULT_H
#define READER_MAPPING_FAULT_H

#include "reader/partition_reader.h"

/** What the application has done with the records that the reader has returned. */
enum records_use {
    RECORDS_IN_USE,   /* every lost page counts */
    RECORDS_FINISHED, /* a page that was lost after its last use does not; takes a system call */
};

/** Lowers reader->fault_offset to the first such record. Returns true if there is one. */
bool reader_find_fault(struct partition_reader *reader, enum records_use use);

/** Returns CORRUPT_MESSAGE, with a text for reader->fault_offset. */
int reader_fault_error(const struct partition_reader *reader);

/** Returns true if a page of the reader's segment could not be read, and now shows zeros. */
static inline bool
reader_has_fault(const struct partition_reader *reader)
{
    const struct shm_segment *segment = reader->cursor.segment;
    /* Relaxed: pairs with the SIGBUS handler, which ran on the thread that read the page. */
    return segment && atomic_load_explicit(&segment->corrupt, memory_order_relaxed);
}

/**
 * Verifies the cursor's last batch, whose data ends in 0. After a success, a consumer takes that
 * for a property of the stream: a CRC for each such batch would slow down every poll. A worker does
 * not, because an acknowledgement would then need the system call that a commit makes.
 */
bool reader_verify_zeros(struct partition_reader *reader);

/**
 * Returns true if the records that `iter` has just decoded from the mapping may have zeros. The
 * last of them has `header_count` headers.
 */
static inline bool
reader_has_decoded_zeros(
    struct partition_reader *reader, const struct batch_iter *iter, int32_t header_count)
{
    const struct cursor *cursor = &reader->cursor;
    if (!cursor->segment)
        return false;
    bool ends_batch = iter->at == cursor->segment->bytes + cursor->position;
    if (ends_batch && batch_last_byte(iter->at, header_count) < reader->min_last_byte &&
        !reader_verify_zeros(reader))
        return true;
    /* No record has the length 0. */
    bool is_suspect = iter->at < iter->end
                          ? *iter->at == 0
                          : cursor->position < cursor->end || cursor->segment->next_offset >= 0;
    return (is_suspect && cursor_batch_is_truncated(cursor)) || reader_has_fault(reader);
}

/** The held records of one reader in one segment. */
struct held_span;

/**
 * Includes a record of the cursor's segment in the search, even after the reader has left that.
 * The caller must keep the segment until held_span_release(). Returns 0 or NO_MEMORY.
 */
int held_span_acquire(
    struct partition_reader *reader, const struct bus_record *record, struct held_span **span);

/** Ends one held_span_acquire(). Ignores NULL. Thread: any, also after the reader was freed. */
void held_span_release(struct held_span *span);

/** Releases the reader's references to its spans. */
void held_spans_fini(struct partition_reader *reader);

#endif
