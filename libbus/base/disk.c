/* SPDX-License-Identifier: Apache-2.0
 * The free space of a file system, and the size of the reserve.
 */
#include "base/disk.h"

#include "base/math.h"

#include <sys/statvfs.h>

enum {
    MIB = 1 << 20,
    RESERVE_MIB_MAX = 4096, /* twice the largest segment */
};

int64_t
disk_free_bytes(const char *path)
{
    /* A tmpfs without a limit has no blocks, and neither have some network file systems. */
    struct statvfs fs;
    if (statvfs(path, &fs) < 0 || fs.f_blocks == 0)
        return DISK_UNLIMITED_BYTES;
    return (int64_t)fs.f_bavail * (int64_t)fs.f_frsize;
}

int64_t
disk_reserve_bytes(int64_t capacity)
{
    /* A small disk keeps a larger part, because segments do not get smaller than 1 MiB. */
    int64_t bytes = max_i64(capacity / 16, min_i64(capacity / 8, 4 * MIB));
    return min_i64(bytes, (int64_t)RESERVE_MIB_MAX * MIB);
}
