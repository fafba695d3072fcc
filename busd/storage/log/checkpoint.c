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
    const struct store_checkpoints *checkpoints = &log->store->options.checkpoints;
    int rc = checkpoints->load(
        checkpoints->context, log->options.topic_id, log->options.partition, &log->saved);
    if (rc < 0)
        return rc;
    if (rc == STORE_CHECKPOINT_NONE)
        log->saved = (struct store_checkpoint){0};
    memcpy(log->saved.topic_id, log->options.topic_id, STORE_ID_BYTES);
    log->saved.partition = log->options.partition;
    log->start_offset = log->saved.log_start_offset;
    log->high_watermark = log->start_offset;
    log->number = log->saved.generation;
    return 0;
}

struct store_checkpoint
log_saved(struct log *log)
{
    pthread_mutex_lock(&log->store->saving);
    struct store_checkpoint saved = log->saved;
    pthread_mutex_unlock(&log->store->saving);
    return saved;
}

int
log_checkpoint(struct log *log, const struct store_checkpoint *checkpoint)
{
    struct store *store = log->store;
    const struct store_checkpoints *checkpoints = &store->options.checkpoints;
    pthread_mutex_lock(&store->saving);
    int rc = checkpoints->save(checkpoints->context, checkpoint, 1);
    if (rc == 0)
        log->saved = *checkpoint;
    pthread_mutex_unlock(&store->saving);
    return err_prefix(rc, "checkpoint of %s-%" PRId32, log->topic, log->options.partition);
}
