/* SPDX-License-Identifier: Apache-2.0
 * Space for LMDB on a full Btrfs. After a snapshot, overwriting a page needs a new block, and
 * deleting a file frees none. So this reserve is in a subvolume, which no snapshot includes.
 */
#ifndef METASTORE_BTRFS_RESERVE_H
#define METASTORE_BTRFS_RESERVE_H

/**
 * Frees a part of <dir>/reserve if the disk is full, and allocates it if there is ample space. Does
 * nothing on other file systems. Call it before a commit. Blocks: for a flush if space is short.
 */
void btrfs_reserve_update(const char *dir);

#endif
