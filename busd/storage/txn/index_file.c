/* SPDX-License-Identifier: Apache-2.0
 * Reads, searches, extends and rewrites the file of aborted transactions.
 */
#include "storage/txn/index_file.h"

#include "base/array.h"
#include "base/err.h"
#include "base/math.h"
#include "record/crc32c.h"
#include "storage/segment/batch_reader.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BLOCK_ENTRIES = 256, BLOCK_BYTES = BLOCK_ENTRIES * ABORTED_TXN_BYTES };

struct txn_block {
    int64_t first_offset;               /* the lowest of its entries */
    int64_t last_offset, stable_offset; /* of its last entry */
    uint32_t crc;
};

static size_t
block_count(int64_t entries)
{
    return (size_t)((entries + BLOCK_ENTRIES - 1) / BLOCK_ENTRIES);
}

static size_t
block_bytes(int64_t entries, size_t at)
{
    return (size_t)min_i64(entries - (int64_t)at * BLOCK_ENTRIES, BLOCK_ENTRIES) *
           ABORTED_TXN_BYTES;
}

static int
corrupt_index_error(void)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, TXN_INDEX_FILE " is corrupt");
}

void
txn_index_clear(struct txn_index *index)
{
    log_file_unref(&index->file);
    free(index->blocks);
    *index = (struct txn_index){0};
}

/* Adds encoded entries to the count, the checksum and the summaries. */
static int
add_entries(struct txn_index *index, const uint8_t *entries, size_t bytes)
{
    for (size_t position = 0; position < bytes; position += ABORTED_TXN_BYTES) {
        struct aborted_txn txn;
        size_t at = (size_t)(index->count / BLOCK_ENTRIES);
        if (!aborted_txn_read(entries + position, &txn))
            return corrupt_index_error();
        if (!ARRAY_RESERVE(index->blocks, index->capacity, at + 1))
            return err_no_memory();

        struct txn_block *block = &index->blocks[at];
        if (index->count == 0)
            index->first_marker_offset = txn.last_offset;
        if (index->count++ % BLOCK_ENTRIES == 0)
            *block = (struct txn_block){.first_offset = txn.first_offset};

        block->first_offset = min_i64(block->first_offset, txn.first_offset);
        block->last_offset = txn.last_offset;
        block->stable_offset = txn.stable_offset;
        block->crc = crc32c_extend(block->crc, entries + position, ABORTED_TXN_BYTES);
        index->crc = crc32c_extend(index->crc, entries + position, ABORTED_TXN_BYTES);
    }
    return 0;
}

int
txn_index_load(struct txn_index *index, const char *path, int64_t count, uint32_t crc)
{
    uint8_t entries[BLOCK_BYTES];
    int rc = count > 0 ? log_file_open(path, &index->file) : 0;
    for (size_t at = 0; rc == 0 && index->count < count; at++) {
        size_t bytes = block_bytes(count, at);
        rc = pread_exact(index->file->fd, entries, bytes, (int64_t)at * BLOCK_BYTES);
        if (rc == 0)
            rc = add_entries(index, entries, bytes);
    }

    if (rc == -BUS_ERR_CORRUPT_MESSAGE || (rc == 0 && index->crc != crc))
        rc = corrupt_index_error();
    if (rc < 0)
        txn_index_clear(index);
    return rc;
}

/* ---- searching ------------------------------------------------------------------------------- */

static int
compare_block(const void *offset, const void *block)
{
    return *(const int64_t *)offset > ((const struct txn_block *)block)->last_offset;
}

/* Returns the number of the first block that has a marker at or above `offset`. */
static size_t
find_block(const struct txn_index *index, int64_t offset)
{
    return array_lower_bound(
        &offset, index->blocks, block_count(index->count), sizeof *index->blocks, compare_block);
}

/* Returns the size of the block in bytes, or an error. */
static int
read_block(const struct txn_index *index, size_t at, uint8_t entries[BLOCK_BYTES])
{
    size_t bytes = block_bytes(index->count, at);
    int rc = pread_exact(index->file->fd, entries, bytes, (int64_t)at * BLOCK_BYTES);
    if (rc < 0)
        return err_prefix(rc, TXN_INDEX_FILE);
    return crc32c(entries, bytes) == index->blocks[at].crc ? (int)bytes : corrupt_index_error();
}

