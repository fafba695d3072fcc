/* SPDX-License-Identifier: Apache-2.0
 * Offline access to offset, time and transaction indexes. They are small and are read whole.
 */
#ifndef BUSCTL_LOG_INDEX_FILE_H
#define BUSCTL_LOG_INDEX_FILE_H

#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum index_file_kind {
    INDEX_FILE_NONE = 0, /* not the name of an index file */
    INDEX_FILE_OFFSET,   /* .index */
    INDEX_FILE_TIME,     /* .timeindex */
    INDEX_FILE_TXN,      /* .txnindex: decode its entries with aborted_txn_read() */
};

/* The hint appended to errors about an index. */
#define INDEX_FILE_HINT ": stop busd and move the index file aside; busd will rebuild it"
#define TXN_INDEX_HINT ": stop busd and replace the index with an empty file; busd will rebuild it"

struct index_file {
    char path[PATH_MAX];
    enum index_file_kind kind;
    uint8_t *bytes;     /* owned */
    size_t used;        /* bytes, excluding trailing all-zero entries */
    size_t entry_bytes; /* of one entry */
};

/** An index entry. As in the file, the offset is relative to the segment's base offset. */
struct index_file_entry {
    int64_t offset;
    int64_t position; /* bytes into the segment; offset index only */
    int64_t time_ms;  /* time index only */
};

/** Statuses returned by index_file_open(). */
enum {
    INDEX_FILE_READ = 0,
    INDEX_FILE_MISSING = 1, /* the file does not exist; the index is empty */
};

/** Returns the kind of index that `path` names, judging by its suffix. */
enum index_file_kind index_file_kind(const char *path);

/**
 * Writes to `to` the path of the same segment's file with `suffix` (".log", ".index" or
 * ".timeindex"). Returns false if it is too long.
 */
bool index_file_sibling(const char *path, const char *suffix, char to[PATH_MAX]);

/**
 * Reads the index file `path`. Returns a status, or a negative error whose message names the file.
 * Blocks: on disk I/O.
 */
int index_file_open(struct index_file *index, const char *path);

/** Frees the index. May be called after a failed index_file_open(). */
void index_file_close(struct index_file *index);

/** Decodes the entry at byte `at`, which must be below `used`. Returns false if it is truncated. */
bool index_file_entry(const struct index_file *index, size_t at, struct index_file_entry *entry);

#endif
