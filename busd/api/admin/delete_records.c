/* SPDX-License-Identifier: Apache-2.0
 * DeleteRecords: advances the log start offset of partitions. As in Kafka, the response waits for
 * the followers, so that a fail-over does not bring the records back.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "api/request/partition_iter.h"
#include "base/err.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "partition/loss_marks.h"
#include "protocol/wire.h"
#include "replication/replica.h"
#include "security/topic_access.h"
#include "storage/manager/manager.h"

#include <string.h>

struct deletion {
    struct partition_iter iter;
    int64_t expires_ms;
    int64_t offset; /* the offset that log_delete_records() is working on; -1 if none */
    int64_t start;  /* the new start offset of the current partition; -1 until it is set here */
};

/**
 * Checks that the client may delete records. Without ACLs, that takes direct write access, with
 * which the client could destroy them anyway.
 */
static int
check_delete(const struct api_request *r, const struct topic_image *topic)
{
    bool direct = request_access(r, topic).direct;
    bool is_authorized = authorize(r, ACL_DELETE, ACL_TOPIC, topic->name, direct);

    if (topic_name_is_internal(topic->name))
        return deny_request(r,
            is_authorized ? BUS_ERR_INVALID_TOPIC_EXCEPTION : BUS_ERR_TOPIC_AUTHORIZATION_FAILED,
            "cannot delete records of topic %s: it is internal to busd; delete groups or their "
            "offsets instead",
            topic->name);
    if (!is_authorized)
        return deny_operation(r, ACL_DELETE, ACL_TOPIC, topic->name,
            "%s is not authorized to delete records of topic %s: denied by the topic setting "
            "access.direct or by the ACLs",
            r->session->name, topic->name);

    if (strcmp(settings_text(&topic->settings, TOPIC_CLEANUP_POLICY), "compact") == 0)
        return err_set(BUS_ERR_POLICY_VIOLATION,
            "cannot delete records of topic %s: its cleanup.policy does not include delete",
            topic->name);
    return 0;
}

/**
 * Advances the start of one log, and then waits for its followers; deletion->start is set between
 * the two phases. Returns 0, LOG_DELETE_RECORDS_BUSY if it must be called again, or a negative
 * error.
 */
static int
delete_below(struct api_request *r, const struct topic_image *topic,
    const struct delete_records_request_topic_partition *requested)
{
    struct deletion *deletion = r->state;
    struct cached_log *log;

    /* Only the first phase, in which deletion->start is negative, changes the log and so needs the
     * leader's lease. */
    int rc = check_delete(r, topic);
    if (rc == 0)
        rc = request_get_log(r, topic, requested->partition_index, &log);
    if (rc == 0 && deletion->start < 0) /* without a lease, the rights may be stale */
        rc = replica_check_append(log, false);
    if (rc < 0)
        return rc;
    if (requested->offset < -1)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "topic %s partition %d has no offset %lld",
            topic->name, requested->partition_index, (long long)requested->offset);

    /* An offset of -1 means the current end. A repeated call continues with the offset that the
     * first one has chosen, so that it does not chase the producers. */
    int64_t start = deletion->start;
    int64_t offset = deletion->offset < 0 ? requested->offset : deletion->offset;
    if (start < 0) {
        rc = log_delete_records(log->log, offset, &start);
        /* Record the deletion, so that health does not report it as a loss through retention. But
         * if retention has already passed the requested offset, this request has deleted
         * nothing. */
        if (rc >= 0 && (offset < 0 || offset == start))
            loss_marks_set_deleted(log->cache, &topic->id, log->partition, start);
    }

    /* The first phase has failed, or the flusher has yet to save the new start. In the second case,
     * `start` is the offset that was chosen, which the next call must use again. */
    if (deletion->start < 0 && rc != 0) {
        deletion->offset = start;
        return rc;
    }

    deletion->start = start;
    if (replica_is_start_replicated(log, start))
        return 0;
    if (request_now_ms(r) < deletion->expires_ms)
        return LOG_DELETE_RECORDS_BUSY;
    return err_set(BUS_ERR_REQUEST_TIMED_OUT,
        "the leader of topic %s partition %d has deleted the records, but not all followers have",
        topic->name, requested->partition_index);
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
    struct deletion *deletion = r->state;
    int rc = found_topic ? delete_below(r, found_topic, &requested->partitions[partition])
                         : request_missing_topic(r, requested->name);
    if (rc == LOG_DELETE_RECORDS_BUSY) {
        partition_iter_retry(r, LOG_RETRY_MS);
        return;
    }

    entry->partition_index = requested->partitions[partition].partition_index;
    entry->error_code = request_error_code(r, rc);
    entry->low_watermark = rc < 0 ? -1 : deletion->start;
    deletion->offset = deletion->start = -1;
}

int
handle_delete_records(struct api_request *r)
{
    static const struct partition_iter_ops ops = {
        .count = count_partitions, .begin = begin_topic, .visit = visit_partition};
    const struct delete_records_request *request = r->message;
    struct delete_records_response *out = r->response;
    struct deletion *deletion = r->state = arena_alloc(&r->arena, sizeof *deletion);
    if (!deletion)
        return -BUS_ERR_NO_MEMORY;

    deletion->offset = deletion->start = -1;
    deletion->expires_ms = request_now_ms(r) + request->timeout_ms;
    out->topics =
        wire_array(&delete_records_response_topic_schema, &r->arena, (size_t)request->topics_count);
    return out->topics ? partition_iter_run(r, &ops, request->topics_count) : -BUS_ERR_NO_MEMORY;
}
