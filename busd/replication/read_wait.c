/* SPDX-License-Identifier: Apache-2.0
 * Polls the leader of a partition until an offset is durable.
 */
#include "replication/read_wait.h"

#include "base/backoff.h"
#include "base/err.h"
#include "controller/controller.h"
#include "metadata/record.h"
#include "partition/log_cache.h"
#include "replication/component.h"
#include "storage/log/log.h"

#include <string.h>

enum {
    RETRY_MS_MIN = 1,
    RETRY_MS_MAX = 20,
    /* Between two flushes of a log for its readers. Every flush wears flash memory. */
    URGENT_INTERVAL_MS = 2,
    PATIENT_INTERVAL_MS = 100,
};

bool
read_wait_applies(const struct topic_image *topic)
{
    return topic && settings_bool(&topic->settings, TOPIC_FLUSH_ON_ACK) &&
           settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_DISK;
}

/** Returns like read_wait_check(). Registers the task if the wait has one. */
static int
check_as_leader(struct read_wait *wait, struct peer_calls *calls, const struct topic_image *topic)
{
    struct cached_log *log;
    struct log_bounds bounds;
    int rc = replication_get_leader_log(calls->replication, topic, wait->partition, &log);
    if (rc < 0 || (rc = log_bounds(log->log, &bounds)) < 0)
        return rc;

    /* A client may name an offset beyond the end of the log, which no flush would ever reach. */
    wait->offset = min_i64(wait->offset, bounds.end_offset);
    rc = replica_check_durable(log, &bounds, wait->offset);
    if (rc == REPLICA_PENDING && wait->task)
        wait_list_add(&log->commit_waiters, &wait->waiter, wait->task);
    return rc;
}

void
read_wait_serve(
    struct peer_calls *calls, struct peer_caller caller, const struct log_flush_call *request)
{
    const struct metadata_image *image = &calls->controller->image;
    const struct topic_image *topic = image_find_topic_by_id(image, &request->topic_id);
    const struct partition_info *p = topic ? image_find_partition(topic, request->partition) : NULL;
    struct read_wait wait = {.partition = request->partition, .offset = request->offset};
    int rc = p ? check_as_leader(&wait, calls, topic) : 0;

    /* In another epoch, the caller may not know yet that the log has lost records. */
    if (!p || image_leader_epoch(image, p) != request->leader_epoch)
        rc = err_set(BUS_ERR_NOT_LEADER_OR_FOLLOWER, "the partition's leader is changing");

    peer_call_respond(calls, caller, rc < 0 ? rc : 0,
        &(struct log_flush_result){.end_offset = wait.offset, .is_durable = rc == 0});
}

/** Starts or checks the call to another broker. Returns like read_wait_check(). */
static int
call_leader(struct read_wait *wait, struct peer_calls *calls, const struct partition_info *p,
    int64_t now_ms)
{
    const struct metadata_image *image = &calls->controller->image;
    int32_t leader = image_leader(image, p);
    const struct call_request request = {.type = LOG_CALL_FLUSH,
        .as.log_flush = {.topic_id = wait->topic_id,
            .partition = wait->partition,
            .leader_epoch = image_leader_epoch(image, p),
            .offset = wait->offset}};

    if (!wait->call.calls)
        wait->overdue_ms =
            now_ms + settings_int(&image->settings, BROKER_BROKER_SESSION_TIMEOUT_MS);
    int rc =
        wait->call.calls ? 0 : peer_call_start(calls, &wait->call, leader, &request, wait->task);
    if (rc == 0 && (rc = peer_call_check(&wait->call, leader)) == PEER_CALL_PENDING) {
        if (now_ms < wait->overdue_ms)
            return REPLICA_PENDING;
        /* The leader responds at once, so the connection is stuck. The call may still complete. */
        return err_set(BUS_ERR_BROKER_NOT_AVAILABLE, "broker %d does not respond", leader);
    }

    if (rc == 0) {
        wait->offset = min_i64(wait->offset, wait->call.response.log_flush.end_offset);
        rc = wait->call.response.log_flush.is_durable ? 0 : REPLICA_PENDING;
    }
    peer_call_end(&wait->call);
    return rc;
}

/** A follower, or a leader that is handing over, may know the result too. */
static bool
is_committed_here(const struct read_wait *wait, const struct peer_calls *calls)
{
    const struct cached_log *log =
        log_cache_find(calls->replication->options.cache, wait->topic_id.b, wait->partition);
    return log && log->replica && replica_committed_offset(log) >= wait->offset;
}

int
read_wait_check(struct read_wait *wait, struct peer_calls *calls, int64_t now_ms)
{
    const struct metadata_image *image = &calls->controller->image;
    /* No record lies below the offset 0, so there is nothing to wait for. */
    if (wait->is_finished || wait->offset <= 0)
        return 0;

    const struct topic_image *topic = image_find_topic_by_id(image, &wait->topic_id);
    const struct partition_info *p =
        read_wait_applies(topic) ? image_find_partition(topic, wait->partition) : NULL;

    /* `p` is NULL if the partition is deleted or promises no durability. A call that is in flight
     * (`call.calls`) is checked each time, but a new one starts only after the backoff. */
    int rc;
    if (!p || is_committed_here(wait, calls))
        rc = 0;
    else if (p->leader == image->local_node)
        rc = check_as_leader(wait, calls, topic);
    else if (wait->call.calls || now_ms >= wait->retry_ms)
        rc = call_leader(wait, calls, p, now_ms);
    else
        return REPLICA_PENDING;

    /* A pending call or a local flush wakes the task, so it needs only a slow poll. A remote leader
     * does not announce its flush, and is queried again after a short backoff. */
    wait->is_finished = rc == 0;
    if (wait->call.calls || wait->waiter.list) {
        wait->retry_ms = now_ms + PEER_CALL_POLL_MS;
    } else {
        wait->backoff_ms = backoff_next(wait->backoff_ms, RETRY_MS_MIN, RETRY_MS_MAX);
        wait->retry_ms = now_ms + wait->backoff_ms;
    }
    return rc;
}

void
read_wait_end(struct read_wait *wait)
{
    wait_list_remove(&wait->waiter);
    peer_call_end(&wait->call);
}

void
read_wait_hasten(struct peer_calls *calls, struct cached_log *log, int64_t offset,
    enum read_urgency urgency, int64_t now_ms)
{
    int64_t interval_ms = urgency == READ_URGENT ? URGENT_INTERVAL_MS : PATIENT_INTERVAL_MS;
    if (now_ms < log->flush.hasten_ms + interval_ms)
        return;
    log->flush.hasten_ms = now_ms;

    struct read_wait wait = {.partition = log->partition, .offset = offset};
    memcpy(wait.topic_id.b, log->topic_id, sizeof wait.topic_id.b);
    (void)read_wait_check(&wait, calls, now_ms);
    read_wait_end(&wait);
}
