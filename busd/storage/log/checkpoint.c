/* SPDX-License-Identifier: Apache-2.0
 * The recovery checkpoint of a log: the position up to which it is known to be on stable storage.
 */
#include "base/err.h"
#include "storage/log/log_internal.h"

#include <inttypes.h>
#include <string.h>

int
log_load_checkpoint(struct log *log)
{
    const struct checkpoint_ops *checkpoints = &log->manager->options.checkpoints;
    int rc = checkpoints->load(
        checkpoints->context, log->options.topic_id, log->options.partition, &log->checkpoint);
    if (rc < 0)
        return rc;
    if (rc == CHECKPOINT_NONE)
        log->checkpoint = (struct log_checkpoint){0};
    memcpy(log->checkpoint.topic_id, log->options.topic_id, STORAGE_ID_BYTES);
    log->checkpoint.partition = log->options.partition;
    log->start_offset = log->checkpoint.log_start_offset;
    log->high_watermark = log->start_offset;
    log->generation_number = log->checkpoint.generation;
    return 0;
}

struct log_checkpoint
log_get_checkpoint(struct log *log)
{
    pthread_mutex_lock(&log->manager->checkpoint_lock);
    struct log_checkpoint saved = log->checkpoint;
    pthread_mutex_unlock(&log->manager->checkpoint_lock);
    return saved;
}

int
log_save_checkpoint(struct log *log, const struct log_checkpoint *checkpoint)
{
    struct log_manager *manager = log->manager;
    const struct checkpoint_ops *checkpoints = &manager->options.checkpoints;
    pthread_mutex_lock(&manager->checkpoint_lock);
    int rc = checkpoints->save(checkpoints->context, checkpoint, 1);
    if (rc == 0)
        log->checkpoint = *checkpoint;
    pthread_mutex_unlock(&manager->checkpoint_lock);
    return err_prefix(rc, "cannot save the checkpoint of %s", log->name);
}
