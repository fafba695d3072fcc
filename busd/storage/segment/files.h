/* SPDX-License-Identifier: Apache-2.0
 * File operations in a partition directory: naming, listing, preallocation and deletion.
 */
#ifndef STORAGE_SEGMENT_FILES_H
#define STORAGE_SEGMENT_FILES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    FILES_NAME_BYTES_MAX = 48,       /* longest file name, including the NUL */
    FILES_BLOCK_BYTES = 4096,        /* the unit of preallocation; a page may be larger */
    FILES_PREALLOC_MIN = 256 * 1024, /* smallest size to try on a nearly full disk */
};

/**
 * Returns true if `fd` may stay open merely to save time. Such descriptors get the first third of
 * the limit on open files, and connections another third. Thread: any.
 */
bool files_may_keep(int fd);

/** Returns true if three quarters of all descriptors are in use, as they were when `fd` opened. */
bool files_are_scarce(int fd);

/** Returns the limit on open files. */
int files_limit(void);

/** A reference-counted open file, shared by log slices. */
struct log_file {
    _Atomic int references;
    int fd; /* owned, O_RDONLY */
};

/** Opens `path` for reading and returns it in *file with one reference. Returns 0 or an error. */
int log_file_open(const char *path, struct log_file **file);

/** Adds a reference and returns `file`. Thread: any. */
struct log_file *log_file_ref(struct log_file *file);

/**
 * Drops a reference and sets *file to NULL; the last reference closes the file. *file may be NULL.
 */
void log_file_unref(struct log_file **file);

/** Formats a segment file name: the base offset as 20 digits, then `suffix` (such as ".log"). */
void files_name(char name[FILES_NAME_BYTES_MAX], int64_t base_offset, const char *suffix);

/** Formats the name of a spare (preallocated next) segment: "spare-<n>.log". */
void files_spare_name(char name[FILES_NAME_BYTES_MAX], int64_t n);

/** Returns "<dir>/<name>", which the caller frees, or NULL if out of memory. */
char *files_path(const char *dir, const char *name);

/** Creates a directory with mode 0700, unless it exists. Returns 0 or an error. */
int files_create_dir(const char *path);

/** Works like files_create_dir(), and flushes the parent directory. */
int files_make_dir(const char *path);

/** The kinds of file in a partition directory. */
enum files_kind {
    FILES_OTHER,
    FILES_LOG,   /* number is the base offset */
    FILES_INDEX, /* .index or .timeindex; number is the base offset */
    FILES_SPARE, /* number is the n of spare-<n>.log */
};

/** Parses a file name. Returns its kind and, except for FILES_OTHER, sets *number. */
enum files_kind files_parse_name(const char *name, int64_t *number);

/** A segment file in a directory listing. */
struct files_entry {
    int64_t number; /* base offset, or the number of a spare */
    int64_t bytes;  /* file size */
    bool spare;
};

/** A directory listing: segments in order of base offset, then spares in order of number. */
struct files_list {
    struct files_entry *entries; /* owned */
    size_t count, capacity;
};

/** Lists the segment files in `dir` and deletes orphaned index files. Returns 0 or an error. */
int files_list_read(const char *dir, struct files_list *list);

/** Frees the entries of a listing. */
void files_list_fini(struct files_list *list);

/** File sizes in bytes: already allocated, desired, and the smallest that is useful. */
struct prealloc_request {
    int64_t current;
    int64_t target;
    int64_t min;
};

/** Rounds a size up to FILES_BLOCK_BYTES. */
int64_t files_round_up(int64_t bytes);

/**
 * Allocates disk blocks for bytes [current, target) of a file. If the disk is too full, allocates
 * less, down to `min`. Sets *allocated to the resulting size, and *full if `target` did not fit.
 * A store through a mapping below *allocated needs no further block, whatever the page size.
 *
 * A full disk is not an error: the function returns 0 even if it could add nothing. Any other
 * failure returns an error. Blocks: on disk I/O.
 */
int files_preallocate(
    int fd, const struct prealloc_request *request, int64_t *allocated, bool *full);

/** Deallocates bytes [from, to), which then read as zeros. The file size does not change. */
int files_punch_hole(int fd, int64_t from, int64_t to);

/** Deallocates the unused bytes [from, to), except those on a page with bytes before `from`. */
int files_release(int fd, int64_t from, int64_t to);

/** Deletes a file. Returns 0, also if it does not exist, or an error. */
int files_remove(const char *dir, const char *name);

/** Deletes the indexes of a segment. Returns 0, also if they do not exist, or an error. */
int files_remove_indexes(const char *dir, int64_t base_offset);

/** Deletes a segment file and its indexes. Returns 0 or an error. */
int files_remove_segment(const char *dir, int64_t base_offset);

/**
 * Deletes a directory and the files in it; subdirectories are not supported. If `path` is a file or
 * a symbolic link, deletes that. Returns 0, also if `path` does not exist, or an error.
 */
int files_remove_dir(const char *path);

/**
 * Takes an exclusive flock(), waiting up to half a second: a busd that was just killed holds its
 * locks until the kernel has torn the process down. Returns 0, or -1 and sets errno.
 */
int files_lock(int fd);

/** Results of files_check_use(). */
enum files_use { FILES_USE_NONE, FILES_USE_OPEN, FILES_USE_UNKNOWN };

/** Finds out whether any process has the file open or mapped, other than through `fd`. */
enum files_use files_check_use(int fd);

/** Returns false if the file is missing, or certainly not open or mapped in any process. */
bool files_in_use(int dir_fd, const char *name);

/** Calls `visit` for each entry of `dir`. Stops at the first nonzero result and returns it. */
int files_for_each(
    const char *dir, int (*visit)(void *context, int dir_fd, const char *name), void *context);

#endif
