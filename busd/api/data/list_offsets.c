/* SPDX-License-Identifier: Apache-2.0
 * ListOffsets: looks up the start and end offsets of partitions, and offsets by timestamp.
 *
 * The first pass over the partitions finds the offsets. A lookup by timestamp takes several visits,
 * and may search a batch on the validator thread. If a Kafka client with read_committed would get
 * an offset that is not durable, a second pass waits for the flushes; see "records that are read
 * before their flush" in docs/design/replication.md.
 */
#include "api/data/isolation.h"
#include "api/request/checks.h"
#include "api/request/denial.h"
#include "api/request/handlers.h"
#include "api/request/metadata_topic.h"
#include "api/request/partition_iter.h"
#include "api/request/request_job.h"
#include "base/err.h"
#include "base/math.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "protocol/wire.h"
#include "replication/read_wait.h"
#include "replication/replica.h"
#include "storage/log/log.h"

#include <stdlib.h>

/** Negative timestamps with a special meaning. */
enum {
    AT_LATEST = -1,
    AT_EARLIEST = -2,
    AT_MAX_TIMESTAMP = -3,           /* since version 7 */
    AT_EARLIEST_LOCAL = -4,          /* since version 8; all storage is local */
    AT_LATEST_TIERED = -5,           /* since version 9; there is no tiered storage */
    AT_EARLIEST_PENDING_UPLOAD = -6, /* since version 11; also for tiered storage */
};

enum { NOT_AVAILABLE_FROM_VERSION = 5 }; /* first version with OFFSET_NOT_AVAILABLE */

enum {
    FLUSH_POLL_MS = 5,
    FLUSH_WAIT_MS = 2000, /* for a whole request; well below the timeouts of clients */
};

/** A lookup by timestamp. */
struct lookup_job {
    struct request_job job; /* must be first */
    struct time_lookup *lookup;
    bool needs_scan;
};

struct listing {
    struct partition_iter iter; /* must be first */
    struct lookup_job *job;     /* for the current partition; may be NULL */
    int64_t expires_ms;         /* of the wait for flushes; 0 if no offset needs one */
};

enum { LOOKUP_PENDING = 1 }; /* the partition will be visited again */

static void
run_lookup(struct async_job *job)
{
    time_lookup_scan(((struct lookup_job *)job)->lookup);
}

static void
free_lookup(struct async_job *job)
{
    time_lookup_free(&((struct lookup_job *)job)->lookup);
    free(job);
}

static void
end_lookup(struct api_request *r)
{
    struct listing *l = r->state;
    if (l->job)
        request_job_release(&l->job->job);
    l->job = NULL;
}

/** Advances the lookup of the current partition. Returns 0, LOOKUP_PENDING or an error. */
static int
find_time(struct api_request *r, struct log *log, int64_t timestamp, struct timestamp_offset *found)
{
    struct listing *l = r->state;
    if (!l->job && (l->job = malloc(sizeof *l->job)))
        *l->job = (struct lookup_job){.job.job = {.run = run_lookup, .free = free_lookup},
            .lookup = time_lookup_new(timestamp)};
    struct lookup_job *job = l->job;
    if (!job || !job->lookup)
        return err_no_memory();

    const struct list_offsets_request *request = r->message;
    if (request->isolation_level == ISOLATION_READ_COMMITTED)
        time_lookup_set_isolation(job->lookup, LOG_READ_STABLE);

    /* If the last step has left a batch to search, the validator thread does that first. */
    int rc = job->needs_scan ? request_job_run(r, &job->job) : 0;
    if (rc == REQUEST_JOB_PENDING) {
        partition_iter_retry(r, REQUEST_JOB_POLL_MS);
        return LOOKUP_PENDING;
    }

    if (rc == 0)
        rc = time_lookup_step(job->lookup, log, found);
    if (rc <= 0)
        return rc;

    job->needs_scan = rc == TIME_LOOKUP_NEEDS_SCAN;
    partition_iter_retry(r, 0);
    return LOOKUP_PENDING;
}

