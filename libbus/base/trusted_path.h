/* SPDX-License-Identifier: Apache-2.0
 * Checks that no other user can modify a file, or replace it or a component of its path; and opens
 * the files of other users without being redirected by them.
 */
#ifndef BASE_TRUSTED_PATH_H
#define BASE_TRUSTED_PATH_H

/** What a path will be used for. */
enum trusted_use {
    TRUSTED_FILE,    /* to be read, or a directory that may be sticky */
    TRUSTED_PARENT,  /* to create an entry in; may be missing, or a sticky directory such as /tmp */
    TRUSTED_PRIVATE, /* a file or directory that only this user writes to */
};

/**
 * Checks every directory and symbolic link that resolving `path` passes, and the file itself. Each
 * must be owned by this user or by root, and must not be writable by others, except for sticky
 * directories on the way. Except with TRUSTED_PARENT, a missing component must not be one that
 * another user can create. Returns 0, also if the path cannot be resolved and opening it will
 * therefore fail; PERMISSION with a message that names the component; or another error. Thread:
 * any. Blocks: for the disk and the user database.
 */
int trusted_path_check(const char *path, enum trusted_use use);

enum trusted_kind {
    TRUSTED_REGULAR,  /* never waits for the writer of a FIFO */
    TRUSTED_ANY_KIND, /* also a pipe or a device */
};

/**
 * Opens a file for reading, whose path and contents another user may control. A symbolic link of a
 * user other than this one or root is followed only to a file of that user. Returns a descriptor
 * with O_CLOEXEC, or a failure, after which errno is set too. Thread: any. Blocks: for the disk.
 */
int trusted_path_open(const char *path, enum trusted_kind kind);

#endif
