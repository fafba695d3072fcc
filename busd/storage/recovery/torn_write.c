/* SPDX-License-Identifier: Apache-2.0
 * Examines an invalid batch for unwritten sectors, and for a single wrong bit.
 *
 * Recovery must remove a torn write, which would otherwise stop every consumer after an ordinary
 * power loss. It must not end the log at other corruption, because acknowledged records may follow.
 * A torn write has a sector of zeros, or is the last write. See docs/design/storage.md.
 */
#include "storage/recovery/torn_write.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/math.h"
#include "record/crc32c.h"
#include "record/transactions.h"

#include <string.h>

enum { SECTOR_BYTES = 512 }; /* the smallest unit that a disk writes atomically */

static const uint8_t zeros[SECTOR_BYTES];

static int64_t
remaining_bytes(const struct invalid_batch *batch)
{
    return batch->reader->end - batch->position;
}

/*
 * Returns 1 if a sector that overlaps [batch->position, end) has only zeros; 0 if none has; or an
 * error. The bytes of the first sector that precede the batch are ignored.
 */
static int
has_unwritten_sector(const struct invalid_batch *batch, int64_t end)
{
    uint8_t bytes[SECTOR_BYTES], offset[sizeof(int64_t)];
    bytes_put_i64(offset, batch->offset);
    for (int64_t from = batch->position, to; from < min_i64(end, batch->reader->end); from = to) {
        to = min_i64((from / SECTOR_BYTES + 1) * SECTOR_BYTES, batch->reader->end);
        size_t n = (size_t)(to - from);
        int rc = pread_exact(batch->reader->fd, bytes, n, from);
        if (rc < 0)
            return rc;

        /* If a batch starts in the last few bytes of a sector, those hold the high bytes of its
         * offset, which may be zero although they were written. */
        bool is_expected =
            from == batch->position && n <= sizeof offset && !memcmp(bytes, offset, n);
        if (!is_expected && memcmp(bytes, zeros, n) == 0)
            return 1;
    }
    return 0;
}

/* Sets `*difference` to the stored CRC xor the computed one, for a batch that ends at `end`. */
static int
compare_crc(const struct invalid_batch *batch, int64_t end, uint32_t *difference)
{
    uint8_t stored[sizeof(uint32_t)];
    int rc = batch_reader_crc(batch->reader, batch->position, end, difference);
    if (rc == 0)
        rc = pread_exact(batch->reader->fd, stored, sizeof stored, batch->position + BATCH_AT_CRC);
    if (rc == 0)
        *difference ^= (uint32_t)bytes_get_i32(stored);
    return rc;
}

/* Returns the bit of the batch whose change explains a difference of the CRCs, or -1. */
static int64_t
find_wrong_bit(const struct invalid_batch *batch, int64_t end, uint32_t difference)
{
    /* If the CRCs differ in one bit, the wrong bit is in the stored CRC itself. */
    if (__builtin_popcount(difference) == 1) {
        int bit = __builtin_ctz(difference);
        return (BATCH_AT_ATTRIBUTES - 1 - bit / 8) * 8 + bit % 8; /* the CRC is big-endian */
    }

    int64_t bit =
        crc32c_find_wrong_bit(difference, (size_t)(end - batch->position - BATCH_AT_ATTRIBUTES));
    return bit < 0 ? -1 : BATCH_AT_ATTRIBUTES * 8 + bit;
}

/* ---- corrections: these functions return like torn_write_find_correction() ------------------- */

static int
correct_marker(const struct invalid_batch *batch, struct byte_correction *out)
{
    uint8_t stored[BATCH_MARKER_BYTES], marker[BATCH_MARKER_BYTES];
    if (remaining_bytes(batch) < BATCH_MARKER_BYTES)
        return 0;
    int rc = pread_exact(batch->reader->fd, stored, sizeof stored, batch->position);
    if (rc < 0)
        return rc;

    memcpy(marker, stored, sizeof marker);
    bytes_put_i64(marker + BATCH_AT_BASE_OFFSET, batch->offset);
    if (!batch_correct_marker(marker))
        return 0;

    int wrong_bytes = 0;
    for (int i = 0; i < BATCH_MARKER_BYTES; i++) {
        if (marker[i] == stored[i])
            continue;
        *out = (struct byte_correction){batch->position + i, marker[i]};
        wrong_bytes++;
    }
    return wrong_bytes == 1;
}

/* Returns the end of the batch by `header`, or -1 if a field that no CRC covers is invalid. */
static int64_t
end_by_header(const struct invalid_batch *batch, const uint8_t *header)
{
    int64_t bytes = (int64_t)bytes_get_i32(header + BATCH_AT_LENGTH) + BATCH_OVERHEAD_BYTES;
    bool is_valid = bytes_get_i64(header + BATCH_AT_BASE_OFFSET) == batch->offset &&
                    header[BATCH_AT_MAGIC] == BATCH_MAGIC && bytes >= BATCH_HEADER_BYTES &&
                    bytes <= remaining_bytes(batch);
    return is_valid ? batch->position + bytes : -1;
}

/*
 * Tries each bit of the base offset, the length and the magic byte, until the header is valid and
 * the CRC matches. The leader epoch is skipped, since nothing here could confirm its value.
 */
