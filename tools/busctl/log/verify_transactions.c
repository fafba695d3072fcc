/* SPDX-License-Identifier: Apache-2.0
 * Compares a partition's index of aborted transactions with the transactions in its segments.
 *
 * The entries are in the order of their abort markers, so one pass over the batches advances
 * through both. Each abort must have its entry, and each entry its abort. The comparison is lenient
 * near the start of the log: the first segment may still have batches below the log start offset,
 * which busd disregards, and the index may refer to batches that were deleted or compacted.
 */
#include "busctl/log/verify.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/math.h"
#include "busctl/log/cleaner_checkpoint.h"
#include "busctl/log/index_file.h"
#include "record/crc32c.h"
#include "record/transactions.h"

#include <stdio.h>
#include <string.h>

/* The fields of the transaction checkpoint that are needed here; see shmbus-format(7). */
enum {
    CHECKPOINT_VERSION = 0,
    CHECKPOINT_AT_OFFSET = 8,
    CHECKPOINT_AT_COUNT = 16,
    CHECKPOINT_CRC_BYTES = 8, /* at the end */
    CHECKPOINT_BYTES_MIN = 32,
};

struct txn_check {
    struct index_file index;
    size_t at;                /* position of `entry` in the index */
    struct aborted_txn entry; /* the next one; after the last, its last_offset is INT64_MAX */
    int64_t end_offset;       /* the index covers the markers below this */
    int64_t complete_offset;  /* from here on, the segments have all batches */
    int64_t max_start_offset; /* the log starts here at the latest; only busd knows where */
    struct open_txns open;
    struct verify_corruption found; /* the first problem */
};

static void
set_problem(struct txn_check *check, int64_t offset, const char *problem)
{
    if (!check->found.problem)
        check->found =
            (struct verify_corruption){check->index.path, (int64_t)check->at, offset, problem};
}

static void
read_entry(struct txn_check *check, size_t at)
{
    check->at = at;
    if (at + ABORTED_TXN_BYTES > check->index.used)
        check->entry.last_offset = INT64_MAX;
    else if (!aborted_txn_read(check->index.bytes + at, &check->entry))
        set_problem(check, -1, "the entry is invalid" TXN_INDEX_HINT);
}

/** Returns true if the next entry agrees with an aborted transaction that the segments have. */
static bool
matches(const struct txn_check *check, const struct aborted_txn *txn)
{
    const struct aborted_txn *entry = &check->entry;

    /* The entry must not claim a higher stable offset than the segments show, unless the
     * transaction that holds it back may be below the log start. */
    if (entry->stable_offset > txn->stable_offset && txn->stable_offset >= check->max_start_offset)
        return false;

    /* The entry may begin earlier only if the first batches of its transaction may be deleted. */
    if (entry->first_offset < txn->first_offset)
        return entry->first_offset < check->complete_offset;

    /* It may begin later only if those batches may be below the log start. */
    return entry->first_offset == txn->first_offset || txn->first_offset < check->max_start_offset;
}

static int
check_batch(struct txn_check *check, const uint8_t *bytes, const struct batch_header *header)
{
    int64_t offset = header->base_offset;
    struct aborted_txn txn = {.first_offset = offset, .stable_offset = INT64_MAX};
    struct txn_marker marker;
    int event = open_txns_apply(&check->open, bytes, header, &txn);
    if (event < 0)
        return event;

    /* The next entry belongs to a later batch, so this batch must not abort a transaction. */
    if (check->entry.last_offset >= batch_next_offset(header)) {
        if (event == TXN_EVENT_ABORTED && txn.first_offset >= check->max_start_offset)
            set_problem(
                check, offset, "the transaction that is aborted here has no entry" TXN_INDEX_HINT);
        return 0;
    }

    /* The scan has reached the entry, so this batch must be its abort marker. */
    if (check->entry.last_offset != offset || batch_read_marker(bytes, header, &marker) <= 0 ||
        marker.commits || marker.producer_id != check->entry.producer_id)
        set_problem(
            check, check->entry.last_offset, "the entry has no abort marker" TXN_INDEX_HINT);
    else if (!matches(check, &txn))
        set_problem(
            check, offset, "the entry has other offsets than its transaction" TXN_INDEX_HINT);
    read_entry(check, check->at + ABORTED_TXN_BYTES);
    return 0;
}