static int
find_latest(
    const struct api_request *r, const struct log_bounds *bounds, struct timestamp_offset *found)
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
find_earliest(struct log *log, const struct log_bounds *bounds, struct timestamp_offset *found)
{
    found->offset = bounds->start_offset;
    /* A client needs the offset even if the first batch is unreadable, in order to seek past it. */
    if (log_find_epoch(log, found->offset, &found->leader_epoch) < 0)
        found->leader_epoch = -1;
    return 0;
}

static int
find_special_offset(
    struct api_request *r, struct log *log, int64_t timestamp, struct timestamp_offset *found)
{
    struct log_bounds bounds;
    int rc = log_bounds(log, &bounds);
    if (rc < 0)
        return rc;

    /* Each special timestamp is valid from the version in which Kafka introduced it. All records
     * are local, so the earliest local offset is simply the earliest one. */
    int16_t version = r->header.api_version;
    *found = (struct timestamp_offset){.offset = -1, .timestamp = -1, .leader_epoch = -1};
    if (timestamp == AT_LATEST)
        return find_latest(r, &bounds, found);
    if (timestamp == AT_EARLIEST || (timestamp == AT_EARLIEST_LOCAL && version >= 8))
        return find_earliest(log, &bounds, found);
    if (timestamp == AT_MAX_TIMESTAMP && version >= 7)
        return find_time(r, log, TIME_LOOKUP_MAX, found);
    /* Without tiered storage these offsets do not exist, which the response reports as -1. */
    if ((timestamp == AT_LATEST_TIERED && version >= 9) ||
        (timestamp == AT_EARLIEST_PENDING_UPLOAD && version >= 11))
        return 0;

    return err_set(BUS_ERR_UNSUPPORTED_VERSION,
        "ListOffsets version %d does not support the special timestamp %lld", version,
        (long long)timestamp);
}

static int
not_available(const struct api_request *r, const struct cached_log *log)
{
    return err_set(r->header.api_version >= NOT_AVAILABLE_FROM_VERSION
                       ? BUS_ERR_OFFSET_NOT_AVAILABLE
                       : BUS_ERR_LEADER_NOT_AVAILABLE,
        "topic %s partition %d has a new leader, whose followers have not caught up yet",
        log_options(log->log)->topic, log->partition);
}

/**
 * Rejects a result that depends on the high watermark of a new leader, which may still be below the
 * one that its predecessor reported (KIP-207). That includes a timestamp that was not found, since
 * its record may lie just above the high watermark.
 */
static int
check_high_watermark(const struct api_request *r, struct cached_log *log, int64_t timestamp,
    const struct timestamp_offset *found)
{
    bool depends = timestamp == AT_LATEST || timestamp == AT_MAX_TIMESTAMP ||
                   (timestamp >= 0 && found->offset < 0);
    const struct list_offsets_request *request = r->message;
    bool is_durable = request->isolation_level == ISOLATION_READ_DURABLE;
    if (!depends || (is_durable ? replica_is_epoch_committed(log) : replica_is_hw_current(log)))
        return 0;
    return not_available(r, log);
}

/** Returns `offset` if it is durable. Otherwise requests its flush, and returns the durable end, or
 * an error. */
static int64_t
flush_up_to(struct api_request *r, struct cached_log *log, int64_t offset)
{
    struct log_bounds bounds;
    int rc = log_bounds(log->log, &bounds);
    if (rc < 0)
        return rc;

    int64_t end_offset = max_i64(replica_durable_end(log, &bounds), bounds.start_offset);
    if (offset > end_offset)
        read_wait_hasten(r->api->deps.calls, log, offset, READ_PATIENT, request_now_ms(r));
    return min_i64(offset, end_offset);
}

/**
 * A leader that is cut off does not learn that it was replaced. Its offsets still serve the
 * consumers and the operator of its host, but not a client that needs every acknowledged record.
 */
static int
check_lease(const struct api_request *r, const struct cached_log *log)
{
    const struct list_offsets_request *request = r->message;
    bool needs_lease = request->needs_lease && r->session->listener_kind == API_LISTENER_UNIX;
    if (needs_lease && replica_check_append(log, false) < 0)
        return err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "the lease of the leader has ended");
    return 0;
}

