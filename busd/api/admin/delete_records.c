/* SPDX-License-Identifier: Apache-2.0
 * DeleteRecords: advances the log start offset of partitions.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/partition_iter.h"
#include "base/err.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "protocol/wire.h"
#include "security/topic_access.h"
#include "storage/manager/manager.h"

/**
 * Checks that the client may delete records. Without ACLs, that takes direct write access, with
 * which the client could destroy them anyway.
 */
static int
check_delete(const struct api_request *r, const struct topic_image *topic)
{
    bool direct = request_access(r, topic).direct;
    if (!authorize(r, ACL_DELETE, ACL_TOPIC, topic->name, direct))
        return err_set(BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "%s is not authorized to delete records of topic %s: denied by the topic setting "
            "access.direct or by the ACLs",
            r->session->name, topic->name);
    if (topic_name_is_internal(topic->name))
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "cannot delete records of topic %s: it is internal to busd", topic->name);
    if (!settings_list_has(&topic->settings, TOPIC_CLEANUP_POLICY, "delete"))
        return err_set(BUS_ERR_POLICY_VIOLATION,
            "cannot delete records of topic %s: its cleanup.policy does not include delete",
            topic->name);
    return 0;
}

static int
delete_below(struct api_request *r, const struct topic_image *topic,
    const struct delete_records_request_topic_partition *requested, int64_t *start)
{
    struct cached_log *log;
    int rc = check_delete(r, topic);
    if (rc == 0)
        rc = request_get_log(r, topic, requested->partition_index, &log);
    if (rc < 0)
        return rc;
    if (requested->offset < -1)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "topic %s partition %d has no offset %lld",
            topic->name, requested->partition_index, (long long)requested->offset);
    return log_delete_records(log->log, requested->offset, start);
}

static int32_t
count_partitions(const struct api_request *r, int32_t topic)
{
    const struct delete_records_request *request = r->message;
    return request->topics[topic].partitions_count;
}

static int
begin_topic(struct api_request *r, int32_t topic)
{
    const struct delete_records_request *request = r->message;
    struct delete_records_response *out = r->response;
    struct delete_records_response_topic *entry = &out->topics[out->topics_count++];
    entry->name = request->topics[topic].name;
    entry->partitions_count = request->topics[topic].partitions_count;
    entry->partitions = wire_array(&delete_records_response_topic_partition_schema, &r->arena,
        (size_t)entry->partitions_count);
    return entry->partitions ? 0 : -BUS_ERR_NO_MEMORY;
}

static void
visit_partition(struct api_request *r, int32_t topic, int32_t partition)
{
    const struct delete_records_request *request = r->message;
    const struct delete_records_request_topic *requested = &request->topics[topic];
    const struct topic_image *found_topic = request_find_topic(r, requested->name);
    struct delete_records_response *out = r->response;
    struct delete_records_response_topic_partition *entry =
        &out->topics[topic].partitions[partition];
    int64_t start = -1;
    int rc = found_topic ? delete_below(r, found_topic, &requested->partitions[partition], &start)
                         : request_missing_topic(r, requested->name);
    if (rc == LOG_DELETE_RECORDS_BUSY) {
        partition_iter_retry(r);
        return;
    }
    entry->partition_index = requested->partitions[partition].partition_index;
    entry->error_code = request_error_code(r, rc);
    entry->low_watermark = rc < 0 ? -1 : start;
}

int
handle_delete_records(struct api_request *r)
{
    static const struct partition_iter_ops ops = {
        .count = count_partitions, .begin = begin_topic, .visit = visit_partition};
    const struct delete_records_request *request = r->message;
    struct delete_records_response *out = r->response;
    out->topics =
        wire_array(&delete_records_response_topic_schema, &r->arena, (size_t)request->topics_count);
    return out->topics ? partition_iter_run(r, &ops, request->topics_count) : -BUS_ERR_NO_MEMORY;
}
