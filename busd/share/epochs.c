/* SPDX-License-Identifier: Apache-2.0
 * Finds where a log diverges from the one that a share-partition was stored for.
 */
#include "share/epochs.h"

#include "base/math.h"
#include "share/partition.h"
#include "storage/log/log.h"
#include "storage/log/replica/replica.h"

void
share_epochs_update(struct share_partition *p, struct log *log)
{
    /* Walk back from p->next. Each epoch starts where the one before it ends. */
    struct log_epoch_end previous = {.end_offset = p->next};
    for (p->epoch_count = 0; log && p->epoch_count < SHARE_EPOCHS_MAX; p->epoch_count++) {
        int64_t end_offset;
        int32_t epoch = log_epoch_of(log, previous.end_offset - 1, &end_offset);
        if (epoch == 0)
            previous.end_offset = 0;
        else if (epoch < 0 || log_find_epoch_end(log, epoch - 1, &previous) < 0 ||
                 previous.end_offset < 0)
            return;
        p->epochs[p->epoch_count] = (struct share_epoch){epoch, previous.end_offset};
    }
}

int
share_epochs_truncate(
    struct share_partition *p, int32_t epoch, struct log *log, int64_t start_offset)
{
    struct log_epoch_end end;
    int rc = log_find_epoch_end(log, epoch, &end);
    if (rc < 0)
        return rc;
    int64_t offset = end.end_offset;

    /* The logs are equal until the last epoch that both have ends in either of them. */
    int32_t i = 0;
    for (; i < p->epoch_count; i++) {
        rc = log_find_epoch_end(log, p->epochs[i].epoch, &end);
        if (rc < 0)
            return rc;
        offset = min_i64(offset, end.end_offset);
        if (end.leader_epoch == p->epochs[i].epoch)
            break;
        offset = min_i64(offset, p->epochs[i].start_offset);
    }

    /* If the log lacks all of a full list of epochs, the logs may also differ in earlier epochs,
     * which were not stored. Any record may then be new. */
    bool is_unknown = i == SHARE_EPOCHS_MAX && offset > start_offset;
    share_partition_truncate(p, offset < 0 || is_unknown ? start_offset : offset);
    return is_unknown ? SHARE_EPOCHS_NONE_COMMON : 0;
}
