/* SPDX-License-Identifier: Apache-2.0
 * Offset and time indexes: loading, validation, appending and binary search.
 */
#include "storage/segment/index.h"

#include "base/bytes.h"
#include "base/check.h"
#include "base/err.h"
#include "base/trace.h"
#include "record/batch_header.h"
#include "storage/segment/batch_reader.h"
#include "storage/segment/files.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { CHUNK_ENTRIES = 4096 };

void
index_reset(struct index *index)
{
    *index = (struct index){.loaded = true,
        .offset = -1,
        .last = {.offset = -1},
        .max_timestamp = -1,
        .max_offset = -1,
        .indexed_timestamp = -1};
}

/*
 * Opens an index file and returns its descriptor, or -1 with the error in *rc. A missing file is
 * not an error (*rc is 0) unless O_CREAT is set.
 */
static int
open_file(const struct index_files *files, const char *suffix, int flags, int *rc)
{
    char name[FILES_NAME_BYTES_MAX], full_suffix[FILES_NAME_BYTES_MAX];
    snprintf(full_suffix, sizeof full_suffix, "%s%s", suffix, files->temporary ? ".clean" : "");
    files_name(name, files->base_offset, full_suffix);
    char *path = files_path(files->dir, name);
    *rc = 0;
    if (!path) {
        *rc = err_no_memory();
        return -1;
    }

    int fd = open(path, flags | O_CLOEXEC, 0600);
    if (fd < 0 && !(errno == ENOENT && !(flags & O_CREAT)))
        *rc = err_sys(errno, "cannot open %s", path);
    free(path);
    return fd;
}

static struct index_entry
decode_entry(const uint8_t *p, int64_t base_offset)
{
    return (struct index_entry){
        .offset = base_offset + bytes_get_i32(p), .position = bytes_get_i32(p + 4)};
}

static struct index_time_entry
decode_time_entry(const uint8_t *p, int64_t base_offset)
{
    return (struct index_time_entry){
        .timestamp = bytes_get_i64(p), .offset = base_offset + bytes_get_i32(p + 8)};
}

/* State of index_load(). */
struct index_loader {
    struct index *index;
    int64_t base_offset;
    int64_t end_offset;
    int64_t end_position;
    int64_t time_offset; /* offset of the last time entry */
    bool incomplete;     /* the current file was missing or had to be truncated */
    bool truncated;      /* either file had to be truncated */
};

/* Accepts a valid entry. Returns false at the first invalid one. */
static bool
accept_entry(struct index_loader *loader, const uint8_t *p)
{
    struct index *index = loader->index;
    struct index_entry entry = decode_entry(p, loader->base_offset);
    if (entry.offset <= index->last.offset || entry.offset < loader->base_offset ||
        entry.offset >= loader->end_offset || entry.position <= index->last.position ||
        entry.position >= loader->end_position)
        return false;

    index->last = entry;
    index->entries++;
    return true;
}

static bool
accept_time_entry(struct index_loader *loader, const uint8_t *p)
{
    struct index *index = loader->index;
    struct index_time_entry entry = decode_time_entry(p, loader->base_offset);
    if (entry.timestamp <= index->indexed_timestamp || entry.offset < loader->base_offset ||
        entry.offset <= loader->time_offset || entry.offset >= loader->end_offset)
        return false;

    index->indexed_timestamp = entry.timestamp;
    index->time_entries++;
    loader->time_offset = entry.offset;
    return true;
}

/* Passes each entry to `accept_fn` and truncates the file after the last accepted entry. */
static int
load_entries(struct index_loader *loader, int fd, size_t entry_bytes,
    bool (*accept_fn)(struct index_loader *loader, const uint8_t *p))
{
    struct stat status;
    if (fstat(fd, &status) < 0)
        return err_sys(errno, "cannot stat the file");

    int64_t count = status.st_size / (int64_t)entry_bytes;
    uint8_t *chunk = malloc(CHUNK_ENTRIES * entry_bytes);
    if (!chunk)
        return err_no_memory();

    int64_t accepted = 0;
    int rc = 0;
    bool good = true;
    while (good && rc == 0 && accepted < count) {
        int64_t n = count - accepted < CHUNK_ENTRIES ? count - accepted : CHUNK_ENTRIES;
        rc = pread_exact(fd, chunk, (size_t)n * entry_bytes, accepted * (int64_t)entry_bytes);
        for (int64_t i = 0; good && rc == 0 && i < n; i++) {
            good = accept_fn(loader, chunk + (size_t)i * entry_bytes);
            accepted += good;
        }
    }
    free(chunk);

    /* A rejected entry or a part of one remains. After a read error, the remaining entries may be
     * valid, so the file is left as it is. */
    loader->incomplete = rc == 0 && accepted * (int64_t)entry_bytes < status.st_size;
    loader->truncated |= loader->incomplete;
    if (loader->incomplete && ftruncate(fd, accepted * (int64_t)entry_bytes) < 0)
        rc = err_sys(errno, "cannot truncate the file");
    return rc;
}

