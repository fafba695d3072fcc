/* SPDX-License-Identifier: Apache-2.0
 * Waits until records that a client has read are durable, wherever their leader is. A record is
 * readable during its flush, and its producer sends it again after a power loss. So an offset or an
 * acknowledgement that refers to it is confirmed only after this wait.
 *
 * Thread: event loop. Blocks: for the disk, if this broker leads and must open the log.
 */
#ifndef REPLICATION_READ_WAIT_H
#define REPLICATION_READ_WAIT_H

#include "replication/call.h"
#include "replication/replica.h"
#include "runtime/task.h"

struct topic_image;

/** The owner zeroes it, and sets the first members. It must not move until read_wait_end(). */
struct read_wait {
    struct task *task; /* borrowed */
    struct uuid topic_id;
    int32_t partition;
    int64_t offset;   /* after the last record; the wait lowers it to the end of the leader's log */
    bool is_finished; /* every further check returns 0; the first such check sets it */

    int64_t retry_ms, backoff_ms; /* monotonic */
    int64_t overdue_ms;           /* from then on, a pending call counts as an error */
    struct waiter waiter;
    struct peer_call call;
};

/** Returns true if a topic, which may be NULL, flushes. No other topic promises durability. */
bool read_wait_applies(const struct topic_image *topic);

/**
 * Returns 0 if the records are below replica_durable_end(), or if their topic is deleted or does
 * not flush. Otherwise returns REPLICA_PENDING after requesting the flushes, or the error for which
 * the leader cannot do so now. In both cases, check again when the task is woken, or at `retry_ms`.
 */
int read_wait_check(struct read_wait *wait, struct peer_calls *calls, int64_t now_ms);

/** Releases the task and the call. */
void read_wait_end(struct read_wait *wait);

/** Serves LOG_CALL_FLUSH. It responds at once, so that a hung disk collects no calls. */
void read_wait_serve(
    struct peer_calls *calls, struct peer_caller caller, const struct log_flush_call *request);

/** How often a reader may have a log flushed. */
enum read_urgency {
    READ_URGENT,  /* it waits for the very next record */
    READ_PATIENT, /* it collects records, or only queries an offset */
};

/**
 * Requests the flushes up to `offset` for a consumer that may read only durable records of a leader
 * or a follower. Does nothing if the last such request was too recent, so repeat it while waiting.
 */
void read_wait_hasten(struct peer_calls *calls, struct cached_log *log, int64_t offset,
    enum read_urgency urgency, int64_t now_ms);

#endif
