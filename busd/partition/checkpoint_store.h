/* SPDX-License-Identifier: Apache-2.0
 * Keeps the recovery checkpoints of the logs in the metastore; see struct checkpoint_ops.
 *
 * Thread: any. Blocks: for the disk.
 */
#ifndef PARTITION_CHECKPOINT_STORE_H
#define PARTITION_CHECKPOINT_STORE_H

#include "storage/log/data_dir.h"

struct metastore;

/** Returns DATA_VERSION if a newer busd has written one of the checkpoints, and otherwise 0. */
int checkpoint_store_check_versions(struct metastore *metastore);

/** Returns 0, CHECKPOINT_NONE, CORRUPT_MESSAGE, DATA_VERSION or another error. */
int checkpoint_store_load(struct metastore *metastore, const uint8_t topic_id[STORAGE_ID_BYTES],
    int32_t partition, struct log_checkpoint *checkpoint);

/** Stores checkpoints durably. Returns 0 or an error, after which some may be stored. */
int checkpoint_store_save(
    struct metastore *metastore, const struct log_checkpoint *checkpoints, size_t count);

#endif
