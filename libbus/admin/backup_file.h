/* SPDX-License-Identifier: Apache-2.0
 * The files of a backup, which shmbus-format(7) describes. Internal to admin/.
 */
#ifndef ADMIN_BACKUP_FILE_H
#define ADMIN_BACKUP_FILE_H

#include <limits.h>
#include <stddef.h>
#include <stdint.h>

#define BACKUP_MANIFEST "manifest"
#define BACKUP_METADATA "metadata"
#define BACKUP_COPY ".copy" /* no topic can be restored without those two, so each exists twice */
#define BACKUP_OMITTED "omitted "
#define BACKUP_MAGIC "shmbus-backup 2\n"

/** A file that is being written, with its size and CRC-32C so far. */
struct backup_file {
    char path[PATH_MAX];
    int fd; /* -1 if it is closed */
    int64_t bytes;
    uint32_t crc;
};

/** Sets `path` to "<dir>/<name>". Returns 0, or INVALID_ARGUMENT if that is too long. */
int backup_path(char path[PATH_MAX], const char *dir, const char *name);

/** Durably creates a private directory, unless it exists. Returns 0 or a failure. */
int backup_make_dir(const char *dir, const char *name);

/**
 * Durably creates a private directory, or checks that it is empty. Returns 0, PERMISSION if another
 * user could modify or replace it, or another failure.
 */
int backup_make_empty_dir(const char *dir);

/** Creates a private file that must not exist. Returns 0 or a failure. */
int backup_file_create(struct backup_file *file, const char *dir, const char *name);

/** Appends to a file. Returns 0 or a failure. */
int backup_file_write(struct backup_file *file, const void *data, size_t bytes);

/** Closes a file, and flushes it and its name if `rc` is 0. Returns `rc` or a failure. */
int backup_file_close(struct backup_file *file, int rc);

#endif
