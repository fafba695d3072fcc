/* SPDX-License-Identifier: Apache-2.0
 * OffsetForLeaderEpoch: where the batches of an epoch end.
 */
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/partition_iter.h"
#include "base/err.h"
#include "partition/log_cache.h"
#include "storage/log/log.h"

static int
find_end(struct api_request *r, const struct cluster_topic *topic,
    const struct offset_for_leader_epoch_request_topic_partition *wanted, struct log_epoch_end *end)
{
    struct open_log *log;
    int rc = peer_check_describe(r, topic);
    if (rc == 0)
        rc = peer_log(r, topic, wanted->partition, &log);
    if (rc == 0)
        rc = peer_check_epoch(r, topic, wanted->partition, wanted->current_leader_epoch);
    return rc < 0 ? rc : log_find_epoch_end(log->log, wanted->leader_epoch, end);
}

static int32_t
count(const struct api_request *r, int32_t topic)
{
    const struct offset_for_leader_epoch_request *request = r->message;
    return request->topics[topic].partitions_count;
}

static int
begin(struct api_request *r, int32_t topic)
{
    const struct offset_for_leader_epoch_request *request = r->message;
    struct offset_for_leader_epoch_response *out = r->response;
    struct offset_for_leader_epoch_response_topic *row = &out->topics[out->topics_count++];
    row->topic = request->topics[topic].topic;
    row->partitions_count = request->topics[topic].partitions_count;
    row->partitions = wire_array(&offset_for_leader_epoch_response_topic_partition_schema,
        &r->arena, (size_t)row->partitions_count);
    return row->partitions ? 0 : -BUS_ERR_NO_MEMORY;
}

static void
visit(struct api_request *r, int32_t topic, int32_t partition)
{
    const struct offset_for_leader_epoch_request *request = r->message;
    const struct offset_for_leader_epoch_request_topic *wanted = &request->topics[topic];
    const struct cluster_topic *its = peer_topic(r, wanted->topic);
    struct offset_for_leader_epoch_response *out = r->response;
    struct offset_for_leader_epoch_response_topic_partition *row =
        &out->topics[topic].partitions[partition];
    struct log_epoch_end end = {-1, -1};
    int rc = its ? find_end(r, its, &wanted->partitions[partition], &end)
                 : peer_missing(r, wanted->topic);
    row->partition = wanted->partitions[partition].partition;
    row->error_code = peer_error(r, rc);
    row->leader_epoch = end.leader_epoch;
    row->end_offset = end.end_offset;
}

int
handle_offset_for_leader_epoch(struct api_request *r)
{
    static const struct walk_steps steps = {.count = count, .begin = begin, .visit = visit};
    const struct offset_for_leader_epoch_request *request = r->message;
    struct offset_for_leader_epoch_response *out = r->response;
    out->topics = wire_array(
        &offset_for_leader_epoch_response_topic_schema, &r->arena, (size_t)request->topics_count);
    return out->topics ? walk_partitions(r, &steps, request->topics_count) : -BUS_ERR_NO_MEMORY;
}
