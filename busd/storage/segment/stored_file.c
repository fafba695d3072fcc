/* SPDX-License-Identifier: Apache-2.0
 * Reads and writes files that hold one stored message.
 */
#include "storage/segment/stored_file.h"

#include "base/bytes.h"
#include "base/err.h"
#include "base/file.h"
#include "record/crc32c.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

enum { CRC_BYTES = 4, FILE_BYTES_MAX = STORED_FILE_ARENA_BYTES / 4 };

int
stored_file_write(
    const char *path, const struct schema *schema, int16_t version, const void *message)
{
    struct buf out = {0};
    int rc = stored_encode(schema, version, message, &out);
    if (rc == 0) {
        uint8_t crc[CRC_BYTES];
        bytes_put_u32(crc, crc32c(out.data, out.length));
        buf_put(&out, crc, sizeof crc);
        rc = buf_failed(&out) ? err_no_memory()
                              : file_replace(path, out.data, out.length, FILE_SYNC_NONE);
    }

    buf_fini(&out);
    return rc;
}

static int
read_message(int fd, const struct schema *schema, void *message, struct arena *arena)
{
    struct stat status;
    if (fstat(fd, &status) < 0)
        return err_sys(errno, "cannot get its size");
    if (status.st_size > FILE_BYTES_MAX)
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the file is too large");

    uint8_t *content = arena_alloc(arena, (size_t)status.st_size);
    if (!content)
        return -BUS_ERR_NO_MEMORY;
    ssize_t bytes = read(fd, content, (size_t)status.st_size);
    if (bytes < 0)
        return err_sys(errno, "cannot read it");

    /* The CRC is checked first, so that a flipped bit is not taken for a newer version. */
    const struct bytes encoded = {content, (int32_t)bytes - CRC_BYTES};
    if (encoded.len < 0 ||
        bytes_get_u32(content + encoded.len) != crc32c(content, (size_t)encoded.len))
        return err_set(BUS_ERR_CORRUPT_MESSAGE, "the file is corrupt");
    return stored_decode(schema, encoded, message, arena);
}

int
stored_file_read(const char *path, const struct schema *schema, void *message, struct arena *arena)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT)
        return err_set(BUS_ERR_RESOURCE_NOT_FOUND, "%s does not exist", path);
    if (fd < 0)
        return err_sys(errno, "cannot open %s", path);

    int rc = read_message(fd, schema, message, arena);
    close(fd);
    return err_prefix(rc, "%s", path);
}
