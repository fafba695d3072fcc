/* SPDX-License-Identifier: Apache-2.0
 * Scans directories for segment files, and rescans them if a running busd changes them.
 */
#include "busctl/log/segment_list.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "busctl/log/cleaner_checkpoint.h"
#include "busctl/log/segment_file.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { DEPTH_MAX = 3 }; /* <data>/topics/<topic>-<partition>/<segment> */

static bool
is_segment_name(const char *name)
{
    size_t length = strlen(name);
    return length > 4 && strcmp(name + length - 4, ".log") == 0;
}

/** Returns true for a spare segment, the only kind of file that may contain no valid batch. */
static bool
is_spare_name(const char *path)
{
    const char *name = strrchr(path, '/') ? strrchr(path, '/') + 1 : path;
    return strncmp(name, "spare-", 6) == 0 && is_segment_name(name);
}

/** Determines a file's base offset from its name or, failing that, from its first batch. */
static int
base_of(const char *path, int64_t *base)
{
    struct segment_file file;
    const uint8_t *bytes;
    struct batch_header header;
    *base = segment_file_base_of_name(path);
    if (*base >= 0)
        return 0;

    int rc = segment_file_open(&file, path);
    if (rc < 0)
        return rc;
    if (segment_file_read_batch(&file, 0, &bytes, &header) == SEGMENT_FILE_BATCH)
        *base = header.base_offset;
    else if (!is_spare_name(path) && segment_file_resync(&file, 0, 0) < 0)
        rc = err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s: contains no record batch: specify a segment (*.log), its .index or .timeindex, a "
            "partition directory or busd's data directory",
            path);
    segment_file_close(&file);
    return rc;
}

/** Adds a file. If it comes from a directory scan, busd may have deleted or renamed it since. */
static int
add_file(struct segment_list *list, const char *path, const struct stat *status, bool from_scan)
{
    if (!ARRAY_RESERVE(list->files, list->capacity, list->count + 1))
        return -BUS_ERR_NO_MEMORY;
    struct segment_entry *file = &list->files[list->count];
    *file = (struct segment_entry){
        .path = strdup(path), .next = -1, .size = status->st_size, .inode = status->st_ino};
    if (!file->path)
        return err_no_memory();
    list->count++;

    int rc = base_of(path, &file->base);
    if (rc < 0 && from_scan && access(path, F_OK) < 0) {
        free(list->files[--list->count].path);
        return 0;
    }
    return rc;
}

/** Orders by base offset, with empty spare segments last. */
static int
by_base(const void *a, const void *b)
{
    uint64_t left = (uint64_t)((const struct segment_entry *)a)->base;
    uint64_t right = (uint64_t)((const struct segment_entry *)b)->base;
    return left < right ? -1 : left > right;
}

/** Returns true if a swap interrupted by a crash had already installed its new segment. */
static bool
is_swapped(const struct segment_entry *files, size_t count, const struct cleaner_file *checkpoint)
{
    for (size_t i = 0; i < count && checkpoint->swap_base >= 0; i++)
        if (files[i].base == checkpoint->swap_base && files[i].size == checkpoint->swap_bytes)
            return true;
    return false;
}

/**
 * Drops the segments that an interrupted swap replaced but did not delete. Returns the new count.
 */
static size_t
drop_replaced(struct segment_entry *files, size_t count)
{
    struct cleaner_file checkpoint;
    if (cleaner_checkpoint_read(files[0].path, &checkpoint) < 0 ||
        !is_swapped(files, count, &checkpoint))
        return count;

    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        if (files[i].base > checkpoint.swap_base && files[i].base < checkpoint.swap_end)
            free(files[i].path);
        else
            files[kept++] = files[i];
    }
    return kept;
}

/** Sorts and links the files of one directory. Returns how many remain. */
static size_t
link_files(struct segment_entry *files, size_t count)
{
    qsort(files, count, sizeof *files, by_base);
    count = drop_replaced(files, count);
    for (size_t i = 0; i + 1 < count; i++)
        files[i].next = files[i + 1].base;
    return count;
}

/* Returns true if a directory entry may be a segment file, or a directory that contains some. */
static bool
is_candidate(const struct dirent *entry)
{
    if (entry->d_name[0] == '.')
        return false;

    /* Some file systems do not report the type of an entry. */
    return entry->d_type == DT_DIR || entry->d_type == DT_UNKNOWN || is_segment_name(entry->d_name);
}

/*
 * Adds the segment files at or under `path`. At depth 0, the path is the user's own argument, which
 * must exist and may have any name.
 */
