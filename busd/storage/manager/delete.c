/* SPDX-License-Identifier: Apache-2.0
 * Deletion of partitions, and of records below an offset (DeleteRecords).
 */
#include "base/err.h"
#include "base/file.h"
#include "base/lock_check.h"
#include "shm/append.h"
#include "storage/log/checkpoint.h"
#include "storage/log/deferred.h"
#include "storage/log/generation.h"
#include "storage/log/producer_scan_internal.h"
#include "storage/log/tail.h"
#include "storage/log/trash.h"
#include "storage/manager/manager_internal.h"
#include "storage/recovery/recovery.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Everything in the shm directory is busd's, but a user may have put files next to those on disk.
 */
static int
remove_renamed_dir(const struct log *log, const char *path)
{
    return log->in_memory ? files_remove_dir(path) : trash_remove_partition(log->manager, path);
}

static int
remove_from_topics(const struct log *log, const char *deleted_path)
{
    if (rename(log->dir, deleted_path) == 0 || errno == ENOENT)
        return 0;

    /* overlayfs cannot rename a directory of a lower layer, such as one in a container's image. */
    if (errno == EXDEV)
        return trash_remove_partition_in_place(log->manager, log->dir);
    return err_sys(errno, "cannot rename %s", log->dir);
}

/*
 * Renames the directory atomically first, so that a crash cannot leave a partly deleted directory
 * that looks like a partition.
 */
static int
remove_files(struct log *log)
{
    struct log_manager *manager = log->manager;
    bool memory = log->in_memory;
    char *deleted_path;
    int n = asprintf(&deleted_path, "%s/%s",
        memory ? manager->memory_deleted_dir : manager->deleted_dir, log->name);
    if (n < 0)
        return err_no_memory();

    /* A rename cannot leave its file system, so memory topics have their own directory for this.
     * The one on disk is created when busd starts. The one in memory is created only here: it lies
     * in the shm directory, which busd replaces by an empty one if another program deletes it. */
    bool mismatch = false;
    uint8_t topic_id[STORAGE_ID_BYTES];
    int rc = memory ? files_make_dir(manager->memory_deleted_dir) : 0;
    if (rc == 0)
        rc = partition_metadata_check(log, &mismatch, topic_id);

    /* A directory with another topic id belongs to another topic of the same name, and must stay.
     * Otherwise, first remove what an interrupted deletion has left at the target. Such a deletion
     * may also have renamed the directory already, so ENOENT is no error. */
    if (rc == 0 && !mismatch)
        rc = remove_renamed_dir(log, deleted_path);
    if (rc == 0 && !mismatch)
        rc = remove_from_topics(log, deleted_path);

    /* The rename must be durable before any file is deleted, or a power loss could bring back a
     * part of the partition. Nothing in memory survives a power loss. */
    if (rc == 0 && !memory)
        rc = file_sync_dir(manager->topics_dir);
    if (rc == 0)
        rc = remove_renamed_dir(log, deleted_path);

    free(deleted_path);
    return rc;
}