static int
load_file(struct index_loader *loader, const struct index_files *files, const char *suffix,
    size_t entry_bytes, bool (*accept_fn)(struct index_loader *loader, const uint8_t *p))
{
    int rc;
    int fd = open_file(files, suffix, O_RDWR, &rc);
    loader->incomplete = fd < 0;
    if (fd < 0)
        return rc;

    rc = load_entries(loader, fd, entry_bytes, accept_fn);
    close(fd);
    return err_prefix(rc, "index of segment %lld", (long long)files->base_offset);
}

int
index_load(
    struct index *index, const struct index_files *files, int64_t end_offset, int64_t end_position)
{
    struct index loaded;
    index_reset(&loaded);
    struct index_loader loader = {.index = &loaded,
        .base_offset = files->base_offset,
        .end_offset = end_offset,
        .end_position = end_position,
        .time_offset = -1};

    int rc = load_file(&loader, files, ".timeindex", INDEX_TIME_ENTRY_BYTES, accept_time_entry);

    /* Discard offset entries past the end of a truncated time index, since they would imply that it
     * is complete. An empty time index means that the records have no timestamps or that the file
     * was emptied; rebuilding both indexes is cheap either way. */
    if ((loader.incomplete || loaded.time_entries == 0) &&
        loader.time_offset + 1 < loader.end_offset)
        loader.end_offset = loader.time_offset + 1;

    if (rc == 0)
        rc = load_file(&loader, files, ".index", INDEX_ENTRY_BYTES, accept_entry);
    if (rc < 0)
        return rc;

    if (loader.truncated)
        trace(TRACE_NOTICE,
            "%s/%020lld.index or .timeindex does not match its segment; rebuilding the indexes",
            files->dir, (long long)files->base_offset);

    /* The files do not say how far indexing had got, so it resumes at the batch of the last
     * entry. */
    loaded.position = loaded.last.position;
    loaded.max_timestamp = loaded.indexed_timestamp;
    loaded.max_offset = loader.time_offset;
    *index = loaded;
    return 0;
}

static int
write_all(int fd, const uint8_t *bytes, size_t n, int64_t position)
{
    while (n > 0) {
        ssize_t put = pwrite(fd, bytes, n, position);
        if (put < 0 && errno == EINTR)
            continue;
        if (put < 0)
            return err_sys(errno, "cannot write the file");
        bytes += put;
        n -= (size_t)put;
        position += put;
    }
    return 0;
}

static int
append_bytes(const struct index_files *files, const char *suffix, const uint8_t *bytes, size_t n,
    int64_t position)
{
    if (n == 0)
        return 0;
    int rc;
    int fd = open_file(files, suffix, O_WRONLY | O_CREAT, &rc);
    if (fd < 0)
        return rc;

    /* After index_reset(), the file may still contain the invalid entries. */
    if (position == 0 && ftruncate(fd, 0) < 0)
        rc = err_sys(errno, "cannot truncate the file");
    if (rc == 0)
        rc = write_all(fd, bytes, n, position);

    close(fd);
    return err_prefix(rc, "index of segment %lld", (long long)files->base_offset);
}

static int
sync_file(const struct index_files *files, const char *suffix)
{
    int rc;
    int fd = open_file(files, suffix, O_RDONLY, &rc);
    if (fd < 0)
        return rc;
    if (fdatasync(fd) < 0)
        rc = err_sys(errno, "cannot sync the index of segment %lld", (long long)files->base_offset);
    close(fd);
    return rc;
}

int
index_sync(const struct index_files *files)
{
    int rc = sync_file(files, ".timeindex");
    return rc < 0 ? rc : sync_file(files, ".index");
}

int
index_append(
    const struct index *index, const struct index_files *files, const struct index_batch *batch)
{
    MUST(batch->count <= INDEX_BATCH_MAX && batch->time_count <= INDEX_BATCH_MAX);
    uint8_t bytes[INDEX_BATCH_MAX * INDEX_TIME_ENTRY_BYTES];

    for (size_t i = 0; i < batch->time_count; i++) {
        uint8_t *p = bytes + i * INDEX_TIME_ENTRY_BYTES;
        bytes_put_i64(p, batch->time_entries[i].timestamp);
        bytes_put_i32(p + 8, (int32_t)(batch->time_entries[i].offset - files->base_offset));
    }
    int rc = append_bytes(files, ".timeindex", bytes, batch->time_count * INDEX_TIME_ENTRY_BYTES,
        (int64_t)index->time_entries * INDEX_TIME_ENTRY_BYTES);

    for (size_t i = 0; i < batch->count; i++) {
        uint8_t *p = bytes + i * INDEX_ENTRY_BYTES;
        bytes_put_i32(p, (int32_t)(batch->entries[i].offset - files->base_offset));
        bytes_put_i32(p + 4, (int32_t)batch->entries[i].position);
    }
    if (rc == 0)
        rc = append_bytes(files, ".index", bytes, batch->count * INDEX_ENTRY_BYTES,
            (int64_t)index->entries * INDEX_ENTRY_BYTES);
    return rc;
}

