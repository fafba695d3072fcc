/* SPDX-License-Identifier: Apache-2.0
 * The validation of MCAP records. Every length is checked before memory is allocated for it.
 */
#include "busctl/mcap/input.h"

#include "base/err.h"
#include "record/codec.h"

#include <errno.h>
#include <inttypes.h>

enum { PEEK_BYTES = 128 }; /* enough for the header of a chunk, or the link of an attachment */

int
mcap_input_corrupt(const struct mcap_input *input, const char *why)
{
    return err_set(
        BUS_ERR_CORRUPT_MESSAGE, "corrupt record at byte %" PRIu64 ": %s", input->start, why);
}

static int
fail_truncated(const struct mcap_input *input)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "the file is truncated: the record at byte %" PRIu64 " is incomplete", input->start);
}

static int
check_size(const struct mcap_input *input, uint64_t size)
{
    if (size <= MCAP_RECORD_BYTES_MAX)
        return 0;
    return err_set(BUS_ERR_CORRUPT_MESSAGE,
        "the record at byte %" PRIu64 " has %" PRIu64 " bytes, but the limit is %d MiB",
        input->start, size, MCAP_RECORD_BYTES_MAX >> 20);
}

static int
read_at(struct mcap_input *input, uint64_t offset, uint64_t size, struct mcap_cursor *bytes)
{
    *bytes = (struct mcap_cursor){0};
    buf_clear(&input->body);
    int rc = check_size(input, size);
    if (rc == 0)
        rc = buf_reserve(&input->body, (size_t)size);
    if (rc < 0 || size == 0)
        return rc;

    if (ftello(input->file) != (off_t)offset && fseeko(input->file, (off_t)offset, SEEK_SET) != 0)
        return err_sys(errno, "cannot seek to byte %" PRIu64, offset);
    input->body.length = fread(input->body.data, 1, (size_t)size, input->file);
    if (input->body.length < size)
        return ferror(input->file) ? err_sys(errno, "cannot read at byte %" PRIu64, offset)
                                   : fail_truncated(input);
    bytes->unread = slice_of_buf(&input->body);
    return 0;
}

int
mcap_input_open(struct mcap_input *input, FILE *file)
{
    struct mcap_cursor magic = {0};
    if (fseeko(file, 0, SEEK_END) != 0)
        return err_sys(errno, "expected a regular file");
    input->file = file;
    input->size = (uint64_t)ftello(file);

    int rc = input->size < MCAP_MAGIC_BYTES ? 0 : read_at(input, 0, MCAP_MAGIC_BYTES, &magic);
    if (rc < 0)
        return rc;
    if (!slice_equals(magic.unread, slice_of_text(MCAP_MAGIC)))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "not an MCAP file");

    rc = mcap_input_seek(input, MCAP_MAGIC_BYTES);
    if (rc == 0 && input->opcode != MCAP_HEADER)
        return mcap_input_corrupt(input, "expected a header");
    return rc;
}

int
mcap_input_seek(struct mcap_input *input, uint64_t offset)
{
    struct mcap_cursor prefix;
    input->start = offset;
    if (offset + MCAP_PREFIX_BYTES > input->size)
        return fail_truncated(input);
    int rc = read_at(input, offset, MCAP_PREFIX_BYTES, &prefix);
    if (rc < 0)
        return rc;

    input->opcode = (int)mcap_get(&prefix, 1);
    uint64_t length = mcap_get(&prefix, 8);
    if (input->opcode == 0)
        return mcap_input_corrupt(input, "opcode 0, as after a power loss");
    if (length > input->size - offset - MCAP_PREFIX_BYTES)
        return fail_truncated(input);
    input->end = offset + MCAP_PREFIX_BYTES + length;
    return 0;
}

static int
read_body(struct mcap_input *input, uint64_t max_bytes, struct mcap_cursor *body)
{
    uint64_t offset = input->start + MCAP_PREFIX_BYTES, size = input->end - offset;
    return read_at(input, offset, size < max_bytes ? size : max_bytes, body);
}

int
mcap_input_read(struct mcap_input *input, struct mcap_cursor *body)
{
    return read_body(input, UINT64_MAX, body);
}

static int
decompress(
    const struct mcap_input *input, int codec, struct slice bytes, size_t max_bytes, struct buf *to)
{
    buf_clear(to);
    int rc = bytes.size > 0 ? codec_decompress(codec, bytes.data, bytes.size, max_bytes, to) : 0;
    if (rc == -BUS_ERR_MESSAGE_TOO_LARGE)
        return mcap_input_corrupt(input, "its uncompressed contents are too large");
    return rc == -BUS_ERR_CORRUPT_MESSAGE ? mcap_input_corrupt(input, err_text()) : rc;
}

