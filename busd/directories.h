/* SPDX-License-Identifier: Apache-2.0
 * The data and socket directories: created if missing, and checked before use.
 */
#ifndef BUSD_DIRECTORIES_H
#define BUSD_DIRECTORIES_H

/** What to do about a missing directory. */
enum directories_mode {
    DIRECTORIES_CREATE,
    DIRECTORIES_CHECK,         /* change nothing, but fail if the creation would */
    DIRECTORIES_CHECK_SERVICE, /* likewise, except for the directories that systemd creates */
};

/**
 * Creates the data directory with mode 0700, and its parents, and checks that it is writable
 * and that no other user controls it or its entries. Rejects a backup, and a directory whose files
 * busd would mistake for its own, or cannot use because of their owner. Returns 0, or PERMISSION,
 * INVALID_ARGUMENT or SYSTEM with a hint in the message. Blocks on disk I/O.
 */
int directories_prepare_data(const char *path, enum directories_mode mode);

/**
 * Checks the owners of the files of all partitions in a data directory, which the function above
 * omits. Returns like owners_check(). Blocks: in proportion to the number of files.
 */
int directories_check_partitions(const char *path);

/**
 * Creates the directory that will contain the socket `path`. No other user may be able to replace
 * the socket, and the default directory in /tmp must also be closed to others. Returns 0,
 * PERMISSION or SYSTEM.
 */
int directories_prepare_socket(const char *path, enum directories_mode mode);

#endif
