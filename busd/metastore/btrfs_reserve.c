/* SPDX-License-Identifier: Apache-2.0
 * A file in a Btrfs subvolume of its own; see btrfs_reserve.h.
 */
#include "metastore/btrfs_reserve.h"

#include <fcntl.h>
#include <linux/btrfs.h>
#include <linux/magic.h>
#include <stdint.h>
#include <sys/ioctl.h>
#include <sys/vfs.h>
#include <unistd.h>

enum {
    CHUNK_BYTES = 256 * 1024, /* Btrfs frees only whole extents, so each is allocated separately */
    RESERVE_BYTES = 16 * CHUNK_BYTES,
    AMPLE_BYTES = 4 * RESERVE_BYTES,
};

static int
open_reserve(int dir_fd)
{
    int fd = openat(dir_fd, "reserve/space", O_WRONLY | O_CLOEXEC);
    if (fd >= 0)
        return fd;

    /* A snapshot has an empty directory in place of the subvolume. */
    (void)unlinkat(dir_fd, "reserve", AT_REMOVEDIR);
    (void)ioctl(dir_fd, BTRFS_IOC_SUBVOL_CREATE, &(struct btrfs_ioctl_vol_args){.name = "reserve"});
    return openat(dir_fd, "reserve/space", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
}

void
btrfs_reserve_update(const char *dir)
{
    struct statfs disk;
    if (statfs(dir, &disk) < 0 || (uint32_t)disk.f_type != BTRFS_SUPER_MAGIC)
        return;

    int dir_fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir_fd < 0)
        return;
    int fd = open_reserve(dir_fd);
    close(dir_fd);
    if (fd < 0)
        return;

    off_t size = lseek(fd, 0, SEEK_END);
    if ((int64_t)disk.f_bavail * disk.f_bsize >= AMPLE_BYTES) {
        while (size < RESERVE_BYTES && fallocate(fd, 0, size, CHUNK_BYTES) == 0)
            size += CHUNK_BYTES;
    } else if (size >= CHUNK_BYTES) {
        /* statfs() also counts space that Btrfs cannot use for data, so test with an allocation
         * whether the disk is full. The truncation undoes the test, or else frees a chunk. */
        if (fallocate(fd, 0, size, CHUNK_BYTES / 2) < 0)
            size -= CHUNK_BYTES;
        if (ftruncate(fd, size) == 0)
            (void)syncfs(fd);
    }
    close(fd);
}
