/* SPDX-License-Identifier: Apache-2.0
 * Verifies the offset and time indexes of a segment.
 */
#include "busctl/log/index_file.h"
#include "busctl/log/verify.h"

#include "base/err.h"

#include <errno.h>

static void
report_problem(struct verify *verify, const struct index_file *index, size_t at, int64_t offset,
    const char *problem)
{
    struct verify_corruption corruption = {
        .file = index->path, .position = (int64_t)at, .offset = offset, .problem = problem};
    verify_report(verify, &corruption);
}

/** Returns true if there is a batch at `position` that contains `offset`. */
static bool
batch_contains(struct segment_file *file, int64_t position, int64_t offset)
{
    const uint8_t *bytes;
    struct batch_header header;
    return segment_file_read_batch(file, position, &bytes, &header) == SEGMENT_FILE_BATCH &&
           header.base_offset <= offset && offset < batch_next_offset(&header);
}

/** Returns the problem with `entry`, which follows `last`, or NULL if it is valid. */
static const char *
check_entry(struct segment_file *file, const struct index_file *index, int64_t end,
    const struct index_file_entry *entry, const struct index_file_entry *last)
{
    bool ascending = index->kind == INDEX_FILE_TIME
                         ? entry->time_ms >= last->time_ms && entry->offset >= last->offset
                         : entry->offset > last->offset && entry->position > last->position;
    if (!ascending)
        return "the entries are not in ascending order" INDEX_FILE_HINT;

    if (index->kind == INDEX_FILE_TIME)
        return NULL;
    if (entry->position >= end ||
        !batch_contains(file, entry->position, file->base_offset + entry->offset))
        return "the entry does not point to a batch containing this offset" INDEX_FILE_HINT;
    return NULL;
}

static void
check_entries(
    struct verify *verify, struct segment_file *file, const struct index_file *index, int64_t end)
{
    struct index_file_entry entry, last = {-1, -1, INT64_MIN};
    for (size_t at = 0; at < index->used; at += index->entry_bytes, last = entry) {
        const char *problem = "the last entry is truncated" INDEX_FILE_HINT;
        entry = last;
        if (index_file_entry(index, at, &entry))
            problem = check_entry(file, index, end, &entry, &last);
        if (problem) {
            report_problem(verify, index, at, file->base_offset + entry.offset, problem);
            return;
        }
    }
}

static int
verify_one(struct verify *verify, struct segment_file *file, const char *suffix, int64_t end)
{
    char path[PATH_MAX];
    struct index_file index;
    if (!index_file_sibling(file->path, suffix, path))
        return err_sys(ENAMETOOLONG, "%.100s…", file->path);

    int rc = index_file_open(&index, path);
    if (rc == INDEX_FILE_READ) {
        segment_file_refresh(file); /* the index may be newer than the buffered bytes */
        check_entries(verify, file, &index, end);
        verify->indexes++;
    }
    index_file_close(&index);
    return rc < 0 ? rc : 0;
}

int
verify_indexes(struct verify *verify, struct segment_file *file, int64_t end)
{
    int rc = verify_one(verify, file, ".index", end);
    return rc < 0 ? rc : verify_one(verify, file, ".timeindex", end);
}
