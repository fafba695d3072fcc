/* SPDX-License-Identifier: Apache-2.0
 * ListOffsets: the ends of a partition, and its offsets by time.
 */
#include "api/data/isolation.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/partition_iter.h"
#include "base/err.h"
#include "partition/log_cache.h"
#include "storage/log/log.h"

/** Times below zero ask for places. */
enum {
    AT_LATEST = -1,
    AT_EARLIEST = -2,
    AT_MAX_TIMESTAMP = -3,  /* version 7 and up */
    AT_EARLIEST_LOCAL = -4, /* version 8 and up: there is no other storage than ours */
    AT_LATEST_TIERED = -5,  /* version 9 and up: nothing is there */
};

static int
find_latest(const struct api_request *r, const struct log_bounds *bounds, struct log_found *found)
{
    const struct list_offsets_request *request = r->message;
    int isolation = isolation_of(r, request->isolation_level);
    if (isolation < 0)
        return isolation;
    found->offset = isolation_end(isolation, bounds);
    found->leader_epoch = bounds->leader_epoch;
    return 0;
}

static int
find_earliest(struct log *log, const struct log_bounds *bounds, struct log_found *found)
{
    found->offset = bounds->start_offset;
    return log_find_epoch(log, found->offset, &found->leader_epoch);
}

static int
find_place(const struct api_request *r, struct log *log, int64_t place, struct log_found *found)
{
    struct log_bounds bounds;
    int rc = log_bounds(log, &bounds);
    if (rc < 0)
        return rc;
    int16_t version = r->header.api_version;
    *found = (struct log_found){.offset = -1, .timestamp = -1, .leader_epoch = -1};
    if (place == AT_LATEST)
        return find_latest(r, &bounds, found);
    if (place == AT_EARLIEST || (place == AT_EARLIEST_LOCAL && version >= 8))
        return find_earliest(log, &bounds, found);
    if (place == AT_MAX_TIMESTAMP && version >= 7)
        return log_find_max_time(log, found);
    if (place == AT_LATEST_TIERED && version >= 9)
        return 0;
    return err_set(BUS_ERR_UNSUPPORTED_VERSION, "ListOffsets version %d knows no timestamp %lld",
        version, (long long)place);
}

static int
find(struct api_request *r, const struct cluster_topic *topic,
    const struct list_offsets_request_topic_partition *wanted, struct log_found *found)
{
    struct open_log *log;
    int rc = peer_check_describe(r, topic);
    if (rc == 0)
        rc = peer_log(r, topic, wanted->partition_index, &log);
    if (rc == 0)
        rc = peer_check_epoch(r, topic, wanted->partition_index, wanted->current_leader_epoch);
    if (rc < 0)
        return rc;
    return wanted->timestamp < 0 ? find_place(r, log->log, wanted->timestamp, found)
                                 : log_find_time(log->log, wanted->timestamp, found);
}

static int32_t
count(const struct api_request *r, int32_t topic)
{
    const struct list_offsets_request *request = r->message;
    return request->topics[topic].partitions_count;
}

static int
begin(struct api_request *r, int32_t topic)
{
    const struct list_offsets_request *request = r->message;
    struct list_offsets_response *out = r->response;
    struct list_offsets_response_topic *row = &out->topics[out->topics_count++];
    row->name = request->topics[topic].name;
    row->partitions_count = request->topics[topic].partitions_count;
    row->partitions = wire_array(
        &list_offsets_response_topic_partition_schema, &r->arena, (size_t)row->partitions_count);
    return row->partitions ? 0 : -BUS_ERR_NO_MEMORY;
}

static void
visit(struct api_request *r, int32_t topic, int32_t partition)
{
    const struct list_offsets_request *request = r->message;
    const struct list_offsets_request_topic *wanted = &request->topics[topic];
    const struct cluster_topic *its = peer_topic(r, wanted->name);
    struct list_offsets_response *out = r->response;
    struct list_offsets_response_topic_partition *row = &out->topics[topic].partitions[partition];
    struct log_found found;
    int rc =
        its ? find(r, its, &wanted->partitions[partition], &found) : peer_missing(r, wanted->name);
    row->partition_index = wanted->partitions[partition].partition_index;
    row->error_code = peer_error(r, rc);
    if (rc < 0)
        return;
    row->offset = found.offset;
    row->timestamp = found.timestamp;
    row->leader_epoch = found.leader_epoch;
}

int
handle_list_offsets(struct api_request *r)
{
    static const struct walk_steps steps = {.count = count, .begin = begin, .visit = visit};
    const struct list_offsets_request *request = r->message;
    struct list_offsets_response *out = r->response;
    out->topics =
        wire_array(&list_offsets_response_topic_schema, &r->arena, (size_t)request->topics_count);
    return out->topics ? walk_partitions(r, &steps, request->topics_count) : -BUS_ERR_NO_MEMORY;
}
