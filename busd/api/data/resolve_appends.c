/* SPDX-License-Identifier: Apache-2.0
 * ResolveAppends: tells a direct writer which of its batches of one leader epoch are committed; see
 * producer/direct/append_outcome.h in libbus. A response must stay true through every later clean
 * election, because the writer sends the other batches again. A writer whose Produce requests were
 * acknowledged before their flush confirms that flush in the same way; see
 * producer/broker/broker_flush.h.
 *
 * The request is never parked, since that would hold up the client's other partitions. The client
 * repeats it instead.
 */
#include "api/data/early_acks.h"
#include "api/request/checks.h"
#include "api/request/handlers.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/math.h"
#include "metadata/image.h"
#include "partition/log_cache.h"
#include "record/batch_header.h"
#include "replication/replica.h"
#include "storage/log/log.h"
#include "storage/log/replica/replica.h"

enum { CHECK_BYTES_MAX = 1 << 20 }; /* of the log, read for one request */

static int
not_committed_error(void)
{
    return err_set(BUS_ERR_OFFSET_NOT_AVAILABLE, "the leader is still waiting for its followers");
}

/** Resolves appends of the current epoch, which outlasted their shm generation. None is lost. */
static int
resolve_current_epoch(
    struct api_request *r, struct cached_log *log, const struct log_bounds *bounds)
{
    const struct resolve_appends_request *request = r->message;
    struct resolve_appends_response *out = r->response;
    if (request->end_offset > bounds->end_offset)
        return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE, "the log ends at offset %lld, before %lld",
            (long long)bounds->end_offset, (long long)request->end_offset);

    /* A client that only follows the background flush must not cause flushes of its own. */
    bool is_unflushed =
        bounds->durable_offset < request->end_offset && bounds->state == SHM_STATE_OPEN;
    if (request->only_checks && is_unflushed && replica_is_unreplicated(log))
        return err_set(BUS_ERR_OFFSET_NOT_AVAILABLE, "the records have not been flushed yet");

    int rc = replica_check_commit(log, request->leader_epoch, request->end_offset);
    if (rc != 0)
        return rc < 0 ? rc : not_committed_error();

    out->end_offset = request->end_offset;
    out->last_epoch = request->leader_epoch;
    return 0;
}

/** Finds the epoch of the batch that holds `offset`, or -1 if it has been removed. */
static int
find_epoch_at(struct log *log, int64_t offset, int32_t *leader_epoch)
{
    struct log_read_options options = {
        .offset = offset, .max_bytes = 1, .isolation = LOG_READ_END, .at_least_one = true};
    struct log_slice slice;
    int32_t found = -1;

    /* Find the epoch first, and then check that the batch still exists. In the other order, a batch
     * that is removed in between would be given the epoch of its successor. */
    int rc = log_find_epoch(log, offset, &found);
    if (rc == 0)
        rc = log_read(log, &options, &slice);

    *leader_epoch = -1;
    if (rc == -BUS_ERR_CORRUPT_MESSAGE) { /* the table of epochs still knows it */
        int64_t epoch_end_offset;
        *leader_epoch = log_epoch_of(log, offset, &epoch_end_offset);
        return 0;
    }

    if (rc < 0)
        return rc == -BUS_ERR_OFFSET_OUT_OF_RANGE ? 0 : rc;
    if (slice.bytes > 0 && slice.first_offset <= offset)
        *leader_epoch = found;
    log_slice_release(&slice);
    return 0;
}

/** Resolves appends of an earlier epoch: those below that epoch's end in this log have survived. */
static int
resolve_ended_epoch(struct api_request *r, struct cached_log *log)
{
    const struct resolve_appends_request *request = r->message;
    struct resolve_appends_response *out = r->response;
    struct log_epoch_end end;

    /* The end of the epoch must be final. With too small an ISR, or before this leader's epoch is
     * committed, a replica that still has the truncated batches could be elected, and the writer's
     * retries would duplicate them. */
    int rc = replica_check_append(log, true);
    if (rc == 0 && !replica_is_epoch_committed(log))
        rc = not_committed_error();
    if (rc == 0)
        rc = log_find_epoch_end(log->log, request->leader_epoch, &end);
    if (rc < 0)
        return rc;

    /* A partition that has just become unreplicated may not have flushed those records yet. */
    if (end.end_offset < 0 ||
        (rc = replica_check_commit(log, log_options(log->log)->leader_epoch, end.end_offset)) != 0)
        return rc < 0 ? rc : not_committed_error();

    out->end_offset = end.end_offset;
    out->last_epoch = -1;
    return end.end_offset > 0 ? find_epoch_at(log->log, end.end_offset - 1, &out->last_epoch) : 0;
}

