/* SPDX-License-Identifier: Apache-2.0
 * CompactTopic: starts compaction of a topic and reports its progress. Each replica compacts by
 * itself, so a follower that is in sync handles the request for its own log.
 */
#include "api/request/authorize.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/err.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "protocol/wire.h"
#include "security/topic_access.h"
#include "storage/manager/manager.h"

#include <string.h>

enum { PERMILLE = 1000 };

/** Checks that the client may start compaction. Without ACLs, that takes direct write access. */
static int
check_start(const struct api_request *r, const struct topic_image *topic)
{
    bool direct = request_access(r, topic).direct;
    if (authorize(r, ACL_ALTER, ACL_TOPIC, topic->name, direct))
        return 0;
    return deny_operation(r, ACL_ALTER, ACL_TOPIC, topic->name,
        "%s is not authorized to start compaction of topic %s: denied by the topic setting "
        "access.direct or by the ACLs",
        r->session->name, topic->name);
}

static int
check_request(const struct api_request *r, const struct topic_image *topic, bool start)
{
    int rc = check_topic_visible(r, topic);
    if (rc == 0 && start)
        rc = check_start(r, topic);
    if (rc == 0 && start && !settings_list_has(&topic->settings, TOPIC_CLEANUP_POLICY, "compact"))
        rc = err_set(BUS_ERR_POLICY_VIOLATION,
            "topic %s is not compacted: its cleanup.policy does not include compact", topic->name);
    if (rc == 0 && start &&
        settings_int(&request_cluster(r)->settings, BROKER_LOG_CLEANER_THREADS) == 0)
        rc = err_set(BUS_ERR_INVALID_CONFIG, "compaction is disabled: log.cleaner.threads is 0");
    return rc;
}

static int
fill_status(struct api_request *r, struct log *log, struct compact_topic_response_partition *out)
{
    struct log_compaction_status status;
    log_compaction_status(log, &status);
    out->state = (int8_t)status.state;
    out->clean_offset = status.clean_offset;
    out->dirty_permille = (int32_t)(status.dirty_ratio * (double)PERMILLE);
    out->bytes_done = status.bytes_done;
    out->bytes_total = status.bytes_total;
    out->runs = status.runs;
    out->ended_ms = status.ended_ms;
    out->bytes_before = status.bytes_before;
    out->bytes_after = status.bytes_after;
    out->records_removed = status.records_dropped;

    if (status.failure[0] == '\0')
        return 0;
    out->failure = arena_string(&r->arena, status.failure, strlen(status.failure));
    return out->failure ? 0 : -BUS_ERR_NO_MEMORY;
}

/** Handles one partition; its errors do not fail the request. */
static int
fill_partition(struct api_request *r, const struct topic_image *topic, int32_t partition,
    struct compact_topic_response_partition *out)
{
    const struct compact_topic_request *request = r->message;
    struct cached_log *log;
    int rc = request_get_readable_log(r, topic, partition, &log);
    if (rc == 0 && request->start)
        rc = log_request_compaction(log->log);
    out->partition = partition;
    out->error_code = request_error_code(r, rc);
    return rc == 0 ? fill_status(r, log->log, out) : 0;
}

/** Handles the partitions listed in the request, or all if it lists none. */
static int
fill_partitions(struct api_request *r, const struct topic_image *topic)
{
    const struct compact_topic_request *request = r->message;
    struct compact_topic_response *out = r->response;
    bool all = request->partitions_count == 0;
    int32_t count = all ? topic->partition_count : request->partitions_count;
    out->partitions =
        wire_array(&compact_topic_response_partition_schema, &r->arena, (size_t)count);
    if (!out->partitions)
        return -BUS_ERR_NO_MEMORY;

    int rc = 0;
    for (int32_t i = 0; rc == 0 && i < count; i++)
        rc = fill_partition(
            r, topic, all ? i : request->partitions[i], &out->partitions[out->partitions_count++]);
    return rc;
}

int
handle_compact_topic(struct api_request *r)
{
    const struct compact_topic_request *request = r->message;
    struct compact_topic_response *out = r->response;
    const struct topic_image *topic = request_find_topic(r, request->topic);
    int rc =
        topic ? check_request(r, topic, request->start) : request_missing_topic(r, request->topic);
    if (rc == 0)
        rc = check_partition_count(r, (size_t)request->partitions_count);
    out->error_code = request_error_code(r, rc);
    if (rc < 0) {
        out->error_message = request_error_text(r);
        return HANDLED_DONE;
    }

    rc = fill_partitions(r, topic);
    return rc < 0 ? rc : HANDLED_DONE;
}
