/* SPDX-License-Identifier: Apache-2.0
 * Finds segment files: a file, the folder of a partition, a folder with such folders.
 */
#ifndef BUSCTL_LOG_SEGMENT_LIST_H
#define BUSCTL_LOG_SEGMENT_LIST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/** A segment file. */
struct logset_file {
    char *path; /* owned */
    int64_t
        base; /* its first offset: by its name, of a spare by its first batch; -1: empty spare */
    int64_t next; /* base of the next one in the folder; -1: the last, or not known */
    int64_t size; /* bytes */
    ino_t inode;  /* of the file when it was found */
};

struct logset {
    struct logset_file *files; /* owned; folder by folder, by base */
    size_t count, capacity;
    bool found; /* in folders: busd may exchange and remove files there meanwhile */
};

/**
 * Fills the set from `path`. Returns 0 or a failure naming what cannot be read; INVALID_ARGUMENT
 * when there is no segment file.
 */
int logset_init(struct logset *set, const char *path);

/** Whether busd has exchanged or removed file number `i` since, or the one behind it. */
bool logset_is_old(const struct logset *set, size_t i);

/**
 * Puts in the place of file number `i`, and of those behind it in its folder, what is there now.
 * Returns 0 or NO_MEMORY.
 */
int logset_renew(struct logset *set, size_t i);

/** Releases it; also after a failure. */
void logset_fini(struct logset *set);

#endif
