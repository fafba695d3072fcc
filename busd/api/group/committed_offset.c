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

    /* An offset that was read in or after the truncation epoch needs no query of the leader. */
    if (!p || position->offset <= 0 || position->read_epoch >= image_truncation_epoch(image, p))
        return 0;

    struct log_epoch_end end;
    int rc = epoch_ends_find(deps->replication, found, partition, position->read_epoch, &end);
    if (rc != EPOCH_END_FOUND || position->offset <= end.end_offset)
        return rc;

    position->offset = end.end_offset;
    /* A client that has committed no epoch gets none back. */
    if (position->leader_epoch >= 0)
        position->leader_epoch = end.leader_epoch;
    return 0;
}

void
offset_check_begin(struct offset_check *check, const struct api_deps *deps, const char *group,
    bool is_member, const struct offsets_item *item, struct task *task)
{
    const struct metadata_image *image = &deps->controller->image;
    const struct topic_image *topic = image_find_topic(image, item->topic);
    const struct partition_info *p = topic ? image_find_partition(topic, item->partition) : NULL;
    *check = (struct offset_check){0};
    if (!p)
        return;

    check->wait = (struct read_wait){
        .task = task, .topic_id = topic->id, .partition = item->partition, .offset = item->offset};

    /* Without an earlier commit, assume that the group has been reading since before the last
     * truncation. */
    int32_t truncation_epoch = image_truncation_epoch(image, p);
    struct offsets_position last;
    if (!offsets_find(deps->offsets, group, item->topic, item->partition, &last))
        last = (struct offsets_position){.offset = -1, .read_epoch = truncation_epoch - 1};

    /* Consumers keep committing the unchanged offsets of idle partitions. Unless the log may have
     * been truncated since, that needs no call to the leader. */
    check->wait.is_finished = last.offset == item->offset && last.read_epoch >= truncation_epoch;

    check->read_epoch = offsets_position_of(deps->offsets, item).read_epoch;
    /* A member can be beyond the end only if it has read records that the log has lost. If it names
     * no epoch, take that of its previous commit. A tool may commit beyond the end on purpose. */
    check->earlier_epoch =
        is_member && item->leader_epoch < 0 ? last.read_epoch : check->read_epoch;
}

int32_t
offset_check_old_epoch(
    const struct offset_check *check, const struct api_deps *deps, const struct offsets_item *item)
{
    const struct metadata_image *image = &deps->controller->image;
    const struct topic_image *topic = image_find_topic_by_id(image, &check->wait.topic_id);
    if (!read_wait_applies(topic))
        return -1;

    /* The wait has lowered its offset if the item is beyond the end of the leader's log. */
    int32_t epoch = check->wait.offset < item->offset ? check->earlier_epoch : check->read_epoch;
    return epoch < image_truncation_epoch(image, &topic->partitions[item->partition]) ? epoch : -1;
}
