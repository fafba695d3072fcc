/* SPDX-License-Identifier: Apache-2.0
 * The costs of entries. tests/system/network/costs.py compares them with the memory of busd.
 */
#include "coordinator/state_log/cost.h"

#include "coordinator/state_log/cache.h"
#include "coordinator/state_log/job.h"
#include "coordinator/state_log/object.h"
#include "protocol/messages.h"

enum {
    OBJECT_BYTES = 512, /* an open object, with the buffer of its key */
    KEY_COPIES = 4,     /* besides the cached one */
    HASH_TABLE_BYTES = 640,
    TRANSACTION_BYTES = 512,
    TRANSACTION_PARTITION_BYTES = 1024, /* mostly for the writing of its marker */
    PENDING_OFFSET_BYTES = 768,         /* with its commit record and the committed offset */
    SHARE_PARTITION_BYTES = 2048,       /* with its monitor, and its state at the leader */
};

static const struct state_log_format transaction_format = {&transaction_value_schema, NULL};
static const struct state_log_format pending_format = {&pending_offsets_value_schema, NULL};

/* A value that cannot be decoded is not loaded either, so it costs only its size. */
struct value_summary
state_log_summarize(struct bytes key, struct bytes value, struct arena *arena)
{
    struct value_summary summary = {.bytes = (size_t)value.len};
    struct transaction_value transaction;
    struct pending_offsets_value pending;
    int16_t type = state_log_version_of(key);
    if (type == STATE_LOG_TRANSACTION &&
        state_log_decode(&transaction_format, value, &transaction, arena) == 0) {
        summary.partition_count = (size_t)transaction.partitions_count;
        summary.user = transaction.user;
    } else if (type == STATE_LOG_PENDING_OFFSETS &&
               state_log_decode(&pending_format, value, &pending, arena) == 0) {
        summary.partition_count = (size_t)pending.offsets_count;
        summary.user = pending.user;
    }
    return summary;
}

/** Returns the memory of the decoded state. That of groups counts towards groups.max.bytes. */
static size_t
owner_bytes(struct bytes key, const struct value_summary *value)
{
    size_t count = value->partition_count, table = count > 0 ? HASH_TABLE_BYTES : 0;
    switch (state_log_version_of(key)) {
    case STATE_LOG_TRANSACTION:
        return TRANSACTION_BYTES + value->bytes + table + count * TRANSACTION_PARTITION_BYTES;
    case STATE_LOG_PENDING_OFFSETS: /* each commit record repeats the name of the group */
        return 3 * value->bytes + 2 * table + count * (PENDING_OFFSET_BYTES + (size_t)key.len);
    case STATE_LOG_SHARE_PARTITION:
        return SHARE_PARTITION_BYTES + 2 * value->bytes;
    case STATE_LOG_SHARE_LAYER:
        return 2 * value->bytes;
    default:
        return 0;
    }
}

int64_t
state_log_cost(struct bytes key, const struct value_summary *value)
{
    size_t cached = snapshot_stored_bytes((size_t)key.len + value->bytes);
    return (
        int64_t)(cached + OBJECT_BYTES + KEY_COPIES * (size_t)key.len + owner_bytes(key, value));
}
