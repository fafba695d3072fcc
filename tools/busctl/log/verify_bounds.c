/* SPDX-License-Identifier: Apache-2.0
 * Finds missing offsets at the start and the end of a log, which only its checkpoint can show.
 */
#include "base/math.h"
#include "busctl/log/recovery_checkpoint.h"
#include "busctl/log/verify.h"

#include <dirent.h>
#include <stdio.h>
#include <string.h>

/* Returns the offset after the last whole batch of a segment, or INT64_MAX if it is unreadable. */
static int64_t
end_of_segment(const struct segment_entry *entry)
{
    struct segment_file file;
    struct batch_header header;
    const uint8_t *bytes;
    int64_t offset = entry->base;
    if (segment_file_open(&file, entry->path) < 0)
        return INT64_MAX;
    for (int64_t at = 0; segment_file_read_batch(&file, at, &bytes, &header) == SEGMENT_FILE_BATCH;
         at += (int64_t)batch_bytes(&header))
        offset = batch_next_offset(&header);
    segment_file_close(&file);
    return offset;
}

static void
report_range(struct verify *verify, const char *dir, int64_t offset, int64_t end_offset)
{
    char problem[160];
    if (offset >= end_offset)
        return;
    snprintf(problem, sizeof problem, VERIFY_MISSING_FORMAT, (long long)offset,
        (long long)end_offset - 1);
    verify_report(
        verify, &(struct verify_corruption){.file = dir, .offset = offset, .problem = problem});
}

/* Returns false if `dir` has no checkpoint. */
static bool
check_partition(struct verify *verify, const char *dir)
{
    struct recovery_checkpoint saved, again;
    struct segment_list list;
    if (!recovery_checkpoint_read(dir, &saved))
        return false;
    int rc = segment_list_init(&list, dir);
    bool is_listed = rc == 0 || (rc == -BUS_ERR_INVALID_ARGUMENT && list.count == 0);
    size_t count = list.count;
    while (count > 0 && list.files[count - 1].base < 0)
        count--;
    int64_t start = saved.durable_offset, end = saved.durable_offset;
    if (count > 0) {
        const struct segment_entry *last = &list.files[count - 1];
        start = list.files[0].base;
        if (last->base < saved.segment_base ||
            (last->base == saved.segment_base && last->size < saved.position))
            end = end_of_segment(last);
    }
    segment_list_fini(&list);
    /* A running busd saves the checkpoint before it deletes or truncates segments. */
    if (is_listed && recovery_checkpoint_read(dir, &again)) {
        report_range(verify, dir, again.start_offset, start);
        report_range(verify, dir, max_i64(end, again.start_offset),
            min_i64(saved.durable_offset, again.durable_offset));
    }
    return true;
}

static void
check_under(struct verify *verify, const char *path, int levels)
{
    DIR *dir = check_partition(verify, path) || levels == 0 ? NULL : opendir(path);
    if (!dir)
        return;
    for (struct dirent *entry; (entry = readdir(dir));) {
        char inner[PATH_MAX];
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0 &&
            snprintf(inner, sizeof inner, "%s/%s", path, entry->d_name) < PATH_MAX)
            check_under(verify, inner, levels - 1);
    }
    closedir(dir);
}

void
verify_bounds(struct verify *verify, const char *path)
{
    check_under(verify, path, 2); /* <data>/topics/<topic>-<partition> */
}
