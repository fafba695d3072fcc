/* SPDX-License-Identifier: Apache-2.0
 * Checks that no other user can modify a file, or replace it or a component of its path.
 */
#ifndef BASE_TRUSTED_PATH_H
#define BASE_TRUSTED_PATH_H

/** What a path will be used for. */
enum trusted_use {
    TRUSTED_FILE,    /* to be read; a missing file must not be one that another user can create */
    TRUSTED_PARENT,  /* to create an entry in; may be missing, or a sticky directory such as /tmp */
    TRUSTED_PRIVATE, /* a file or directory that only this user writes to; may be missing */
};

/**
 * Checks every directory and symbolic link that resolving `path` passes, and the file itself. Each
 * must be owned by this user or by root, and must not be writable by others, except for sticky
 * directories on the way. Returns 0, also if the path cannot be resolved and opening it will
 * therefore fail; PERMISSION with a message that names the component; or another error. Thread:
 * any. Blocks: for the disk and the user database.
 */
int trusted_path_check(const char *path, enum trusted_use use);

#endif
