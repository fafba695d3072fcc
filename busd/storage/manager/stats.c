/* SPDX-License-Identifier: Apache-2.0
 * The offsets and size of open and closed logs.
 */
#include "storage/manager/stats.h"

#include "base/bytes.h"
#include "record/batch.h"
#include "storage/log/age.h"
#include "storage/log/checkpoint.h"
#include "storage/manager/manager_internal.h"
#include "storage/recovery/recovery.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

int
log_take_stats(struct log *log, struct partition_stats *stats, struct log_appended *total)
{
    struct log_bounds bounds;
    struct log_usage usage;
    int rc = log_bounds(log, &bounds);

    pthread_mutex_lock(&log->mutex);
    total->records += log->appended_records;
    total->bytes += log->appended_bytes;
    log->appended_records = log->appended_bytes = 0;
    bool has_transactions = log_has_txns(log);
    int64_t arrival_ms = arrivals_time_ms(&log->arrivals, log->end_offset - 1);
    pthread_mutex_unlock(&log->mutex);
    if (rc < 0)
        return rc;

    log_usage(log, &usage);
    *stats = (struct partition_stats){.start_offset = bounds.start_offset,
        .stable_offset = has_transactions ? bounds.stable_offset : -1,
        .high_watermark = bounds.visible_offset,
        .end_offset = bounds.end_offset,
        .bytes = usage.bytes,
        .newest_arrival_ms = arrival_ms};
    return 0;
}

int64_t
log_newest_age_ms(const struct log_manager *manager, const struct partition_stats *stats)
{
    if (stats->start_offset >= stats->end_offset)
        return -1;
    return log_age_since(manager, stats->newest_arrival_ms);
}

/** Returns true if the batch with `offset` starts at `position`, or the file cannot be read. */
static bool
may_continue(const char *dir, const struct files_entry *entry, int64_t position, int64_t offset)
{
    char name[FILES_NAME_BYTES_MAX];
    uint8_t head[BATCH_OVERHEAD_BYTES] = {0};
    if (entry->spare)
        files_spare_name(name, entry->number);
    else
        files_name(name, entry->number, ".log");

    char *path = files_path(dir, name);
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    free(path);
    if (fd < 0)
        return true;

    bool failed = pread(fd, head, sizeof head, position) < 0;
    close(fd);
    return failed || (bytes_get_i64(head) == offset && bytes_get_i32(head + BATCH_AT_LENGTH) > 0);
}

/** Returns true if the files end at the checkpoint, and adds up their sizes. */
static bool
ends_at_checkpoint(const char *dir, const struct log_checkpoint *checkpoint, int64_t *bytes)
{
    struct files_list list;
    if (access(dir, F_OK) < 0)
        return errno == ENOENT && checkpoint->durable_offset == 0;
    if (files_list_read(dir, &list) < 0)
        return false;

    /* Direct writers may have appended after the checkpoint: in its segment, in a later one, or in
     * a spare that they have activated. */
    bool has_end = checkpoint->durable_offset == 0, continues = false;
    for (size_t i = 0; i < list.count; i++) {
        const struct files_entry *entry = &list.entries[i];
        if (entry->spare) {
            continues |= may_continue(dir, entry, 0, checkpoint->durable_offset);
        } else if (entry->number < checkpoint->segment_base) {
            *bytes += entry->bytes;
        } else if (entry->number == checkpoint->segment_base) {
            *bytes += checkpoint->position;
            has_end = true;
            continues |= may_continue(dir, entry, checkpoint->position, checkpoint->durable_offset);
        } else {
            continues = true;
        }
    }

    files_list_fini(&list);
    return has_end && !continues;
}

bool
log_peek_stats(
    struct log_manager *manager, const struct log_options *options, struct partition_stats *stats)
{
    struct log_checkpoint checkpoint;
    int rc = log_read_checkpoint(manager, options, &checkpoint);
    if (rc != 0)
        checkpoint = (struct log_checkpoint){0};

    struct arrivals arrivals = log_saved_arrivals(manager, &checkpoint);
    *stats = (struct partition_stats){.start_offset = checkpoint.log_start_offset,
        .stable_offset = -1,
        .high_watermark = checkpoint.durable_offset,
        .end_offset = checkpoint.durable_offset,
        .newest_arrival_ms = arrivals_time_ms(&arrivals, checkpoint.durable_offset - 1)};

    /* With any flag, the checkpoint alone does not describe the log: it is a replica, has
     * transactions, or is in the middle of a loss or a truncation. */
    char *dir = log_dir(manager, options);
    bool is_known = rc >= 0 && dir && checkpoint.flags == 0 &&
                    stats->start_offset <= stats->end_offset &&
                    ends_at_checkpoint(dir, &checkpoint, &stats->bytes);
    free(dir);
    return is_known;
}

bool
log_peek_missing(struct log_manager *manager, const struct log_options *options)
{
    struct log_checkpoint saved;
    struct files_list list;
    if (log_read_checkpoint(manager, options, &saved) != 0)
        return false;

    /* A log on disk that has records needs a file at or below its start offset. A loss segment
     * shows by its size, which is that of one batch header. */
    bool has_loss = false, lacks_start = !(options->flags & SHM_FLAG_MEMORY) &&
                                         saved.durable_offset > saved.log_start_offset;

    char *dir = log_dir(manager, options);
    if (dir && files_list_read(dir, &list) == 0) {
        for (size_t i = 0; i < list.count && !list.entries[i].spare; i++) {
            has_loss |= list.entries[i].bytes == BATCH_HEADER_BYTES;
            lacks_start &= list.entries[i].number > saved.log_start_offset;
        }
        files_list_fini(&list);
        has_loss |= quarantine_has_files(dir);
    }

    free(dir);
    return has_loss || lacks_start;
}

static int
add_file_bytes(void *context, int dir_fd, const char *name)
{
    struct stat status;
    if (fstatat(dir_fd, name, &status, AT_SYMLINK_NOFOLLOW) == 0)
        *(int64_t *)context += (int64_t)status.st_blocks * 512;
    return 0;
}

int64_t
log_memory_bytes(const struct log_manager *manager, const char *topic, int32_t partition)
{
    const struct log_options options = {
        .topic = topic, .partition = partition, .flags = SHM_FLAG_MEMORY};
    int64_t bytes = 0;
    char *dir = log_dir(manager, &options);
    if (dir) /* it does not exist until the log is first opened */
        (void)files_for_each(dir, add_file_bytes, &bytes);
    free(dir);
    return bytes;
}
