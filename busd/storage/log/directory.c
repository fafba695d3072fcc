/* SPDX-License-Identifier: Apache-2.0
 * Flushes the directory entries of new logs. New directories are numbered, so that one flush of
 * their parent serves all that were created before it.
 */
#include "storage/log/directory.h"

#include "base/err.h"
#include "base/file.h"
#include "shm/flush.h"
#include "storage/log/generation.h"

void
log_mark_directory_new(struct log *log)
{
    if (log->in_memory)
        return;
    pthread_mutex_lock(&log->manager->mutex);
    log->new_dir.number = ++log->manager->last_dir_number;
    pthread_mutex_unlock(&log->manager->mutex);
}

bool
log_has_new_directory(struct log *log)
{
    pthread_mutex_lock(&log->manager->mutex);
    bool is_new = log->new_dir.number > 0;
    pthread_mutex_unlock(&log->manager->mutex);
    return is_new;
}

bool
log_writers_await_directory(struct log *log)
{
    pthread_mutex_lock(&log->mutex);
    bool awaits = log->generation && shm_has_new_directory(&log->generation->mapping);
    pthread_mutex_unlock(&log->mutex);
    return awaits;
}

/*
 * Flushes the entries of `dir`. The kernel reports an I/O error only once, so a later flush would
 * succeed although the log's files may have no durable names. The error is therefore remembered,
 * also if a checkpoint met it and no producer was waiting.
 */
static int
flush_entries(struct log *log, const char *dir)
{
    int rc = file_sync_dir(dir);
    pthread_mutex_lock(&log->manager->mutex);
    bool has_failed = log->new_dir.flush_failed |= rc == -BUS_ERR_KAFKA_STORAGE_ERROR;
    pthread_mutex_unlock(&log->manager->mutex);
    if (rc == 0 && has_failed)
        return err_set(
            BUS_ERR_KAFKA_STORAGE_ERROR, "an earlier flush of the entries of %s failed", log->dir);
    return rc;
}

int
log_flush_directory(struct log *log)
{
    struct log_manager *manager = log->manager;
    if (!log_has_new_directory(log))
        return 0;

    int rc = flush_entries(log, log->dir);
    if (rc < 0)
        return rc;

    /* The flush of the parent covers only the directories that exist when it begins, so read the
     * last number beforehand. */
    pthread_mutex_lock(&manager->mutex);
    int64_t last_number = manager->last_dir_number;
    bool needs_parent = log->new_dir.number > manager->durable_dir_number;
    pthread_mutex_unlock(&manager->mutex);
    if (needs_parent && (rc = flush_entries(log, manager->topics_dir)) < 0)
        return rc;

    pthread_mutex_lock(&manager->mutex);
    if (needs_parent && last_number > manager->durable_dir_number)
        manager->durable_dir_number = last_number;
    log->new_dir.number = 0;
    pthread_mutex_unlock(&manager->mutex);
    return 0;
}
