/* SPDX-License-Identifier: Apache-2.0
 * Finds the segment files under a path: a file, a partition directory, or a directory above it.
 */
#ifndef BUSCTL_LOG_SEGMENT_LIST_H
#define BUSCTL_LOG_SEGMENT_LIST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/** A segment file. */
struct segment_entry {
    char *path;   /* owned */
    int64_t base; /* The base offset from the name; for a spare segment, from its first batch (-1 if
                     empty). */
    int64_t next; /* base of the next segment in the directory; -1: last or unknown */
    int64_t size; /* bytes */
    ino_t inode;  /* at the time of the scan */
};

struct segment_list {
    struct segment_entry *files; /* owned; sorted by directory, then by base offset */
    size_t count, capacity;
    bool from_scan; /* a directory was scanned; busd may replace or delete its files */
};

/**
 * Lists the segment files under `path`. Returns 0, a negative error whose message names the
 * unreadable path, or -BUS_ERR_INVALID_ARGUMENT if there is no segment file.
 */
int segment_list_init(struct segment_list *list, const char *path);

/** Returns true if the files `a` and `b` are in one directory. */
bool segment_list_is_same_dir(const struct segment_list *list, size_t a, size_t b);

/** Returns true if busd has replaced or deleted file `i` or its successor since the scan. */
bool segment_list_is_stale(const struct segment_list *list, size_t i);

/**
 * Rescans the directory of file `i`, replacing that entry and the following ones from the same
 * directory. Returns 0 or a negative error.
 */
int segment_list_refresh(struct segment_list *list, size_t i);

/** Frees the list. May be called after a failed segment_list_init(). */
void segment_list_fini(struct segment_list *list);

#endif
