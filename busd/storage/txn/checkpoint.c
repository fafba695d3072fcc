/* SPDX-License-Identifier: Apache-2.0
 * Encodes and decodes the transaction checkpoint: a sequence of 64-bit big-endian integers, of
 * which the last is the CRC of the others.
 */
#include "storage/txn/checkpoint.h"

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "protocol/stored.h"
#include "record/crc32c.h"
#include "storage/segment/batch_reader.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    FORMAT_VERSION = 0,
    NUMBER_BYTES = 8,
    FIXED_BYTES = 8 * NUMBER_BYTES, /* including the CRC */
    TXN_BYTES = 4 * NUMBER_BYTES,
    FILE_BYTES_MAX = 1 << 28,
};

static int64_t
take_field(const uint8_t **p)
{
    *p += NUMBER_BYTES;
    return bytes_get_i64(*p - NUMBER_BYTES);
}

static void
put_field(struct buf *out, int64_t value)
{
    uint8_t field[NUMBER_BYTES];
    bytes_put_i64(field, value);
    buf_put(out, field, sizeof field);
}

static int
corrupt_checkpoint_error(void)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, TXN_CHECKPOINT_FILE " is corrupt");
}

static int
decode_checkpoint(const uint8_t *p, size_t bytes, struct txn_checkpoint *checkpoint)
{
    const uint8_t *end = p + bytes - NUMBER_BYTES;
    if (bytes_get_i64(end) != crc32c(p, bytes - NUMBER_BYTES))
        return corrupt_checkpoint_error();

    int64_t version = take_field(&p);
    if (version > FORMAT_VERSION)
        return stored_fail_too_new(TXN_CHECKPOINT_FILE, version, FORMAT_VERSION);
    if (version < 0 || (bytes - FIXED_BYTES) % TXN_BYTES != 0)
        return corrupt_checkpoint_error();

    checkpoint->offset = take_field(&p);
    checkpoint->index_count = take_field(&p);
    checkpoint->index_crc = (uint32_t)take_field(&p);
    checkpoint->unknown.first_offset = take_field(&p);
    checkpoint->unknown.corrupt_offset = take_field(&p);
    checkpoint->unknown.end_offset = take_field(&p);

    int rc = 0;
    while (rc == 0 && p < end) {
        struct open_txn txn = {.producer_id = take_field(&p)};
        txn.producer_epoch = (int16_t)take_field(&p);
        txn.first_offset = take_field(&p);
        txn.timestamp_ms = take_field(&p);
        rc = open_txns_add(&checkpoint->open, &txn);
    }
    return rc;
}

static int
read_file(int fd, struct txn_checkpoint *checkpoint)
{
    int64_t bytes = lseek(fd, 0, SEEK_END);
    if (bytes < FIXED_BYTES || bytes > FILE_BYTES_MAX)
        return corrupt_checkpoint_error();

    uint8_t *content = malloc((size_t)bytes);
    if (!content)
        return err_no_memory();
    int rc = pread_exact(fd, content, (size_t)bytes, 0);
    if (rc == 0)
        rc = decode_checkpoint(content, (size_t)bytes, checkpoint);

    free(content);
    return rc;
}

int
txn_checkpoint_read(const char *dir, struct txn_checkpoint *checkpoint)
{
    *checkpoint = (struct txn_checkpoint){0};
    char *path = files_path(dir, TXN_CHECKPOINT_FILE);
    if (!path)
        return err_no_memory();

    int fd = open(path, O_RDONLY | O_CLOEXEC);
    int rc;
    if (fd >= 0) {
        rc = read_file(fd, checkpoint);
        close(fd);
    } else if (errno == ENOENT) {
        rc = err_set(BUS_ERR_RESOURCE_NOT_FOUND, "%s does not exist", path);
    } else {
        rc = err_sys(errno, "cannot open %s", path);
    }

    free(path);
    return rc;
}

int
txn_checkpoint_write(const char *dir, const struct txn_checkpoint *checkpoint, enum file_sync sync)
{
    struct buf out;
    buf_init(&out);
    put_field(&out, FORMAT_VERSION);
    put_field(&out, checkpoint->offset);
    put_field(&out, checkpoint->index_count);
    put_field(&out, checkpoint->index_crc);
    put_field(&out, checkpoint->unknown.first_offset);
    put_field(&out, checkpoint->unknown.corrupt_offset);
    put_field(&out, checkpoint->unknown.end_offset);

    for (const struct open_txn *t = open_txns_first(&checkpoint->open); t; t = open_txns_next(t)) {
        put_field(&out, t->producer_id);
        put_field(&out, t->producer_epoch);
        put_field(&out, t->first_offset);
        put_field(&out, t->timestamp_ms);
    }

    put_field(&out, crc32c(out.data, out.length));

    char *path = buf_failed(&out) ? NULL : files_path(dir, TXN_CHECKPOINT_FILE);
    int rc = path ? file_replace(path, out.data, out.length, sync) : err_no_memory();
    free(path);
    buf_fini(&out);
    return rc;
}