static int
check_segment(struct txn_check *check, const struct segment_entry *segment)
{
    struct segment_file file;
    const uint8_t *bytes;
    struct batch_header header;
    int64_t end = segment->next < 0 ? check->end_offset : min_i64(segment->next, check->end_offset);
    int rc = segment_file_open(&file, segment->path);
    if (rc < 0)
        return rc;

    for (int64_t position = 0, offset = segment->base;
         rc == 0 && offset < end && !segment_file_is_leftover(&file, position, offset) &&
         (rc = segment_file_read_batch(&file, position, &bytes, &header)) == SEGMENT_FILE_BATCH;
         position += (int64_t)batch_bytes(&header)) {
        offset = batch_next_offset(&header);
        rc = offset <= end ? check_batch(check, bytes, &header) : 0;
    }

    segment_file_close(&file);
    return rc < 0 ? err_prefix(rc, "%s", segment->path) : 0;
}

/** Reads the file `name` in the directory of a segment. Returns like index_file_open(). */
static int
read_sibling(const struct segment_entry *segment, const char *name, struct index_file *file)
{
    char path[PATH_MAX + NAME_MAX];
    const char *slash = strrchr(segment->path, '/');
    snprintf(path, sizeof path, "%.*s%s", slash ? (int)(slash + 1 - segment->path) : 0,
        segment->path, name);
    return index_file_open(file, path);
}

/**
 * Checks that the checkpoint's fields can be believed; otherwise they would make a sound index look
 * wrong. Returns like index_file_open(). A corrupt checkpoint counts as missing, as it does in
 * busd.
 */
static int
check_checkpoint(struct ctl *ctl, const struct index_file *checkpoint)
{
    size_t crc_at = checkpoint->used - CHECKPOINT_CRC_BYTES;
    if (checkpoint->used < CHECKPOINT_BYTES_MIN ||
        bytes_get_i64(checkpoint->bytes + crc_at) != crc32c(checkpoint->bytes, crc_at)) {
        ctl_note(ctl,
            "%s is corrupt, so " TXN_INDEX_FILE " was not checked; busd rebuilds both from the log",
            checkpoint->path);
        return INDEX_FILE_MISSING;
    }

    long long version = bytes_get_i64(checkpoint->bytes);
    if (version != CHECKPOINT_VERSION)
        return err_set(BUS_ERR_DATA_VERSION, "%s: format version %lld needs a newer busctl",
            checkpoint->path, version);
    return INDEX_FILE_READ;
}

/**
 * Reads the entries that the checkpoint counts, and finds the first that has a segment. Returns
 * like index_file_open(). Without one of the two files, busd reads the log instead.
 */
static int
open_index(struct ctl *ctl, struct txn_check *check, const struct segment_entry *first)
{
    struct index_file checkpoint;
    struct cleaner_file cleaner;
    int rc = read_sibling(first, "transaction-checkpoint", &checkpoint);
    if (rc == INDEX_FILE_READ)
        rc = check_checkpoint(ctl, &checkpoint);
    if (rc == INDEX_FILE_READ)
        rc = read_sibling(first, TXN_INDEX_FILE, &check->index);
    if (rc == INDEX_FILE_READ) {
        size_t count = (size_t)bytes_get_i64(checkpoint.bytes + CHECKPOINT_AT_COUNT);
        check->index.used = min_size(check->index.used, count * ABORTED_TXN_BYTES);
        check->end_offset = bytes_get_i64(checkpoint.bytes + CHECKPOINT_AT_OFFSET);

        (void)cleaner_checkpoint_read(first->path, &cleaner); /* verify_segment() reports it */
        check->complete_offset = max_i64(first->base, cleaner.rewritten);

        read_entry(check, 0);
        while (check->entry.last_offset < first->base)
            read_entry(check, check->at + ABORTED_TXN_BYTES);
        check->max_start_offset =
            min_i64(check->entry.last_offset, first->next < 0 ? INT64_MAX : first->next);
    }

    index_file_close(&checkpoint);
    return rc;
}

int
verify_transactions(
    struct verify *verify, const struct segment_list *list, size_t first, size_t end)
{
    struct txn_check check = {0};

    /* A file without a base offset, such as an empty spare segment, has no place in the log. The
     * last file stays in any case, since its path locates the index. */
    while (first + 1 < end && list->files[first].base < 0)
        first++;

    int rc = open_index(verify->ctl, &check, &list->files[first]);
    for (size_t i = first; rc == 0 && i < end && !check.found.problem; i++)
        rc = list->files[i].base < 0 ? 0 : check_segment(&check, &list->files[i]);

    /* A problem proves nothing if a running busd has replaced or deleted one of the files. */
    bool is_stale = false;
    for (size_t i = first; i < end && (rc < 0 || check.found.problem); i++)
        is_stale |= segment_list_is_stale(list, i);
    if (is_stale)
        ctl_note(verify->ctl, "%s was not checked, because busd has changed the log meanwhile",
            check.index.path);
    else if (check.found.problem)
        verify_report(verify, &check.found);
    verify->indexes += rc == 0 && !is_stale;

    open_txns_clear(&check.open);
    index_file_close(&check.index);
    return rc < 0 && !is_stale ? rc : 0;
}
