/* SPDX-License-Identifier: Apache-2.0
 * Buffered offline reading of segment files.
 */
#include "busctl/log/segment_file.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/trusted_path.h"
#include "shm/pin.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    WINDOW_BYTES = 1 << 20,
    NAME_DIGITS = 20,
    /* Positions, this value and negative error codes share one return value. */
    POSITION_NONE = -1,
};

int64_t
segment_file_base_of_name(const char *path)
{
    const char *name = strrchr(path, '/') ? strrchr(path, '/') + 1 : path;
    if (strspn(name, "0123456789") != NAME_DIGITS)
        return -1;

    int64_t base = 0;
    for (int i = 0; i < NAME_DIGITS; i++)
        if (__builtin_mul_overflow(base, 10, &base) ||
            __builtin_add_overflow(base, name[i] - '0', &base))
            return -1;
    return base;
}

int
segment_file_open_error(const char *path, int errnum)
{
    struct stat status;
    int rc = err_sys(errnum, "%s", path);
    if (errnum != EACCES || stat(path, &status) < 0)
        return rc;
    return err_hint(rc, "run the command as the file's owner (uid %u), as busd's user or as root",
        (unsigned)status.st_uid);
}

/** Returns true if busd has marked the directory of `path`; see shmbus-format(7). */
static bool
is_recycled(const char *path)
{
    char marker[PATH_MAX];
    int directory_bytes = strrchr(path, '/') ? (int)(strrchr(path, '/') + 1 - path) : 0;
    snprintf(marker, sizeof marker, "%.*srecycled", directory_bytes, path);
    return access(marker, F_OK) == 0;
}

int
segment_file_open(struct segment_file *file, const char *path)
{
    struct stat status;
    *file = (struct segment_file){.path = path, .base_offset = segment_file_base_of_name(path)};
    file->fd = trusted_path_open(path, TRUSTED_REGULAR);
    if (file->fd < 0)
        return errno == EACCES ? segment_file_open_error(path, errno) : file->fd;

    int rc = 0;
    if (fstat(file->fd, &status) < 0)
        rc = err_sys(errno, "%s", path);
    /* Pin the file, so that busd does not recycle it. busd may have done so just before the pin, so
     * check that the file still has its name, which is never reused. */
    else if (shm_pin(file->fd) && access(path, F_OK) < 0)
        rc = segment_file_open_error(path, errno);
    if (rc < 0) {
        close(file->fd);
        return rc;
    }

    file->size = status.st_size;
    file->is_recycled = is_recycled(path);
    return 0;
}

bool
segment_file_is_leftover(const struct segment_file *file, int64_t position, int64_t offset)
{
    uint8_t head[BATCH_OVERHEAD_BYTES];
    if (!file->is_recycled || pread(file->fd, head, sizeof head, position) != (ssize_t)sizeof head)
        return false;

    /* The segment ends at a length of zero, or at a batch that does not continue its offsets. */
    return bytes_get_i32(head + BATCH_AT_LENGTH) == 0 ||
           (position > 0 && offset >= 0 && bytes_get_i64(head + BATCH_AT_BASE_OFFSET) != offset);
}

void
segment_file_refresh(struct segment_file *file)
{
    struct stat status;
    if (fstat(file->fd, &status) == 0)
        file->size = status.st_size;
    buf_clear(&file->window);
}

void
segment_file_close(struct segment_file *file)
{
    close(file->fd);
    buf_fini(&file->window);
    buf_fini(&file->scratch);
}

/** Reads `want` bytes (fewer at the end of the file) at `position` into the window. */
static int
read_window(struct segment_file *file, int64_t position, size_t want)
{
    buf_clear(&file->window);
    int rc = buf_reserve(&file->window, want);
    if (rc < 0)
        return rc;

    size_t got = 0;
    while (got < want) {
        ssize_t n =
            pread(file->fd, file->window.data + got, want - got, (off_t)(position + (int64_t)got));
        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return err_sys(
                errno, "%s: cannot read at position %lld", file->path, (long long)position);
        if (n == 0)
            break;
        got += (size_t)n;
    }

    file->window.length = got;
    file->window_at = position;
    return 0;
}

/** Makes at least `want` bytes at `position` available, or fewer at the end of the file. */
static int
get_bytes(
    struct segment_file *file, int64_t position, size_t want, const uint8_t **bytes, size_t *avail)
{
    int64_t end = file->window_at + (int64_t)file->window.length;
    /* This is negative if the position is past the end of the file. */
    int64_t left = file->size - position;
    if (left < (int64_t)want)
        want = left > 0 ? (size_t)left : 0;

