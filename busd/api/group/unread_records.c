/* SPDX-License-Identifier: Apache-2.0
 * Compares committed offsets with the starts of the logs; see unread_records.h.
 */
#include "api/group/unread_records.h"

#include "api/request/request.h"
#include "base/math.h"
#include "base/trace.h"
#include "controller/controller.h"
#include "coordinator/group/coordinator.h"
#include "coordinator/group/group.h"
#include "coordinator/group/summary.h"
#include "coordinator/offsets/offsets.h"
#include "coordinator/state_log/state_log.h"
#include "metadata/image.h"
#include "metadata/offsets_topic.h"
#include "partition/log_cache.h"
#include "partition/loss_marks.h"
#include "partition/topic_stats.h"
#include "runtime/clock_source.h"
#include "text/latest_commit.h"
#include "text/link_status.h"

#include <inttypes.h>
#include <string.h>

struct group_check {
    struct log_cache *cache;
    const char *group;
    /* A memory topic may turn over between two commits of a consumer that keeps up. Its offsets
     * show a loss only if the consumers are known to have stopped. */
    bool includes_memory;
    bool is_silent;
};

static bool
has_local_replica(const struct log_cache *cache, const struct topic_image *topic, int32_t index)
{
    const struct partition_info *partition = image_find_partition(topic, index);
    for (int32_t i = 0; partition && i < partition->replica_count; i++)
        if (partition->replicas[i] == cache->image->local_node)
            return true;
    return false;
}

/** Returns the number of offsets from `offset` on that retention has deleted. */
static int64_t
count_expired(
    struct log_cache *cache, const struct topic_image *topic, int32_t partition, int64_t offset)
{
    struct partition_stats log;
    if (!has_local_replica(cache, topic, partition) ||
        log_cache_stats(cache, topic, partition, &log) < 0 || offset >= log.start_offset)
        return 0;

    int64_t deleted = loss_marks_deleted_offset(cache, &topic->id, partition, log.start_offset);
    int64_t count = log.start_offset - max_i64(offset, deleted);

    /* A group that has read a whole transaction may have stopped before its marker. */
    bool has_transactions = log.stable_offset >= 0;
    return has_transactions && count == 1 ? 0 : count;
}

static int
check_position(
    void *context, const char *name, int32_t partition, const struct offsets_position *position)
{
    const struct group_check *check = context;
    const struct topic_image *topic = image_find_topic(check->cache->image, name);
    if (!topic || position->offset < 0 || strcmp(position->metadata, LATEST_COMMIT_METADATA) == 0)
        return 0;

    /* A link reports its own losses, and its bookmarks are not the positions of a reader. */
    if (link_is_name(check->group) || strstr(check->group, "bookmarks." LINK_NAME_PREFIX))
        return 0;

    bool in_memory = settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY;
    if (in_memory && !check->includes_memory)
        return 0;

    const struct loss_key key = {LOSS_MARK_GROUP, &topic->id, partition, check->group};
    int64_t count = count_expired(check->cache, topic, partition, position->offset);
    if (count > 0 && loss_marks_record(check->cache, key, position->offset) && !check->is_silent)
        trace(TRACE_WARNING,
            "group %s: up to %" PRId64 " records of %s-%" PRId32
            " were deleted before the group had read them",
            check->group, count, name, partition);
    return 0;
}

void
unread_records_check_group(const struct api_deps *deps, const char *id)
{
    const struct group *group = groups_find(coordinator_groups(deps->coordinator), id);
    if (group && group_member_count(group) > 0)
        return;

    /* Consumers that assign their partitions themselves never join, so they may be running. */
    struct group_check check = {deps->cache, id, .includes_memory = group != NULL};
    (void)offsets_each(deps->offsets, id, check_position, &check);
}

bool
unread_records_is_reporter(const struct api_deps *deps, const char *group,
    const struct topic_image *topic, int32_t partition)
{
    if (state_log_ready(deps->state_log, group) == 0)
        return true;

    const struct metadata_image *image = deps->cache->image;
    const struct topic_image *state_topic = image_find_topic(image, OFFSETS_TOPIC);
    const struct partition_info *data = image_find_partition(topic, partition);
    if (!state_topic || !data || data->leader != image->local_node)
        return false;

    /* A coordinator that has a replica of the partition reports the loss itself. */
    const struct partition_info *state =
        image_find_partition(state_topic, state_log_partition_for(deps->state_log, group));
    if (!state || state->leader < 0 ||
        nodes_contain(data->replicas, data->replica_count, state->leader))
        return false;

    /* An outdated copy of the offsets would show a loss of records that the group has read. */
    return nodes_contain(state->isr, state->isr_count, image->local_node) &&
           controller_lease_ms(deps->controller) > clock_source_mono_ms(deps->clock);
}

/** The context of check_copied_position(). */
struct copy_check {
    const struct api_deps *deps;
    const char *group;
};

/**
 * Checks an offset in a follower's copy of the state log. The copy lags by a second, in which a
 * memory topic may turn over, so memory topics are left out.
 */
static int
check_copied_position(
    void *context, const char *name, int32_t partition, const struct offsets_position *position)
{
    const struct copy_check *copy = context;
    const struct topic_image *topic = image_find_topic(copy->deps->cache->image, name);
    if (!topic || !unread_records_is_reporter(copy->deps, copy->group, topic, partition))
        return 0;

    struct group_check check = {.cache = copy->deps->cache, .group = copy->group};
    return check_position(&check, name, partition, position);
}

void
unread_records_check_stored(
    const struct api_deps *deps, const char *group, const struct group_metadata_value *stored)
{
    if (state_log_ready(deps->state_log, group) == 0) {
        unread_records_check_group(deps, group);
        return;
    }

    /* A group of KIP-848 has this record only while it has no members. */
    if (stored && stored->members_count == 0)
        (void)offsets_each(
            deps->offsets, group, check_copied_position, &(struct copy_check){deps, group});
}

void
unread_records_check_fetch(const struct api_deps *deps, const char *group, const char *topic,
    int32_t partition, const struct offsets_position *position)
{
    struct group_check check = {.cache = deps->cache, .group = group};
    check_position(&check, topic, partition, position);
}

void
unread_records_mark_group(const struct api_deps *deps, const char *group)
{
    struct group_check check = {deps->cache, group, .includes_memory = true, .is_silent = true};
    (void)offsets_each(deps->offsets, group, check_position, &check);
}
