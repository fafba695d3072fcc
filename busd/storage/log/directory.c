/* SPDX-License-Identifier: Apache-2.0
 * Flushes the directory entries of new logs. New directories are numbered, so that one flush of
 * their parent serves all that were created before it.
 */
#include "storage/log/directory.h"

#include "base/file.h"

void
log_mark_directory_new(struct log *log)
{
    if (log->in_memory)
        return;
    pthread_mutex_lock(&log->manager->mutex);
    log->new_dir_number = ++log->manager->last_dir_number;
    pthread_mutex_unlock(&log->manager->mutex);
}

bool
log_has_new_directory(struct log *log)
{
    pthread_mutex_lock(&log->manager->mutex);
    bool is_new = log->new_dir_number > 0;
    pthread_mutex_unlock(&log->manager->mutex);
    return is_new;
}

int
log_flush_directory(struct log *log)
{
    struct log_manager *manager = log->manager;
    if (!log_has_new_directory(log))
        return 0;
    int rc = file_sync_dir(log->dir);
    if (rc < 0)
        return rc;
    pthread_mutex_lock(&manager->mutex);
    int64_t last_number = manager->last_dir_number;
    bool needs_parent = log->new_dir_number > manager->durable_dir_number;
    pthread_mutex_unlock(&manager->mutex);
    if (needs_parent && (rc = file_sync_dir(manager->topics_dir)) < 0)
        return rc;
    pthread_mutex_lock(&manager->mutex);
    if (needs_parent && last_number > manager->durable_dir_number)
        manager->durable_dir_number = last_number;
    log->new_dir_number = 0;
    pthread_mutex_unlock(&manager->mutex);
    return 0;
}