/* Ends the shm generations that clients may have mapped, and with `unlinks`, removes them. */
static int
fence_generations(struct log *log, bool unlinks)
{
    int rc = shm_dir_ensure(&log->manager->shm);
    if (rc < 0)
        return rc;

    pthread_mutex_lock(&log->mutex);
    rc = log_load_checkpoint(log);

    /* The number 1 is never saved, and every later one is saved before its page is created. So
     * clients may have the page with the saved number, or the one before it. */
    uint32_t newest = log->generation_number > 0 ? log->generation_number : 1;
    for (uint32_t number = newest; rc == 0 && number > 0 && number + 1 >= newest; number--) {
        generation_fence(log, number, log->has_moved ? SHM_STATE_FENCED : SHM_STATE_DELETED);
        rc = unlinks ? generation_unlink(log, number) : 0;
    }
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

static int
remove_all(struct log *log)
{
    const struct checkpoint_ops *checkpoints = &log->manager->options.checkpoints;
    int rc = fence_generations(log, true);
    if (rc < 0)
        return rc;

    grants_clear(&log->manager->shm, log_grants_key(log));
    rc = remove_files(log);
    if (rc == 0)
        rc = checkpoints->drop(checkpoints->context, log->options.topic_id, log->options.partition);
    return rc;
}

static int
remove_log(struct log_manager *manager, const struct log_options *options, bool has_moved)
{
    struct log *log = log_new(manager, options);
    if (!log)
        return err_no_memory();

    log->has_moved = has_moved;
    int rc = remove_all(log);
    log_free(log);
    return err_prefix(rc, "cannot delete %s-%" PRId32, options->topic, options->partition);
}

int
log_remove(struct log_manager *manager, const struct log_options *options)
{
    return remove_log(manager, options, false);
}

int
log_remove_moved(struct log_manager *manager, const struct log_options *options)
{
    return remove_log(manager, options, true);
}

int
log_fence_moved(struct log_manager *manager, const struct log_options *options)
{
    struct log *log = log_new(manager, options);
    if (!log)
        return err_no_memory();
    log->has_moved = true;
    int rc = fence_generations(log, false);
    log_free(log);
    return rc;
}

bool
log_has_files(const struct log_manager *manager, const struct log_options *options)
{
    char *dir = log_dir(manager, options);
    bool exists = !dir || access(dir, F_OK) == 0;
    free(dir);
    return exists;
}

void
log_mark_deleted(struct log *log, bool has_moved)
{
    /* Notify clients through the mapped page, which works even if it has been unlinked. */
    pthread_mutex_lock(&log->mutex);
    log->deleted = true;
    log->has_moved = has_moved;
    if (log->generation)
        shm_fence(&log->generation->mapping, has_moved ? SHM_STATE_FENCED : SHM_STATE_DELETED);
    pthread_mutex_unlock(&log->mutex);
}

int
log_delete(struct log **log)
{
    struct log *old = *log;
    struct log_manager *manager = old->manager;
    struct log_options options = old->options;
    char *topic = strdup(options.topic);
    bool has_moved = old->has_moved;

    log_mark_deleted(old, has_moved);
    log_close(log);

    if (!topic)
        return err_no_memory();
    options.topic = topic;
    int rc = remove_log(manager, &options, has_moved);
    free(topic);
    return rc;
}

/* Replaces an *offset of -1. Returns 1 if it is above the start offset, 0 if not, or an error. */
static int
check_start_offset(struct log *log, int64_t *offset)
{
    struct shm_tail tail;
    pthread_mutex_lock(&log->mutex);
    int rc = log_tail(log, &tail);
    if (rc == 0 && *offset == -1)
        *offset = log_read_limit(log, &tail, LOG_READ_VISIBLE);
    if (rc == 0 && (*offset < 0 || *offset > log_read_limit(log, &tail, LOG_READ_VISIBLE)))
        rc = err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
            "%s: offset %" PRId64 " is out of range (%" PRId64 " to %" PRId64 ")", log->name,
            *offset, log->start_offset, tail.end_offset);

    if (rc == 0)
        rc = *offset > log->start_offset;
    pthread_mutex_unlock(&log->mutex);
    return rc;
}

/* Requires log->maintenance_lock. */
static int
delete_records(struct log *log, int64_t offset)
{
    MUST_HOLD(&log->maintenance_lock);

    int rc = check_start_offset(log, &offset); /* the log may have been truncated since */
    if (rc <= 0)
        return rc;

    if ((rc = producer_scan_before_delete(log, offset)) >= 0)
        rc = rc == 0 ? log_advance_start(log, offset) : LOG_DELETE_RECORDS_BUSY;
    if (rc != 0)
        return rc;

    /* Maintenance deletes the files. Relaxed: as in log_maintain(). */
    atomic_store_explicit(&log->maintenance.pending, true, memory_order_relaxed);
    log_wake_maintenance(log);
    return 0;
}

int
log_delete_records(struct log *log, int64_t offset, int64_t *start)
{
    int rc = check_start_offset(log, &offset);
    if (rc > 0)
        rc = log_defer(log, delete_records, offset);

    pthread_mutex_lock(&log->mutex);
    *start = rc == LOG_DELETE_RECORDS_BUSY ? offset : log->start_offset;
    pthread_mutex_unlock(&log->mutex);
    return rc;
}
