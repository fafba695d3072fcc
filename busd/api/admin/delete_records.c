/* SPDX-License-Identifier: Apache-2.0
 * DeleteRecords: moves the start of partitions.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/partition_iter.h"
#include "base/err.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "security/topic_access.h"
#include "storage/log/log.h"
#include "storage/manager/manager.h"

/** Who may write in place could erase as well; else it takes an administrator. */
static int
check_delete(const struct api_request *r, const struct cluster_topic *topic)
{
    bool direct = peer_access(r, topic).direct;
    if (!authorize(r, ACL_DELETE, ACL_TOPIC, topic->name, direct))
        return err_set(BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "%s may not delete records of topic %s: its setting access.direct and the access "
            "rules say who may",
            r->peer->name, topic->name);
    if (cluster_name_internal(topic->name))
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "topic %s belongs to busd: nobody else deletes records of it", topic->name);
    if (!settings_list_has(&topic->settings, TOPIC_CLEANUP_POLICY, "delete"))
        return err_set(BUS_ERR_POLICY_VIOLATION,
            "records of topic %s go by compaction alone: its cleanup.policy lacks delete",
            topic->name);
    return 0;
}

static int
delete_below(struct api_request *r, const struct cluster_topic *topic,
    const struct delete_records_request_topic_partition *wanted, int64_t *start)
{
    struct open_log *log;
    int rc = check_delete(r, topic);
    if (rc == 0)
        rc = peer_log(r, topic, wanted->partition_index, &log);
    if (rc < 0)
        return rc;
    if (wanted->offset < -1)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "topic %s partition %d has no offset %lld",
            topic->name, wanted->partition_index, (long long)wanted->offset);
    return log_set_start(log->log, wanted->offset, start);
}

static int32_t
count(const struct api_request *r, int32_t topic)
{
    const struct delete_records_request *request = r->message;
    return request->topics[topic].partitions_count;
}

static int
begin(struct api_request *r, int32_t topic)
{
    const struct delete_records_request *request = r->message;
    struct delete_records_response *out = r->response;
    struct delete_records_response_topic *row = &out->topics[out->topics_count++];
    row->name = request->topics[topic].name;
    row->partitions_count = request->topics[topic].partitions_count;
    row->partitions = wire_array(
        &delete_records_response_topic_partition_schema, &r->arena, (size_t)row->partitions_count);
    return row->partitions ? 0 : -BUS_ERR_NO_MEMORY;
}

static void
visit(struct api_request *r, int32_t topic, int32_t partition)
{
    const struct delete_records_request *request = r->message;
    const struct delete_records_request_topic *wanted = &request->topics[topic];
    const struct cluster_topic *its = peer_topic(r, wanted->name);
    struct delete_records_response *out = r->response;
    struct delete_records_response_topic_partition *row = &out->topics[topic].partitions[partition];
    int64_t start = -1;
    int rc = its ? delete_below(r, its, &wanted->partitions[partition], &start)
                 : peer_missing(r, wanted->name);
    if (rc == LOG_START_LATER) {
        walk_again(r);
        return;
    }
    row->partition_index = wanted->partitions[partition].partition_index;
    row->error_code = peer_error(r, rc);
    row->low_watermark = rc < 0 ? -1 : start;
}

int
handle_delete_records(struct api_request *r)
{
    static const struct walk_steps steps = {.count = count, .begin = begin, .visit = visit};
    const struct delete_records_request *request = r->message;
    struct delete_records_response *out = r->response;
    out->topics =
        wire_array(&delete_records_response_topic_schema, &r->arena, (size_t)request->topics_count);
    return out->topics ? walk_partitions(r, &steps, request->topics_count) : -BUS_ERR_NO_MEMORY;
}