    /* Read only if the window is empty or lacks these bytes. Then fill all of it, so that the
     * following batches need no system call. */
    if (position < file->window_at || position + (int64_t)want > end || file->window.length == 0) {
        size_t size = want > WINDOW_BYTES ? want : WINDOW_BYTES;
        if ((int64_t)size > left)
            size = left > 0 ? (size_t)left : 0;
        int rc = read_window(file, position, size);
        if (rc < 0)
            return rc;
    }

    size_t skip = (size_t)(position - file->window_at);
    *bytes = file->window.data + skip;
    /* The window is shorter than requested if the file has shrunk since it was opened. */
    *avail = file->window.length > skip ? file->window.length - skip : 0;
    return 0;
}

int
segment_file_read_batch(
    struct segment_file *file, int64_t position, const uint8_t **bytes, struct batch_header *header)
{
    size_t avail;
    if (position >= file->size)
        return SEGMENT_FILE_END;

    int rc = get_bytes(file, position, BATCH_HEADER_BYTES, bytes, &avail);
    if (rc < 0)
        return rc;
    rc = batch_header_read(*bytes, avail, header);

    /* The batch extends past the window. Read all of it, if the file is long enough. */
    if (rc == BATCH_SHORT && avail >= BATCH_HEADER_BYTES &&
        (int64_t)batch_bytes(header) <= file->size - position) {
        rc = get_bytes(file, position, batch_bytes(header), bytes, &avail);
        if (rc < 0)
            return rc;
        rc = batch_header_read(*bytes, avail, header);
    }

    if (rc == BATCH_SHORT)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the file ends in the middle of a batch");
    return rc == BATCH_END ? SEGMENT_FILE_END : rc;
}

int
segment_file_verify(
    struct segment_file *file, const uint8_t *bytes, const struct batch_header *header)
{
    return batch_verify(
        bytes, batch_bytes(header), header, &file->scratch, SEGMENT_FILE_DECOMPRESSED_MAX, 0);
}

/** Returns true if `position` holds a batch with a valid CRC and a base offset >= `offset`. */
static bool
is_batch(struct segment_file *file, int64_t position, int64_t offset)
{
    const uint8_t *bytes;
    struct batch_header header;
    return segment_file_read_batch(file, position, &bytes, &header) == SEGMENT_FILE_BATCH &&
           header.base_offset >= offset && batch_crc_ok(bytes, batch_bytes(&header));
}

int64_t
segment_file_resync(struct segment_file *file, int64_t position, int64_t offset)
{
    while (position + BATCH_HEADER_BYTES <= file->size) {
        const uint8_t *bytes;
        size_t avail;
        int rc = get_bytes(file, position, BATCH_HEADER_BYTES, &bytes, &avail);
        if (rc < 0)
            return rc;
        if (avail < BATCH_HEADER_BYTES)
            break;

        /* Only a position with the magic byte in the right place can be the start of a batch. */
        const uint8_t *magic =
            memchr(bytes + BATCH_AT_MAGIC, BATCH_MAGIC, avail - BATCH_HEADER_BYTES + 1);
        if (!magic) {
            position += (int64_t)(avail - BATCH_HEADER_BYTES + 1);
            continue;
        }

        position += magic - BATCH_AT_MAGIC - bytes;
        if (is_batch(file, position, offset))
            return position;
        position++;
    }
    return POSITION_NONE;
}

int64_t
segment_file_find_nonzero(struct segment_file *file, int64_t position)
{
    while (position < file->size) {
        const uint8_t *bytes;
        size_t avail;

        /* Skip unwritten preallocated space. Without SEEK_DATA, everything counts as data. */
        off_t data = lseek(file->fd, (off_t)position, SEEK_DATA);
        if (data < 0 && errno == ENXIO)
            break;
        if (data > position)
            position = data;

        int rc = get_bytes(file, position, 1, &bytes, &avail);
        if (rc < 0)
            return rc;
        if (avail == 0)
            break;

        /* A buffer is all zeros if it starts with zero and equals itself shifted by one byte. */
        bool zero = bytes[0] == 0 && memcmp(bytes, bytes + 1, avail - 1) == 0;
        for (size_t i = 0; i < avail && !zero; i++)
            if (bytes[i])
                return position + (int64_t)i;
        position += (int64_t)avail;
    }
    return POSITION_NONE;
}
