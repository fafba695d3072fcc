/* SPDX-License-Identifier: Apache-2.0
 * The files of a backup, which shmbus-format(7) describes, and the directory that a backup or a
 * restore writes. Internal to libbus/backup.
 *
 * Every write goes through a struct backup_target. That checks the free space first, and records
 * each file and directory that it creates, so that a failed copy removes exactly those.
 */
#ifndef BACKUP_BACKUP_FILE_H
#define BACKUP_BACKUP_FILE_H

#include "base/buf.h"

#include <bus/cluster.h>
#include <limits.h>
#include <stddef.h>
#include <stdint.h>

#define BACKUP_MANIFEST "manifest"
#define BACKUP_METADATA "metadata"
#define BACKUP_COPY ".copy" /* no topic can be restored without those two, so each exists twice */
#define BACKUP_AGES "ages"
#define BACKUP_OMITTED "omitted "
#define BACKUP_AVAILABLE "available "
#define BACKUP_MAGIC "shmbus-backup 3\n"

/** What a file may occupy besides its content: the remainder of a block, and its entry. */
enum { BACKUP_FILE_OVERHEAD_BYTES = 8192 };

/** A directory that is being written. The caller sets the first members, and zeroes the last two.
 */
struct backup_target {
    const char *dir;
    const struct bus_backup_options *options;
    bool is_data_dir;
    int64_t
        original_available; /* with `is_data_dir`: what producers could still write at the backup */
    int64_t headroom;       /* the bytes that must stay free in its file system */
    struct buf created;     /* paths, each after a NUL, in the order of their creation */
};

/** A file that is being written, with its size and CRC-32C so far. */
struct backup_file {
    const struct backup_target *target;
    char path[PATH_MAX];
    int fd; /* -1 if it is closed */
    int64_t bytes;
    uint32_t crc;
};

/** Sets `path` to "<dir>/<name>". Returns 0, or INVALID_ARGUMENT if that is too long. */
int backup_path(char path[PATH_MAX], const char *dir, const char *name);

/**
 * Durably creates the private directory, or checks that it is empty, and creates "topics" in it.
 * Creates missing parents only for a data directory. About `bytes` must fit. They must leave the
 * headroom of the broker of `bus`, which may be NULL, and in a data directory also that of the new
 * bus. Returns 0, DISK_FULL, PERMISSION if another user could modify or replace the directory, or
 * another failure.
 */
int backup_target_open(struct backup_target *target, struct bus *bus, int64_t bytes);

/**
 * Returns 0 if the copy may continue with `bytes` more, INTERRUPTED if the caller has cancelled it,
 * or DISK_FULL.
 */
int backup_target_check(const struct backup_target *target, size_t bytes);

/**
 * Frees the target, whether or not it was opened. If `rc` is negative, first removes all that the
 * target has created, and adds that to the error text. Returns `rc`.
 */
int backup_target_close(struct backup_target *target, int rc);

/** Durably creates a private subdirectory, unless it exists. Returns 0 or a failure. */
int backup_make_dir(struct backup_target *target, const char *name);

/** Atomically and durably creates or replaces a small file. Returns 0 or a failure. */
int backup_replace_file(
    struct backup_target *target, const char *name, const void *data, size_t bytes);

/** Creates a private file that must not exist. Returns 0 or a failure. */
int backup_file_create(struct backup_file *file, struct backup_target *target, const char *name);

/** Appends to a file, if backup_target_check() allows it. Returns 0 or a failure. */
int backup_file_write(struct backup_file *file, const void *data, size_t bytes);

/** Closes a file, and flushes it and its name if `rc` is 0. Returns `rc` or a failure. */
int backup_file_close(struct backup_file *file, int rc);

#endif
