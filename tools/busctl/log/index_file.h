/* SPDX-License-Identifier: Apache-2.0
 * The two kinds of index files of a segment, read offline and whole: they are small.
 */
#ifndef BUSCTL_LOG_INDEX_FILE_H
#define BUSCTL_LOG_INDEX_FILE_H

#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum index_file_kind {
    INDEX_FILE_NONE = 0, /* the name is not that of an index */
    INDEX_FILE_OFFSET,   /* .index */
    INDEX_FILE_TIME,     /* .timeindex */
};

/* What helps when one is wrong. */
#define INDEX_FILE_HINT ": it is derived, so stop busd and remove the file: it is made again"

struct index_file {
    char path[PATH_MAX];
    enum index_file_kind kind;
    uint8_t *bytes;     /* owned */
    size_t used;        /* bytes, without the entries of zeros at the end */
    size_t entry_bytes; /* of one entry */
};

/** An entry, its offset as in the file: relative to the base of the segment. */
struct index_file_entry {
    int64_t offset;
    int64_t position; /* in the segment, bytes; of INDEXFILE_OFFSET */
    int64_t time_ms;  /* of INDEXFILE_TIME */
};

/** Outcomes of indexfile_open(). */
enum {
    INDEX_FILE_READ = 0,
    INDEX_FILE_MISSING = 1, /* there is none; it has no entries */
};

/** What kind of index a file of this name is. */
enum index_file_kind index_file_kind(const char *path);

/**
 * Writes the name of the file that belongs to the same segment and ends in `suffix` (".log",
 * ".index", ".timeindex") into `to`. False when it is too long.
 */
bool index_file_sibling(const char *path, const char *suffix, char to[PATH_MAX]);

/** Reads the index file `path`. Outcomes, or a failure naming it. Blocks: for the disk. */
int index_file_open(struct index_file *index, const char *path);

/** Releases it; also after a failure. */
void index_file_close(struct index_file *index);

/** Reads the entry at `at` bytes, which is below `used`; false when the file ends within it. */
bool index_file_entry(const struct index_file *index, size_t at, struct index_file_entry *entry);

#endif