int
txn_index_search(const struct txn_index *index, const struct txn_search *search)
{
    uint8_t entries[BLOCK_BYTES];
    for (size_t at = find_block(index, search->from_offset); at < block_count(index->count); at++) {
        const struct txn_block *block = &index->blocks[at];
        /* A block need not be read if all of its transactions start after the range. */
        int bytes = block->first_offset < search->to_offset ? read_block(index, at, entries) : 0;
        if (bytes < 0)
            return bytes;

        for (int position = 0; position < bytes; position += ABORTED_TXN_BYTES) {
            struct aborted_txn txn;
            if (aborted_txn_read(entries + position, &txn) &&
                txn.last_offset >= search->from_offset && txn.first_offset < search->to_offset)
                search->visit(search->context, &txn);
        }

        /* Every transaction that began below this stable offset had ended by then, so no later
         * block can overlap the range. */
        if (block->stable_offset >= search->to_offset)
            break;
    }
    return 0;
}

bool
txn_index_starts_below(const struct txn_index *index, int64_t offset)
{
    return index->count > 0 && index->first_marker_offset < offset;
}

bool
txn_index_is_mostly_below(const struct txn_index *index, int64_t offset)
{
    return index->count > 0 && 2 * find_block(index, offset) >= block_count(index->count);
}

/* ---- writing --------------------------------------------------------------------------------- */

static int
append_entries(struct txn_index *index, int fd, const uint8_t *entries, size_t bytes)
{
    errno = ENOSPC; /* for a short write */
    if (bytes > 0 && pwrite(fd, entries, bytes, index->count * ABORTED_TXN_BYTES) != (ssize_t)bytes)
        return err_sys(errno, "cannot write " TXN_INDEX_FILE);
    return add_entries(index, entries, bytes);
}

/* Appends the entries of `from` whose markers are at or above `offset` to `to`. */
static int
copy_entries(const struct txn_index *from, int64_t offset, struct txn_index *to, int fd)
{
    uint8_t entries[BLOCK_BYTES];
    int rc = 0;
    for (size_t at = find_block(from, offset); rc == 0 && at < block_count(from->count); at++) {
        struct aborted_txn txn;
        int bytes = read_block(from, at, entries), skipped = 0;
        while (skipped < bytes && aborted_txn_read(entries + skipped, &txn) &&
               txn.last_offset < offset)
            skipped += ABORTED_TXN_BYTES;

        rc = bytes < 0 ? bytes
                       : append_entries(to, fd, entries + skipped, (size_t)(bytes - skipped));
    }
    return rc;
}

/*
 * Writes the update to `path`, after the entries that `updated` already counts. For a replacement,
 * the entries that remain of `index` come first.
 */
static int
write_file(const char *path, const struct txn_index *index, const struct txn_index_update *update,
    struct txn_index *updated)
{
    /* If no entry counts yet, whatever a file of this name holds is left over from earlier. */
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | (updated->count == 0 ? O_TRUNC : 0), 0600);
    if (fd < 0)
        return err_sys(errno, "cannot open %s", path);

    int rc = update->min_offset > 0 ? copy_entries(index, update->min_offset, updated, fd) : 0;
    if (rc == 0)
        rc = append_entries(updated, fd, update->entries, update->bytes);
    if (rc == 0 && update->flushes && fdatasync(fd) < 0)
        rc = err_sys(errno, "cannot flush %s", path);
    close(fd);

    /* Searches read the entries through this descriptor. An empty index needs none. */
    return rc == 0 && updated->count > 0 && !updated->file ? log_file_open(path, &updated->file)
                                                           : rc;
}

static int
replace_file(
    const struct txn_index *index, const struct txn_index_update *update, struct txn_index *updated)
{
    char *temporary;
    if (asprintf(&temporary, "%s.new", update->path) < 0)
        return err_no_memory();

    int rc = write_file(temporary, index, update, updated);
    if (rc == 0 && rename(temporary, update->path) < 0)
        rc = err_sys(errno, "cannot rename %s", temporary);
    if (rc < 0)
        unlink(temporary);
    free(temporary);
    return rc;
}

int
txn_index_write(
    const struct txn_index *index, const struct txn_index_update *update, struct txn_index *updated)
{
    if (update->min_offset > 0)
        return replace_file(index, update, updated);

    /* Searches go on using `index` during the write, so extend a copy of it. Both share the file,
     * of which each reads only the entries that it counts. */
    if (index->count > 0) {
        *updated = (struct txn_index){.count = index->count,
            .crc = index->crc,
            .first_marker_offset = index->first_marker_offset,
            .file = log_file_ref(index->file)};
        if (!ARRAY_RESERVE(updated->blocks, updated->capacity, block_count(index->count)))
            return err_no_memory();
        memcpy(updated->blocks, index->blocks, block_count(index->count) * sizeof *index->blocks);
    }

    return update->bytes > 0 ? write_file(update->path, index, update, updated) : 0;
}
