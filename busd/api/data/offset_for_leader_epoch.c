/* SPDX-License-Identifier: Apache-2.0
 * OffsetForLeaderEpoch: looks up the end offset of a leader epoch.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/partition_iter.h"
#include "base/err.h"
#include "partition/log_cache.h"
#include "protocol/wire.h"
#include "security/topic_access.h"
#include "storage/log/log.h"

static int
find_end(struct api_request *r, const struct topic_image *topic,
    const struct offset_for_leader_epoch_request_topic_partition *requested,
    struct log_epoch_end *end)
{
    struct cached_log *log;

    /* As in Kafka, ClusterAction replaces Describe on the topic. No ACL overrides access.read. */
    bool acts_as_broker = request_has_cluster_acl(r, ACL_CLUSTER_ACTION) &&
                          authorize_by_settings(r->api, r->session, topic).read;
    int rc = acts_as_broker ? 0 : check_topic_describe(r, topic);

    if (rc == 0)
        rc = request_get_log(r, topic, requested->partition, &log);
    if (rc == 0)
        rc = check_leader_epoch(r, topic, requested->partition, requested->current_leader_epoch);
    return rc < 0 ? rc : log_find_epoch_end(log->log, requested->leader_epoch, end);
}

static int32_t
count_partitions(const struct api_request *r, int32_t topic)
{
    const struct offset_for_leader_epoch_request *request = r->message;
    return request->topics[topic].partitions_count;
}

static int
begin_topic(struct api_request *r, int32_t topic)
{
    const struct offset_for_leader_epoch_request *request = r->message;
    struct offset_for_leader_epoch_response *out = r->response;
    struct offset_for_leader_epoch_response_topic *entry = &out->topics[out->topics_count++];
    entry->topic = request->topics[topic].topic;
    entry->partitions_count = request->topics[topic].partitions_count;
    entry->partitions = wire_array(&offset_for_leader_epoch_response_topic_partition_schema,
        &r->arena, (size_t)entry->partitions_count);
    return entry->partitions ? 0 : -BUS_ERR_NO_MEMORY;
}

static void
visit_partition(struct api_request *r, int32_t topic, int32_t partition)
{
    const struct offset_for_leader_epoch_request *request = r->message;
    const struct offset_for_leader_epoch_request_topic *requested = &request->topics[topic];
    const struct topic_image *found_topic = request_find_topic(r, requested->topic);
    struct offset_for_leader_epoch_response *out = r->response;
    struct offset_for_leader_epoch_response_topic_partition *entry =
        &out->topics[topic].partitions[partition];

    struct log_epoch_end end = {-1, -1};
    int rc = found_topic ? find_end(r, found_topic, &requested->partitions[partition], &end)
                         : request_missing_topic(r, requested->topic);

    entry->partition = requested->partitions[partition].partition;
    entry->error_code = request_error_code(r, rc);
    entry->leader_epoch = end.leader_epoch;
    entry->end_offset = end.end_offset;
}

int
handle_offset_for_leader_epoch(struct api_request *r)
{
    static const struct partition_iter_ops ops = {
        .count = count_partitions, .begin = begin_topic, .visit = visit_partition};
    const struct offset_for_leader_epoch_request *request = r->message;
    struct offset_for_leader_epoch_response *out = r->response;
    out->topics = wire_array(
        &offset_for_leader_epoch_response_topic_schema, &r->arena, (size_t)request->topics_count);
    return out->topics ? partition_iter_run(r, &ops, request->topics_count) : -BUS_ERR_NO_MEMORY;
}
