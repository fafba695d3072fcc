/* SPDX-License-Identifier: Apache-2.0
 * Connects the stored form of checkpoints to their table in the metastore.
 */
#include "partition/checkpoint_store.h"

#include "base/buf.h"
#include "base/err.h"
#include "base/math.h"
#include "metastore/metastore.h"
#include "storage/log/checkpoint.h"

#include <string.h>

enum { CHECKPOINTS_PER_TXN = 256 };

static int
check_version(void *context, const struct metastore_entry *entry)
{
    (void)context;
    struct log_checkpoint checkpoint;
    int rc = log_checkpoint_decode(
        (struct bytes){entry->value, (int32_t)entry->value_bytes}, &checkpoint);
    return rc == -BUS_ERR_DATA_VERSION ? rc : 0;
}

int
checkpoint_store_check_versions(struct metastore *metastore)
{
    /* Any other error affects single partitions, and is reported when they are opened. */
    int rc = metastore_each_checkpoint(metastore, check_version, NULL);
    if (rc != -BUS_ERR_DATA_VERSION)
        return 0;
    return err_prefix(rc, "%s/data.mdb", metastore_dir(metastore));
}

int
checkpoint_store_load(struct metastore *metastore, const uint8_t topic_id[STORAGE_ID_BYTES],
    int32_t partition, struct log_checkpoint *checkpoint)
{
    struct buf value = {0};
    int rc = metastore_checkpoint_load(metastore, topic_id, partition, &value);
    if (rc == 0)
        rc = log_checkpoint_decode((struct bytes){value.data, (int32_t)value.length}, checkpoint);
    buf_fini(&value);

    return rc == METASTORE_CHECKPOINT_NONE ? CHECKPOINT_NONE : rc;
}

/** Stores up to CHECKPOINTS_PER_TXN checkpoints in one transaction. `values` is scratch space. */
static int
save_chunk(struct metastore *metastore, const struct log_checkpoint *checkpoints, size_t count,
    struct buf *values)
{
    struct metastore_checkpoint entries[CHECKPOINTS_PER_TXN];
    buf_clear(values);
    for (size_t i = 0; i < count; i++) {
        size_t start = values->length;
        int rc = log_checkpoint_encode(&checkpoints[i], values);
        if (rc < 0)
            return rc;
        entries[i] = (struct metastore_checkpoint){
            .byte_count = values->length - start, .partition = checkpoints[i].partition};
        memcpy(entries[i].topic_id, checkpoints[i].topic_id, STORAGE_ID_BYTES);
    }

    /* The buffer moves while it grows, so the pointers are set only now. */
    const uint8_t *at = values->data;
    for (size_t i = 0; i < count; i++) {
        entries[i].bytes = at;
        at += entries[i].byte_count;
    }
    return metastore_checkpoints_save(metastore, entries, count);
}

int
checkpoint_store_save(
    struct metastore *metastore, const struct log_checkpoint *checkpoints, size_t count)
{
    struct buf values = {0};
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < count; i += CHECKPOINTS_PER_TXN)
        rc = save_chunk(
            metastore, checkpoints + i, min_size(count - i, CHECKPOINTS_PER_TXN), &values);

    buf_fini(&values);
    return rc;
}
