/* SPDX-License-Identifier: Apache-2.0
 * Keeps busd from starting in a copy of a data directory that lacks acknowledged records.
 *
 * An operator moves the data by stopping busd, copying the directory, and starting busd in the
 * copy. But direct writers go on in the original files meanwhile. The copy gets a new shm
 * directory, so their records would vanish, and those offsets would be used again.
 *
 * Until its first start, a copy still names the shm directory of the original. The control pages
 * there show where each log really ends.
 */
#ifndef STORAGE_RECOVERY_OUTDATED_COPY_H
#define STORAGE_RECOVERY_OUTDATED_COPY_H

/**
 * If `data_dir` is a new copy of a directory whose busd has stopped, fences the writers of that
 * one, and compares their logs with the copy. Returns INVALID_CONFIG if the copy lacks records, and
 * otherwise 0. The file accept-loss in `data_dir` skips this once. Call it before
 * log_manager_open(). Blocks: on disk I/O.
 */
int outdated_copy_check(const char *data_dir);

#endif
