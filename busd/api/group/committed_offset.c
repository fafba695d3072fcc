/* SPDX-License-Identifier: Apache-2.0
 * Limits a committed offset to the end of the leader epoch in which it was read.
 */
#include "api/group/committed_offset.h"

#include "api/request/session.h"
#include "controller/controller.h"
#include "coordinator/offsets/offsets.h"
#include "replication/epoch_ends.h"
#include "storage/log/log.h"

int
committed_offset_resolve(const struct api_deps *deps, const char *topic, int32_t partition,
    struct offsets_position *position)
{
    const struct metadata_image *image = &deps->controller->image;
    const struct topic_image *found = image_find_topic(image, topic);
    const struct partition_info *p = found ? image_find_partition(found, partition) : NULL;
    if (!p || position->offset <= 0 || position->read_epoch >= image_truncation_epoch(image, p))
        return 0;
    struct log_epoch_end end;
    int rc = epoch_ends_find(deps->replication, found, partition, position->read_epoch, &end);
    if (rc != EPOCH_END_FOUND || position->offset <= end.end_offset)
        return rc;
    position->offset = end.end_offset;
    if (position->leader_epoch >= 0)
        position->leader_epoch = end.leader_epoch;
    return 0;
}