static int
scan_path(struct segment_list *list, const char *path, int depth)
{
    struct stat status;
    bool exists = stat(path, &status) == 0;
    if (!exists && errno == ENOENT && depth > 0)
        return 0; /* busd deleted it during the scan */
    if (!exists)
        return err_set(BUS_ERR_SYSTEM, "cannot access %s: %s: specify a readable file or directory",
            path, strerror(errno));

    if (!S_ISDIR(status.st_mode))
        return depth == 0 || is_segment_name(path) ? add_file(list, path, &status, depth > 0) : 0;

    list->from_scan = true;
    /* A data directory has no segments below this depth. The limit also ends a loop of symbolic
     * links. */
    if (depth > DEPTH_MAX)
        return 0;
    struct dirent **entries;
    int count = scandir(path, &entries, NULL, alphasort);
    if (count < 0)
        return segment_file_open_error(path, errno);

    int rc = 0;
    for (int i = 0; i < count; i++) {
        char inner[4096];
        int length = snprintf(inner, sizeof inner, "%s/%s", path, entries[i]->d_name);
        bool fits = length > 0 && length < (int)sizeof inner;
        if (rc == 0 && fits && is_candidate(entries[i]))
            rc = scan_path(list, inner, depth + 1);
        free(entries[i]);
    }
    free(entries);
    return rc;
}

/** Returns the length of the directory part of `path`. */
static size_t
dir_length(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash ? (size_t)(slash - path) : 0;
}

bool
segment_list_is_same_dir(const struct segment_list *list, size_t a, size_t b)
{
    const char *one = list->files[a].path, *other = list->files[b].path;
    return dir_length(one) == dir_length(other) && strncmp(one, other, dir_length(one)) == 0;
}

int
segment_list_init(struct segment_list *list, const char *path)
{
    *list = (struct segment_list){0};
    int rc = scan_path(list, path, 0);
    if (rc < 0)
        return rc;
    if (list->count == 0)
        return err_set(BUS_ERR_INVALID_ARGUMENT,
            "%s: no segment files (*.log) found: specify a segment file, a partition directory or "
            "busd's data directory",
            path);

    /* Sort and link each directory by itself, and close the gaps that dropped files leave. */
    size_t kept = 0;
    for (size_t first = 0, end; first < list->count; first = end) {
        for (end = first + 1; end < list->count && segment_list_is_same_dir(list, first, end);)
            end++;
        size_t left = link_files(list->files + first, end - first);
        memmove(list->files + kept, list->files + first, left * sizeof *list->files);
        kept += left;
    }
    list->count = kept;
    return 0;
}

/* ---- Concurrent changes by a running busd ---------------------------------------------------- */

/** Returns the index past the last file in the directory of file `i`. */
static size_t
dir_end(const struct segment_list *list, size_t i)
{
    size_t end = i + 1;
    while (end < list->count && segment_list_is_same_dir(list, i, end))
        end++;
    return end;
}

bool
segment_list_is_stale(const struct segment_list *list, size_t i)
{
    struct stat status;
    size_t end = dir_end(list, i);
    bool old = false;
    for (size_t k = i; list->from_scan && !old && k < end && k < i + 2; k++)
        old = stat(list->files[k].path, &status) < 0 || status.st_ino != list->files[k].inode;
    return old;
}

/** Rescans the directory of `old`. *from is the file that now holds its offsets. */
static int
list_again(const struct segment_entry *old, struct segment_list *new_list, size_t *from)
{
    char dir[PATH_MAX];
    *from = 0;
    snprintf(dir, sizeof dir, "%.*s", (int)dir_length(old->path), old->path);
    int rc = segment_list_init(new_list, dir);

    /* If the topic was deleted, there is nothing left to check. */
    bool deleted = access(dir, F_OK) < 0 || (new_list->from_scan && new_list->count == 0);
    if (rc < 0)
        segment_list_fini(new_list);
    if (rc < 0 && !deleted)
        return rc;

    while (*from + 1 < new_list->count &&
           (uint64_t)new_list->files[*from + 1].base <= (uint64_t)old->base)
        ++*from;
    return 0;
}

int
segment_list_refresh(struct segment_list *list, size_t i)
{
    MUST(i < list->count);
    struct segment_list new_list;
    size_t from, end = dir_end(list, i), trailing = list->count - end;
    int rc = list_again(&list->files[i], &new_list, &from);
    if (rc < 0)
        return rc;

    size_t added = new_list.count - from;
    struct segment_entry *files = calloc(i + added + trailing + 1, sizeof *files);
    if (!files) {
        segment_list_fini(&new_list);
        return err_no_memory();
    }

    /* Keep the entries before `i` and those of later directories, with the new ones in between. */
    memcpy(files, list->files, i * sizeof *files);
    if (added > 0)
        memcpy(files + i, new_list.files + from, added * sizeof *files);
    memcpy(files + i + added, list->files + end, trailing * sizeof *files);

    for (size_t k = i; k < end; k++)
        free(list->files[k].path);
    free(list->files);
    list->files = files;
    list->count = list->capacity = i + added + trailing;
    new_list.count = from; /* the other entries now belong to `list` */
    segment_list_fini(&new_list);
    return 0;
}

void
segment_list_fini(struct segment_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        free(list->files[i].path);
    free(list->files);
    *list = (struct segment_list){0};
}
