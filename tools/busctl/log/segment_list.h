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
struct segment_entry {
    char *path; /* owned */
    int64_t
        base; /* its first offset: by its name, of a spare by its first batch; -1: empty spare */
    int64_t next; /* base of the next one in the folder; -1: the last, or not known */
    int64_t size; /* bytes */
    ino_t inode;  /* of the file when it was found */
};

struct segment_list {
    struct segment_entry *files; /* owned; folder by folder, by base */
    size_t count, capacity;
    bool from_scan; /* in folders: busd may exchange and remove files there meanwhile */
};

/**
 * Fills the set from `path`. Returns 0 or a failure naming what cannot be read; INVALID_ARGUMENT
 * when there is no segment file.
 */
int segment_list_init(struct segment_list *list, const char *path);

/** Whether busd has exchanged or removed file number `i` since, or the one behind it. */
bool segment_list_is_stale(const struct segment_list *list, size_t i);

/**
 * Puts in the place of file number `i`, and of those behind it in its folder, what is there now.
 * Returns 0 or NO_MEMORY.
 */
int segment_list_refresh(struct segment_list *list, size_t i);

/** Releases it; also after a failure. */
void segment_list_fini(struct segment_list *list);

#endif