static int
correct_before_crc(const struct invalid_batch *batch, uint8_t *header, struct byte_correction *out)
{
    for (int bit = 0; bit < BATCH_AT_CRC * 8; bit++) {
        int at = bit / 8;
        if (at >= BATCH_AT_LEADER_EPOCH && at < BATCH_AT_MAGIC)
            continue;

        uint8_t stored = header[at];
        *out = (struct byte_correction){batch->position + at, (uint8_t)(stored ^ 1 << bit % 8)};
        header[at] = out->value;
        int64_t end = end_by_header(batch, header);
        header[at] = stored;

        uint32_t difference = 1;
        int rc = end < 0 ? 0 : compare_crc(batch, end, &difference);
        if (rc < 0 || difference == 0)
            return rc < 0 ? rc : 1;
    }
    return 0;
}

int
torn_write_find_correction(const struct invalid_batch *batch, struct byte_correction *out)
{
    uint8_t header[BATCH_HEADER_BYTES];
    if (remaining_bytes(batch) < BATCH_HEADER_BYTES)
        return 0;

    int rc = pread_exact(batch->reader->fd, header, sizeof header, batch->position);
    if (rc < 0 || memcmp(header, zeros, sizeof header) == 0)
        return rc;

    rc = correct_marker(batch, out);
    return rc != 0 ? rc : correct_before_crc(batch, header, out);
}

/* ---- classifying ----------------------------------------------------------------------------- */

/*
 * Returns 1 if the batch has one wrong bit under its CRC, and sets `*next` to its true end; 0, or
 * an error. The bit is not corrected: in a large batch, other corruption can look the same.
 */
static int
has_one_wrong_bit(const struct invalid_batch *batch, struct batch_boundary *next)
{
    uint8_t bytes[BATCH_HEADER_BYTES];
    struct batch_header header;
    uint32_t difference;
    int rc = pread_exact(batch->reader->fd, bytes, sizeof bytes, batch->position);
    int64_t end = rc < 0 ? -1 : end_by_header(batch, bytes);
    if (end < 0 || (rc = compare_crc(batch, end, &difference)) < 0)
        return rc;

    int64_t bit = find_wrong_bit(batch, end, difference);
    if (bit < 0)
        return 0;

    /* Correct the bit in this copy of the header, to learn which offsets the batch had. */
    if (bit < BATCH_HEADER_BYTES * 8)
        bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
    if (batch_header_read(bytes, (size_t)remaining_bytes(batch), &header) != BATCH_OK)
        return 0;
    *next = (struct batch_boundary){end, batch_next_offset(&header)};

    /* If the bit is in a sector of zeros, it may be all that a torn write lacks. */
    int64_t sector = (batch->position + bit / 8) / SECTOR_BYTES * SECTOR_BYTES;
    const struct invalid_batch rest = {batch->reader, max_i64(sector, batch->position), -1};
    rc = has_unwritten_sector(&rest, rest.position + 1);
    return rc < 0 ? rc : !rc;
}

/*
 * Classifies a batch after which the log does not continue, by its sectors up to `end`. Segments
 * are preallocated, so a file that ends within a batch is no sign of a torn write.
 */
static int
classify_last_batch(const struct invalid_batch *batch, int64_t end)
{
    int rc = has_unwritten_sector(batch, end);
    if (rc < 0)
        return rc;
    return rc ? TORN_WRITE_POSSIBLE : TORN_WRITE_CORRUPT_END;
}

/*
 * Returns true if the valid batch at `match` continues the log after an invalid one. The value of a
 * record may look like a batch. So the match must either lie after the `claimed` end, with no more
 * offsets than bytes in between, or have exactly the claimed next offset.
 */
static bool
is_successor(const struct invalid_batch *batch, const struct batch_boundary *claimed,
    const struct batch_boundary *match)
{
    bool is_after = match->position >= claimed->position &&
                    match->offset - batch->offset <= match->position - batch->position;
    return is_after || match->offset == claimed->offset;
}

int
torn_write_classify(
    const struct invalid_batch *batch, int64_t end_offset, struct batch_boundary *next)
{
    struct batch_reader *reader = batch->reader;
    /* A file that ends here has no bytes that could show corruption. With less than a header left,
     * no other batch can follow. */
    if (remaining_bytes(batch) <= 0)
        return TORN_WRITE_POSSIBLE;
    if (remaining_bytes(batch) < BATCH_HEADER_BYTES)
        return classify_last_batch(batch, reader->end);

    /* One wrong bit is no torn write, even in the last batch. But a batch that would end past
     * `end_offset` does not belong to this segment, and cannot show where the log continues. */
    int rc = has_one_wrong_bit(batch, next);
    if (rc < 0)
        return rc;
    if (rc == 1 && next->offset <= end_offset)
        return TORN_WRITE_CORRUPT_RANGE;

    /* Find where the batch claims to end. With an invalid header, it has at least that header. */
    struct batch_boundary claimed = {batch->position + BATCH_HEADER_BYTES, -1};
    batch_reader_seek(reader, batch->position, -1);
    if (batch_reader_next(reader) == READER_BATCH)
        claimed = (struct batch_boundary){reader->position, batch_next_offset(&reader->batch)};

    /* Search for the next valid batch. */
    int64_t first_lost;
    batch_reader_seek(reader, batch->position, batch->offset + 1);
    rc = batch_reader_resync(reader, &(struct offset_bounds){0, end_offset}, &first_lost);
    if (rc < 0)
        return rc;
    *next = (struct batch_boundary){reader->batch_position, reader->batch.base_offset};

    /* A disk may write later sectors first, so a valid batch can also follow a torn write. */
    if (rc == READER_BATCH && is_successor(batch, &claimed, next)) {
        rc = has_unwritten_sector(batch, next->position);
        if (rc < 0)
            return rc;
        if (rc == 0)
            return TORN_WRITE_CORRUPT_RANGE;
    }

    return classify_last_batch(batch, claimed.position);
}