/** Ends the read, and so the checked offsets, with the first placeholder. */
static bool
stop_at_placeholder(void *context, const struct batch_header *header)
{
    struct resolve_appends_response *out = context;
    if (!batch_is_placeholder(header))
        return true;
    out->lost_count = batch_next_offset(header) - header->base_offset;
    return false;
}

/**
 * Reads the first of the batches in doubt. Their offsets are committed, but the followers may have
 * received a placeholder for one that was corrupt.
 */
static int
check_batches(struct api_request *r, const struct cached_log *log)
{
    const struct resolve_appends_request *request = r->message;
    struct resolve_appends_response *out = r->response;
    struct log_bounds bounds;
    struct log_slice slice;
    int rc = log_bounds(log->log, &bounds);
    if (rc < 0)
        return rc;

    struct log_read_options options = {.offset = max_i64(request->base_offset, bounds.start_offset),
        .max_bytes = CHECK_BYTES_MAX,
        .isolation = LOG_READ_END,
        .at_least_one = true,
        .on_batch = stop_at_placeholder,
        .context = out};
    if (options.offset >= out->end_offset)
        return 0;

    rc = log_read(log->log, &options, &slice);
    if (slice.next_offset > options.offset)
        out->checked_offset = slice.next_offset;
    log_slice_release(&slice);
    if (rc != -BUS_ERR_CORRUPT_MESSAGE)
        return rc;

    /* A corrupt range counts as lost only if its end is known and no replica can repair it. */
    if (out->checked_offset < 0 || replica_expects_repair(log, options.offset))
        return err_set(BUS_ERR_OFFSET_NOT_AVAILABLE, "the batch is being repaired");
    out->lost_count = out->checked_offset - options.offset;
    return 0;
}

static int
resolve(struct api_request *r)
{
    const struct resolve_appends_request *request = r->message;
    const struct topic_image *topic = request_find_topic_by_id(r, &request->topic_id);
    struct cached_log *log;
    struct log_bounds bounds;
    if (!topic)
        return -BUS_ERR_UNKNOWN_TOPIC_ID;
    if (request->leader_epoch < 0 || request->end_offset < 0)
        return err_set(BUS_ERR_INVALID_REQUEST, "the leader epoch or the end offset is negative");

    /* A writer that has just lost its permission may still learn what became of its records. */
    int rc = check_topic_id(r, topic);
    if (rc == 0)
        rc = request_get_log(r, topic, request->partition, &log);
    if (rc == 0)
        rc = log_bounds(log->log, &bounds);
    if (rc < 0)
        return rc;

    if (request->leader_epoch > bounds.leader_epoch)
        return err_set(BUS_ERR_UNKNOWN_LEADER_EPOCH, "leader epoch %d is newer than this broker's",
            request->leader_epoch);
    rc = request->leader_epoch == bounds.leader_epoch ? resolve_current_epoch(r, log, &bounds)
                                                      : resolve_ended_epoch(r, log);
    return rc < 0 ? rc : check_batches(r, log);
}

int
handle_resolve_appends(struct api_request *r)
{
    const struct resolve_appends_request *request = r->message;
    struct resolve_appends_response *out = r->response;
    out->checked_offset = -1;
    r->can_pipeline = true;

    int rc = resolve(r);
    if (rc < 0) {
        out->error_code = request_error_code(r, rc);
        out->error_message = request_error_text(r);
    }

    const struct early_ack_key key = {request->topic_id, request->partition, request->leader_epoch};
    if (rc == 0)
        early_acks_remove(r->session, &key, out->end_offset);
    else if (rc == -BUS_ERR_UNKNOWN_TOPIC_ID)
        early_acks_remove(r->session, &key, INT64_MAX);
    return HANDLED_DONE;
}