/**
 * `busctl topic list` requests the offsets of all topics that it sees. Those may include topics
 * that the client may only write, which is no reason to log a denial. A client cannot use this to
 * probe for hidden topics in silence.
 */
static int
check_may_see_offsets(const struct api_request *r, const struct topic_image *topic)
{
    const struct list_offsets_request *request = r->message;
    bool is_listing = request->is_optional && r->session->listener_kind == API_LISTENER_UNIX;
    if (is_listing && !request_may_see_offsets(r, topic) && request_may_describe(r, topic))
        return deny_listed_offsets(r, topic->name);
    return check_topic_describe(r, topic);
}

static int
find_offset(struct api_request *r, const struct topic_image *topic,
    const struct list_offsets_request_topic_partition *requested, struct timestamp_offset *found)
{
    const struct list_offsets_request *request = r->message;
    struct listing *l = r->state;
    struct cached_log *log;

    int rc = check_may_see_offsets(r, topic);
    if (rc == 0)
        rc = request_get_log(r, topic, requested->partition_index, &log);
    if (rc == 0)
        rc = check_leader_epoch(
            r, topic, requested->partition_index, requested->current_leader_epoch);
    if (rc == 0)
        rc = check_lease(r, log);
    if (rc < 0)
        return rc;

    rc = requested->timestamp < 0 ? find_special_offset(r, log->log, requested->timestamp, found)
                                  : find_time(r, log->log, requested->timestamp, found);

    /* Only request the flush here. Setting expires_ms makes the second pass wait for it. */
    if (rc == 0 && isolation_awaits_flush(r, request->isolation_level) &&
        flush_up_to(r, log, found->offset) != found->offset)
        l->expires_ms = request_now_ms(r) + FLUSH_WAIT_MS;

    return rc != 0 ? rc : check_high_watermark(r, log, requested->timestamp, found);
}

static int
find_in_history(struct api_request *r, const struct list_offsets_request_topic_partition *requested,
    struct timestamp_offset *found)
{
    struct history *history;
    int rc = metadata_topic_open(r, requested->partition_index, &history);
    if (rc < 0)
        return rc;

    *found = (struct timestamp_offset){.offset = -1, .timestamp = -1, .leader_epoch = -1};
    if (requested->timestamp == AT_LATEST)
        found->offset = history->end_offset;
    if (requested->timestamp == AT_EARLIEST || requested->timestamp == AT_EARLIEST_LOCAL)
        found->offset = history->start_offset;
    return requested->timestamp < 0 ? 0 : history_find_time(history, requested->timestamp, found);
}

static int
find_by_name(struct api_request *r, const char *name,
    const struct list_offsets_request_topic_partition *requested, struct timestamp_offset *found)
{
    if (metadata_topic_matches(name, NULL))
        return find_in_history(r, requested, found);
    const struct topic_image *topic = request_find_topic(r, name);
    return topic ? find_offset(r, topic, requested, found) : request_missing_topic(r, name);
}

/**
 * Fills the response of version 0, a descending list of offsets from which a consumer misses no
 * record of the requested time or later. Kafka listed the starts of segments; this has the exact
 * offset, and then the start of the log.
 */
static int
list_old_style(struct api_request *r, const char *name,
    const struct list_offsets_request_topic_partition *requested,
    const struct timestamp_offset *found, struct list_offsets_response_topic_partition *out)
{
    struct list_offsets_request_topic_partition query = *requested;
    struct timestamp_offset exact = *found, start;

    /* If no record is as new as the requested time, the consumer starts at the end. */
    query.timestamp = AT_LATEST;
    int rc = exact.offset < 0 ? find_by_name(r, name, &query, &exact) : 0;
    query.timestamp = AT_EARLIEST;
    if (rc == 0)
        rc = find_by_name(r, name, &query, &start);
    if (rc < 0 || requested->max_num_offsets < 1)
        return rc;

    int64_t *offsets = arena_array(&r->arena, 2, sizeof *offsets);
    if (!offsets)
        return err_no_memory();
    offsets[0] = exact.offset;
    offsets[1] = start.offset;
    out->old_style_offsets = offsets;
    out->old_style_offsets_count =
        requested->max_num_offsets > 1 && start.offset < exact.offset ? 2 : 1;
    return 0;
}