void
index_add_time_entry(struct index *index, struct index_batch *batch)
{
    if (index->max_timestamp <= index->indexed_timestamp)
        return;

    MUST(batch->time_count < INDEX_BATCH_MAX);
    batch->time_entries[batch->time_count++] =
        (struct index_time_entry){.timestamp = index->max_timestamp, .offset = index->max_offset};
    index->indexed_timestamp = index->max_timestamp;
}

void
index_add_batch(struct index *index, struct index_batch *batch, const struct batch_header *header,
    int64_t position, int64_t interval)
{
    int64_t last_offset = batch_next_offset(header) - 1;
    /* A batch emptied by compaction keeps its timestamp, but has no record to find. */
    if (header->count > 0 && header->max_timestamp > index->max_timestamp) {
        index->max_timestamp = header->max_timestamp;
        index->max_offset = last_offset;
    }

    if (position - index->last.position > interval) {
        index_add_time_entry(index, batch);
        index->last = (struct index_entry){.offset = last_offset, .position = position};
        MUST(batch->count < INDEX_BATCH_MAX);
        batch->entries[batch->count++] = index->last;
    }

    index->position = position + (int64_t)batch_bytes(header);
    index->offset = last_offset + 1;
}

/*
 * Binary search in an index file. `precedes` must hold for a prefix of the `count` entries; the
 * search finds the length of that prefix.
 */
struct search {
    int fd;
    size_t entry_bytes;
    uint32_t count;
    int64_t base_offset;
    int64_t key;
    int64_t position; /* secondary key, for the offset index only */
    bool (*precedes)(const struct search *search, const uint8_t *p);
};

static int
binary_search(const struct search *search, uint32_t *boundary)
{
    uint32_t low = 0, high = search->count;
    while (low < high) {
        uint8_t p[INDEX_TIME_ENTRY_BYTES];
        uint32_t middle = low + (high - low) / 2;
        int rc = pread_exact(
            search->fd, p, search->entry_bytes, (int64_t)middle * (int64_t)search->entry_bytes);
        if (rc < 0)
            return rc;

        if (search->precedes(search, p))
            low = middle + 1;
        else
            high = middle;
    }
    *boundary = low;
    return 0;
}

static bool
entry_not_above(const struct search *search, const uint8_t *p)
{
    struct index_entry entry = decode_entry(p, search->base_offset);
    return entry.offset <= search->key && entry.position <= search->position;
}

static bool
time_below(const struct search *search, const uint8_t *p)
{
    return decode_time_entry(p, search->base_offset).timestamp < search->key;
}

/*
 * Reads the last entry that satisfies search->precedes into `p`; *found is false if there is none.
 */
static int
find_last_match(const struct index_files *files, const char *suffix, struct search *search,
    uint8_t p[INDEX_TIME_ENTRY_BYTES], bool *found)
{
    MUST(search->entry_bytes <= INDEX_TIME_ENTRY_BYTES);
    int rc;
    *found = false;
    if (search->count == 0)
        return 0;

    search->fd = open_file(files, suffix, O_RDONLY, &rc);
    if (search->fd < 0)
        return rc;

    uint32_t boundary = 0;
    rc = binary_search(search, &boundary);
    if (rc == 0 && boundary > 0) {
        *found = true;
        rc = pread_exact(search->fd, p, search->entry_bytes,
            (int64_t)(boundary - 1) * (int64_t)search->entry_bytes);
    }

    close(search->fd);
    return err_prefix(rc, "index of segment %lld", (long long)files->base_offset);
}

int
index_find_within(const struct index *index, const struct index_files *files,
    struct index_entry max, struct index_entry *entry)
{
    MUST(index->loaded);
    uint8_t p[INDEX_TIME_ENTRY_BYTES];
    bool found;
    struct search search = {.entry_bytes = INDEX_ENTRY_BYTES,
        .count = index->entries,
        .base_offset = files->base_offset,
        .key = max.offset,
        .position = max.position,
        .precedes = entry_not_above};

    int rc = find_last_match(files, ".index", &search, p, &found);
    *entry =
        rc == 0 && found ? decode_entry(p, files->base_offset) : (struct index_entry){.offset = -1};
    return rc;
}

int
index_find_offset(const struct index *index, const struct index_files *files, int64_t offset,
    struct index_entry *entry)
{
    return index_find_within(index, files, (struct index_entry){offset, INT64_MAX}, entry);
}

int
index_find_time(const struct index *index, const struct index_files *files, int64_t timestamp,
    struct index_time_entry *entry)
{
    MUST(index->loaded);
    uint8_t p[INDEX_TIME_ENTRY_BYTES];
    bool found;
    struct search search = {.entry_bytes = INDEX_TIME_ENTRY_BYTES,
        .count = index->time_entries,
        .base_offset = files->base_offset,
        .key = timestamp,
        .precedes = time_below};

    int rc = find_last_match(files, ".timeindex", &search, p, &found);
    *entry = rc == 0 && found ? decode_time_entry(p, files->base_offset)
                              : (struct index_time_entry){.timestamp = -1, .offset = -1};
    return rc;
}