static int
find_codec(struct slice name)
{
    if (slice_equals(name, slice_of_text("zstd")))
        return CODEC_ZSTD;
    if (slice_equals(name, slice_of_text("lz4")))
        return CODEC_LZ4;
    return name.size == 0 ? CODEC_NONE : -1;
}

int
mcap_input_read_chunk(
    struct mcap_input *input, struct mcap_chunk_header *header, struct buf *records)
{
    struct mcap_cursor body;
    int rc = read_body(input, records ? UINT64_MAX : PEEK_BYTES, &body);
    header->start_ns = mcap_get(&body, 8);
    header->end_ns = mcap_get(&body, 8);
    header->size = mcap_get(&body, 8);
    header->crc = (uint32_t)mcap_get(&body, 4);
    if (rc == 0)
        rc = check_size(input, header->size);
    if (rc < 0 || !records)
        return rc;

    int codec = find_codec(mcap_get_string(&body));
    struct slice compressed = mcap_get_bytes(&body, mcap_get(&body, 8));
    if (body.failed)
        return mcap_input_corrupt(input, "malformed chunk");
    if (codec < 0)
        return mcap_input_corrupt(input, "unknown compression: expected zstd, lz4 or none");

    rc = decompress(input, codec, compressed, (size_t)header->size, records);
    if (rc < 0)
        return rc;
    if (records->length != header->size)
        return mcap_input_corrupt(input, "the chunk is smaller than its header says");
    /* In MCAP, a CRC of 0 means that the writer has computed none. */
    if (header->crc != 0 && header->crc != mcap_crc(0, slice_of_buf(records)))
        return mcap_input_corrupt(input, "CRC mismatch in a chunk");
    return 0;
}

int
mcap_input_read_extras(struct mcap_input *input, struct mcap_link *link, struct buf *extras)
{
    struct mcap_cursor body;
    int rc = read_body(input, extras ? UINT64_MAX : PEEK_BYTES, &body);
    struct slice covered = body.unread;
    mcap_get_bytes(&body, 16); /* log_time and create_time */
    if (rc < 0 || !slice_equals(mcap_get_string(&body), slice_of_text(MCAP_EXTRAS_NAME)))
        return rc;

    mcap_get_string(&body); /* media_type */
    uint64_t size = mcap_get(&body, 8);
    link->crc = (uint32_t)mcap_get(&body, 4);
    link->messages = (uint32_t)mcap_get(&body, 4);
    if (!extras)
        return 1;

    /* The data consists of the link, which has 8 bytes, and the compressed extras. The CRC covers
     * all fields before it. */
    if (size < 8)
        return mcap_input_corrupt(input, "malformed attachment");
    struct slice compressed = mcap_get_bytes(&body, size - 8);
    covered.size -= body.unread.size;
    uint64_t crc = mcap_get(&body, 4);
    if (body.failed)
        return mcap_input_corrupt(input, "malformed attachment");

    if (crc != 0 && crc != mcap_crc(0, covered))
        return mcap_input_corrupt(input, "CRC mismatch in an attachment");
    rc = decompress(input, CODEC_ZSTD, compressed, MCAP_RECORD_BYTES_MAX, extras);
    return rc < 0 ? rc : 1;
}

/*
 * Verifies the CRC of the bytes from `from` to `to`. In MCAP, a CRC of 0 means that there is none.
 */
static int
check_section(
    struct mcap_input *input, const char *name, uint64_t from, uint64_t to, uint64_t expected)
{
    uint32_t crc = 0;
    for (; expected != 0 && from < to; from += input->body.length) {
        struct mcap_cursor block;
        int rc = read_at(input, from, to - from < BUFSIZ ? to - from : BUFSIZ, &block);
        if (rc < 0)
            return rc;
        crc = mcap_crc(crc, block.unread);
    }

    if (crc != expected)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the %s section is corrupt: CRC mismatch", name);
    return 0;
}

int
mcap_input_check_data(struct mcap_input *input)
{
    struct mcap_cursor body;
    int rc = read_body(input, PEEK_BYTES, &body);
    return rc < 0 ? rc : check_section(input, "data", 0, input->start, mcap_get(&body, 4));
}

int
mcap_input_check_footer(struct mcap_input *input)
{
    struct mcap_cursor tail;
    int rc = read_at(
        input, input->start + MCAP_PREFIX_BYTES, MCAP_FOOTER_BYTES + MCAP_MAGIC_BYTES, &tail);
    if (rc < 0)
        return rc;

    uint64_t summary_start = mcap_get(&tail, 8);
    mcap_get(&tail, 8); /* summary_offset_start */
    uint64_t crc = mcap_get(&tail, 4);
    if (!slice_equals(tail.unread, slice_of_text(MCAP_MAGIC)) ||
        input->end + MCAP_MAGIC_BYTES != input->size)
        return mcap_input_corrupt(input, "the footer does not end the file");
    return summary_start ? check_section(input, "summary", summary_start, input->end - 4, crc) : 0;
}
