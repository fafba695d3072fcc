/* SPDX-License-Identifier: Apache-2.0
 * The look-up of a share-partition's log.
 */
#include "share/deps.h"

#include "base/err.h"
#include "controller/controller.h"
#include "partition/log_cache.h"
#include "replication/replication.h"
#include "share/layers.h"
#include "storage/log/log.h"

int
share_open_log(const struct share_deps *deps, const struct share_key *key, struct cached_log **log,
    struct log_bounds *bounds)
{
    const struct topic_image *topic =
        image_find_topic_by_id(&deps->controller->image, &key->topic_id);
    if (!topic || !image_find_partition(topic, key->partition))
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "the partition does not exist");
    int rc = replication_get_leader_log(deps->replication, topic, key->partition, log);
    return rc < 0 ? rc : log_bounds((*log)->log, bounds);
}

struct share_time
share_now(const struct share_deps *deps)
{
    struct share_time now = {.mono_ms = clock_source_mono_ms(deps->clock),
        .boot = deps->boot,
        .age = age_now(deps->age_clock)};
    if (!controller_wall_time(deps->controller, deps->clock, &now.wall))
        now.wall = (struct wall_range){0, INT64_MAX};
    return now;
}

int32_t
share_find_leader(const struct share_deps *deps, const struct share_key *key)
{
    const struct metadata_image *image = &deps->controller->image;
    const struct topic_image *topic = image_find_topic_by_id(image, &key->topic_id);
    const struct partition_info *p = topic ? image_find_partition(topic, key->partition) : NULL;
    return p ? image_leader(image, p) : -1;
}
