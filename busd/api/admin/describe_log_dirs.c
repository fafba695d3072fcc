/* SPDX-License-Identifier: Apache-2.0
 * DescribeLogDirs: reports the disk usage of this broker's replicas.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "base/math.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "partition/topic_stats.h"
#include "protocol/wire.h"
#include "storage/log/log.h"
#include "storage/manager/reclaim.h"

#include <string.h>
#include <sys/statvfs.h>

enum { DISK_FROM_VERSION = 4 };

/** A requested topic. It is held by name, because it may be deleted while the request yields. */
struct topic_selection {
    const char *name;
    const int32_t *partitions; /* NULL: all partitions below `count` */
    int32_t count;
};

struct listing {
    struct topic_selection *topics;
    size_t count;
    size_t at;                                             /* index of the next topic */
    int32_t partition;                                     /* index of its next partition */
    struct describe_log_dirs_response_result_topic *entry; /* its result; NULL until used */
};

/* ---- one partition -------------------------------------------------------------------------- */

static int
add_partition(struct api_request *r, const struct topic_selection *requested, int32_t partition,
    int64_t bytes, int64_t newest_age_ms)
{
    struct listing *l = r->state;
    struct describe_log_dirs_response *out = r->response;
    struct describe_log_dirs_response_result *dir = &out->results[0];
    if (!l->entry) {
        l->entry = &dir->topics[dir->topics_count++];
        l->entry->name = requested->name;
        l->entry->partitions = wire_array(&describe_log_dirs_response_result_topic_partition_schema,
            &r->arena, (size_t)requested->count);
        if (!l->entry->partitions)
            return -BUS_ERR_NO_MEMORY;
    }

    struct describe_log_dirs_response_result_topic_partition *entry =
        &l->entry->partitions[l->entry->partitions_count++];
    entry->partition_index = partition;
    entry->partition_size = bytes;
    entry->newest_age_ms = newest_age_ms;
    return 0;
}

/** Returns the age of the newest record, or -1. Like the offsets, it shows when records arrive. */
static int64_t
requested_age_ms(struct api_request *r, const struct topic_image *topic, int32_t partition)
{
    const struct describe_log_dirs_request *request = r->message;
    if (!request->wants_ages || !request_may_see_offsets(r, topic))
        return -1;

    struct partition_stats stats;
    if (log_cache_stats(r->api->deps.cache, topic, partition, &stats) < 0)
        return -1;
    return log_newest_age_ms(r->api->deps.manager, &stats);
}

/** Describes a replica. As in Kafka, one that is not here or cannot be opened is omitted. */
static int
describe_partition(
    struct api_request *r, const struct topic_selection *requested, int32_t partition)
{
    const struct topic_image *topic = image_find_topic(request_cluster(r), requested->name);
    struct cached_log *log;
    struct log_usage usage;
    const struct partition_info *info = topic ? image_find_partition(topic, partition) : NULL;
    if (!info || !request_may_list(r, ACL_DESCRIBE, topic) ||
        !nodes_contain(info->replicas, info->replica_count, request_cluster(r)->local_node))
        return 0;

    int rc = log_cache_get(r->api->deps.cache, topic, partition, &log);
    if (rc < 0) {
        /* This call is made only to log the error. */
        request_error_code(r, rc);
        return 0;
    }

    /* This notices what direct writers have appended since the last maintenance pass. */
    (void)log_bounds(log->log, &(struct log_bounds){0});
    log_usage(log->log, &usage);
    return add_partition(
        r, requested, partition, usage.bytes, requested_age_ms(r, topic, partition));
}

/** Describes partitions in time slices, because each may have to be opened. */
static int
continue_describe(struct api_request *r)
{
    struct listing *l = r->state;
    int64_t since_ms = request_now_ms(r);
    r->wake = continue_describe;

    while (l->at < l->count) {
        const struct topic_selection *requested = &l->topics[l->at];
        if (l->partition == requested->count) {
            l->at++;
            l->partition = 0;
            l->entry = NULL;
            continue;
        }

        int32_t i = l->partition++;
        int rc =
            describe_partition(r, requested, requested->partitions ? requested->partitions[i] : i);
        if (rc < 0)
            return rc;
        if (request_yields(r, since_ms))
            return HANDLED_PARKED;
    }
    return HANDLED_DONE;
}

/* ---- the request ---------------------------------------------------------------------------- */

static int
select_all(struct api_request *r, struct listing *l)
{
    const struct metadata_image *image = request_cluster(r);
    l->topics = arena_array(&r->arena, image->topic_count, sizeof *l->topics);
    for (; l->topics && l->count < image->topic_count; l->count++) {
        const struct topic_image *topic = image_topic_at(image, l->count);
        l->topics[l->count] =
            (struct topic_selection){arena_string(&r->arena, topic->name, strlen(topic->name)),
                NULL, topic->partition_count};
        if (!l->topics[l->count].name)
            return -BUS_ERR_NO_MEMORY;
    }
    return l->topics ? 0 : -BUS_ERR_NO_MEMORY;
}

static int
select_named(struct api_request *r, struct listing *l)
{
    const struct describe_log_dirs_request *request = r->message;
    size_t partitions = 0;
    l->count = (size_t)request->topics_count;
    l->topics = arena_array(&r->arena, l->count, sizeof *l->topics);
    for (size_t i = 0; l->topics && i < l->count; i++) {
        const struct describe_log_dirs_request_topic *topic = &request->topics[i];
        l->topics[i] =
            (struct topic_selection){topic->topic, topic->partitions, topic->partitions_count};
        partitions += (size_t)topic->partitions_count;
    }
    return l->topics ? check_partition_count(r, partitions) : -BUS_ERR_NO_MEMORY;
}

static void
fill_disk_space(struct api_request *r, struct describe_log_dirs_response_result *dir)
{
    struct statvfs disk;
    if (r->header.api_version < DISK_FROM_VERSION || statvfs(dir->log_dir, &disk) < 0)
        return;

    dir->total_bytes = (int64_t)(disk.f_blocks * disk.f_frsize);
    struct space_status space = log_manager_disk_report(r->api->deps.manager).space;
    if (space.is_limited)
        dir->total_bytes = space.capacity;
    dir->usable_bytes = min_i64(max_i64(space.available, 0), dir->total_bytes);
}

int
handle_describe_log_dirs(struct api_request *r)
{
    const struct describe_log_dirs_request *request = r->message;
    struct describe_log_dirs_response *out = r->response;
    int rc = check_cluster_acl(r, ACL_DESCRIBE, "describe the data directory", true);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        return HANDLED_DONE;
    }

    struct listing *l = arena_alloc(&r->arena, sizeof *l);
    out->results = wire_array(&describe_log_dirs_response_result_schema, &r->arena, 1);
    if (!l || !out->results)
        return -BUS_ERR_NO_MEMORY;
    out->results_count = 1;
    out->results[0].log_dir = r->api->deps.data_dir;
    fill_disk_space(r, &out->results[0]);

    r->state = l;
    rc = request->topics_count < 0 ? select_all(r, l) : select_named(r, l);
    if (rc < 0)
        return rc;

    out->results[0].topics =
        wire_array(&describe_log_dirs_response_result_topic_schema, &r->arena, l->count);
    return out->results[0].topics ? continue_describe(r) : -BUS_ERR_NO_MEMORY;
}
