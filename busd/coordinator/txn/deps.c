/* SPDX-License-Identifier: Apache-2.0
 * Look-ups in the metadata, for coordinators and leaders.
 */
#include "coordinator/txn/deps.h"

#include "base/err.h"
#include "controller/controller.h"
#include "coordinator/state_log/state_log.h"
#include "runtime/clock_source.h"

#include <inttypes.h>
#include <string.h>

static const struct topic_image *
find_state_log(const struct txn_deps *deps)
{
    return image_find_topic(&deps->controller->image, OFFSETS_TOPIC);
}

struct txn_route
txn_route_of(const struct txn_deps *deps, int64_t producer_id)
{
    const struct topic_image *topic = find_state_log(deps);
    if (!topic || producer_id < 0)
        return (struct txn_route){-1, -1};
    const struct partition_info *info = &topic->partitions[producer_id % topic->partition_count];
    /* Not image_leader_epoch(), which differs between the brokers. */
    return (struct txn_route){image_leader(&deps->controller->image, info), info->leader_epoch};
}

int
txn_check_image(const struct txn_deps *deps)
{
    if (controller_answered_ms(deps->controller) > 0)
        return 0;
    return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
        "broker %" PRId32 " has not reached the controller since its start",
        deps->controller->image.local_node);
}

int
txn_check_coordinator(const struct txn_deps *deps, int64_t producer_id, int32_t epoch)
{
    if (epoch != txn_route_of(deps, producer_id).epoch)
        return err_set(BUS_ERR_NOT_COORDINATOR, "the transaction coordinator is changing");
    return txn_check_image(deps);
}

const struct partition_info *
txn_partition_info(const struct txn_deps *deps, const struct txn_partition *partition)
{
    const struct topic_image *topic =
        image_find_topic_by_id(&deps->controller->image, &partition->topic_id);
    return topic ? image_find_partition(topic, partition->index) : NULL;
}

bool
txn_partition_has_offsets(const struct txn_deps *deps, const struct txn_partition *partition)
{
    const struct topic_image *topic = find_state_log(deps);
    return topic && memcmp(&topic->id, &partition->topic_id, sizeof topic->id) == 0;
}

struct txn_partition
txn_partition_of_group(const struct txn_deps *deps, const char *group)
{
    const struct topic_image *topic = find_state_log(deps);
    struct txn_partition partition = {.index = state_log_partition_for(deps->state_log, group)};
    if (topic)
        partition.topic_id = topic->id;
    return partition;
}

size_t
txn_bucket_of(int64_t producer_id)
{
    return hash_bytes(&producer_id, sizeof producer_id) % TXN_BUCKETS;
}

int64_t
txn_now_ms(const struct txn_deps *deps)
{
    return clock_source_mono_ms(deps->clock);
}
