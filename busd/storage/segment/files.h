/* SPDX-License-Identifier: Apache-2.0
 * The files of a partition's folder: names, creation, reservation, removal.
 */
#ifndef STORAGE_SEGMENT_FILES_H
#define STORAGE_SEGMENT_FILES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    FILES_NAME_BYTES_MAX = 48,       /* of a file in a partition's folder, with its NUL */
    FILES_PREALLOC_MIN = 256 * 1024, /* on a full disk no smaller step is tried */
};

/** An open file that slices share. */
struct log_file {
    _Atomic int references;
    int fd; /* owned, O_RDONLY */
};

/** Opens `path` for reading. Gives *file with one reference. */
int log_file_open(const char *path, struct log_file **file);

/** Another reference. Thread: any. */
struct log_file *log_file_ref(struct log_file *file);

/** Drops a reference, the last one closes; nulls the pointer, which may be NULL before. */
void log_file_unref(struct log_file **file);

/** "<20 digits><suffix>", as ".log". */
void files_name(char name[FILES_NAME_BYTES_MAX], int64_t base_offset, const char *suffix);

/** "spare-<n>.log". */
void files_spare_name(char name[FILES_NAME_BYTES_MAX], int64_t n);

/** "<folder>/<name>"; owned by the caller, NULL without memory. */
char *files_path(const char *dir, const char *name);

/** Creates a folder, mode 0700, if it is missing, and makes its name durable. 0 or a failure. */
int files_make_dir(const char *path);

/** When a file was made, ms of the wall clock; INT64_MAX when the file system does not tell. */
int64_t files_birth_time_ms(const char *path);

/** When a file was last written to; as files_born_ms(). */
int64_t files_mtime_ms(const char *path);

/** What kind of file a name is. */
enum files_kind {
    FILES_OTHER,
    FILES_LOG,   /* number: base offset */
    FILES_INDEX, /* .index and .timeindex; number: base offset */
    FILES_SPARE, /* number: n */
};

/** Reads a name back. */
enum files_kind files_parse_name(const char *name, int64_t *number);

/** One segment file that was found. */
struct files_entry {
    int64_t number; /* base offset, or n of a spare */
    int64_t bytes;  /* size */
    bool spare;
};

/** The segment files of a folder: segments by rising base offset, then spares by rising n. */
struct files_list {
    struct files_entry *entries; /* owned */
    size_t count, capacity;
};

/** Lists a folder; index files without a segment are removed. 0 or a failure. */
int files_list_read(const char *dir, struct files_list *list);

/** Releases the list. */
void files_list_fini(struct files_list *list);

/** What a file has, should have, and needs. */
struct prealloc_request {
    int64_t current;
    int64_t target;
    int64_t min;
};

/**
 * Reserves disk blocks for bytes [0, wanted) of a file whose first `have` bytes have them. When the
 * disk is too full for that, less, down to `least`. *reserved is what the file has now. Returns 0,
 * also when nothing could be added (*reserved is `have`); *full tells whether the disk was too
 * full for `wanted`. A failure is any other error. Blocks: for the disk.
 */
int files_preallocate(
    int fd, const struct prealloc_request *request, int64_t *allocated, bool *full);

/** Gives the blocks of [from, to) back; the bytes read as zeros, the size stays. */
int files_punch_hole(int fd, int64_t from, int64_t to);

/**
 * Takes what is on disk of a file out of memory, for a file that is about to go. Removing a file
 * frees its pages in one piece, 1 ms for 10 MiB, and a kernel without preemption lets nobody else
 * onto that CPU meanwhile; this frees them in small steps. Pages that are mapped somewhere stay.
 * Nothing fails.
 */
void files_drop_cache(const char *path);

/** Removes a file; an absent one is no failure. */
int files_remove(const char *dir, const char *name);

/** Removes a segment file and its indexes. */
int files_remove_segment(const char *dir, int64_t base_offset);

/** Removes a folder and the files in it (no subfolders), or a file or link of that name. An absent
 * one is no failure. */
int files_remove_dir(const char *path);

/** Calls `visit` for each name in a folder until one call does not return 0, and returns that. */
int files_for_each(
    const char *dir, int (*visit)(void *context, int dir_fd, const char *name), void *context);

#endif
