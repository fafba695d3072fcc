/* SPDX-License-Identifier: Apache-2.0
 * Finds files in the data directory that busd cannot use because they belong to another user. Root
 * leaves such files when it runs busd or restores a backup there. "Permission denied" alone would
 * name neither the cause nor the remedy.
 */
#ifndef STORAGE_SEGMENT_OWNERS_H
#define STORAGE_SEGMENT_OWNERS_H

/**
 * Checks `path`, which is in `data_dir`, and what lies up to `depth` levels below it. Returns
 * PERMISSION, with the file, its owner and the remedy in the message, if another user owns one that
 * this process may not read and write. Otherwise returns 0, also if `path` is missing, or the error
 * of reading a directory. Thread: any. Blocks: for the disk and the user database.
 */
int owners_check(const char *data_dir, const char *path, int depth);

/**
 * Returns `rc`, the result of an operation on `path` or on the files in it. If that is PERMISSION
 * and an owner is the cause, replaces err_text() with the message of owners_check(), and blocks
 * like it.
 */
int owners_explain(int rc, const char *data_dir, const char *path);

#endif