static int32_t
count_partitions(const struct api_request *r, int32_t topic)
{
    const struct list_offsets_request *request = r->message;
    return request->topics[topic].partitions_count;
}

static int
begin_topic(struct api_request *r, int32_t topic)
{
    const struct list_offsets_request *request = r->message;
    struct list_offsets_response *out = r->response;
    struct list_offsets_response_topic *entry = &out->topics[out->topics_count++];
    entry->name = request->topics[topic].name;
    entry->partitions_count = request->topics[topic].partitions_count;
    entry->partitions = wire_array(
        &list_offsets_response_topic_partition_schema, &r->arena, (size_t)entry->partitions_count);
    return entry->partitions ? 0 : -BUS_ERR_NO_MEMORY;
}

static void
visit_partition(struct api_request *r, int32_t topic, int32_t partition)
{
    const struct list_offsets_request *request = r->message;
    const struct list_offsets_request_topic *requested = &request->topics[topic];
    struct list_offsets_response *out = r->response;
    struct list_offsets_response_topic_partition *entry = &out->topics[topic].partitions[partition];

    struct timestamp_offset found;
    int rc = find_by_name(r, requested->name, &requested->partitions[partition], &found);
    if (rc == LOOKUP_PENDING)
        return;

    end_lookup(r);
    if (rc == 0 && r->header.api_version == 0)
        rc = list_old_style(r, requested->name, &requested->partitions[partition], &found, entry);

    entry->partition_index = requested->partitions[partition].partition_index;
    entry->error_code = request_error_code(r, rc);
    if (rc < 0)
        return;
    entry->offset = found.offset;
    entry->timestamp = found.timestamp;
    entry->leader_epoch = found.leader_epoch;
}

/**
 * Waits until the offset in the response is durable: a consumer that started there would otherwise
 * skip the records that reuse offsets after a power loss.
 */
static void
await_partition(struct api_request *r, int32_t topic, int32_t partition)
{
    const struct listing *l = r->state;
    struct list_offsets_response *out = r->response;
    struct list_offsets_response_topic_partition *entry = &out->topics[topic].partitions[partition];
    const struct topic_image *image = request_find_topic(r, out->topics[topic].name);
    struct cached_log *log;
    if (!image || entry->offset <= 0)
        return;

    int rc = request_get_log(r, image, entry->partition_index, &log);
    int64_t offset = rc < 0 ? rc : flush_up_to(r, log, entry->offset);
    if (offset == entry->offset)
        return;

    if (offset >= 0 && request_now_ms(r) < l->expires_ms) {
        partition_iter_retry(r, FLUSH_POLL_MS);
        return;
    }

    /* The wait has failed or timed out. After a timeout, respond with the durable end, so that the
     * consumer starts earlier. A new leader does not know that end until its epoch is committed. */
    if (offset >= 0 && !replica_is_epoch_committed(log))
        offset = not_available(r, log);
    if (offset < 0)
        entry->error_code = request_error_code(r, (int)offset);
    entry->offset = max_i64(offset, -1);
    entry->timestamp = -1;
}

/**
 * Starts the second pass, if needed. The first has requested all flushes, so they run in parallel.
 */
static int
await_flushes(struct api_request *r)
{
    static const struct partition_iter_ops ops = {
        .count = count_partitions, .visit = await_partition};
    const struct listing *l = r->state;
    return l->expires_ms ? partition_iter_run(r, &ops, l->iter.topics) : HANDLED_DONE;
}

int
handle_list_offsets(struct api_request *r)
{
    static const struct partition_iter_ops ops = {.count = count_partitions,
        .begin = begin_topic,
        .visit = visit_partition,
        .end = await_flushes};
    const struct list_offsets_request *request = r->message;
    struct list_offsets_response *out = r->response;
    out->topics =
        wire_array(&list_offsets_response_topic_schema, &r->arena, (size_t)request->topics_count);
    r->state = arena_alloc(&r->arena, sizeof(struct listing));
    if (!out->topics || !r->state)
        return -BUS_ERR_NO_MEMORY;

    r->end = end_lookup;
    return partition_iter_run(r, &ops, request->topics_count);
}
