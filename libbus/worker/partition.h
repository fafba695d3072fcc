/* SPDX-License-Identifier: Apache-2.0
 * A worker's state of one partition. Records that a ShareFetch has acquired are *unread* until a
 * poll returns them, and are jobs from then on.
 *
 * Thread: any, with the worker's lock held. No function blocks.
 */
#ifndef WORKER_PARTITION_H
#define WORKER_PARTITION_H

#include "client/stall.h"
#include "worker/context.h"
#include "worker/jobs.h"

/** Consecutive unread offsets with the same delivery count. */
struct unread_range {
    int64_t first, end;
    int32_t deliveries;
};

/** What remains of one response or take. No fetch starts while the worker has unread records. */
struct unread {
    struct unread_range *ranges; /* owned; NULL if there is nothing */
    size_t at, count;            /* the ranges from `at` on remain */
    int64_t lock_end_ns;
    int32_t leader_epoch;
    bool runs_alone;   /* there is one record, beside which no other job may run */
    int64_t since_ns;  /* the last time that records arrived or were read */
    bool is_begun;     /* the reader is at these records, and has taken `batches` */
    bool is_from_page; /* they are read in place, but have no `location` */
    uint8_t *batches;  /* owned; NULL if the records are read in place, at `location` */
    size_t size;
    struct share_fetch_response_topic_partition_location location;
};

struct worker_partition {
    size_t slot;       /* its index in the context */
    const char *topic; /* borrowed from the subscription */
    struct uuid topic_id;
    int32_t index;
    int32_t leader;       /* -1: none, or the topic is deleted */
    int32_t leader_epoch; /* of the last records; before those, of the first metadata */
    int32_t sole_replica; /* -1 if there are several */

    bool is_listed;      /* the leader's session is known to fetch it */
    bool is_unconfirmed; /* acknowledgements were applied, but may not be stored */
    bool was_fetched;    /* so the next leader waits for the worker */
    bool is_near_limit;  /* of locks, as of the last records */
    bool must_claim;     /* nothing else is sent before that has succeeded */
    enum { NOT_LISTED, LISTED, LISTED_AND_SENT } request; /* its part in the session's request */
    enum { COMMIT_DONE, COMMIT_REQUESTED, COMMIT_SENT } commit;
    struct backoff backoff; /* delays its next listing */
    struct stall request_stall, read_stall;
    int64_t logged_alone_end; /* after the last offset that was logged as running alone, or 0 */

    struct worker_page *page; /* owned; see page.h; NULL if the worker fetches all records */
    struct unread unread;
    struct worker_partition *prev, *next; /* in the context's queue, if it has unread records */
    struct jobs jobs;
    struct partition_reader *reader; /* owned; only polls use it; NULL before the first records */
};

/** Returns a partition by the id of its topic, or NULL. */
struct worker_partition *worker_partition_find(
    const struct worker_context *context, const struct uuid *topic_id, int32_t index);

/** Adds the partitions of `topic`, an entry of the subscription, up to `count`. Returns 0 or
 * NO_MEMORY. */
int worker_partitions_add(struct worker_context *context, const char *topic, int32_t count);

/** Frees all partitions. Their records become invalid. */
void worker_partitions_free(struct worker_context *context);

/** Records the leader epoch in which the next records are acquired. */
void worker_partition_set_epoch(
    struct worker_context *context, struct worker_partition *partition, int32_t leader_epoch);

/** Queues the records that a response has acquired. Returns 0, NO_MEMORY or CORRUPT_MESSAGE. */
int worker_partition_add_unread(struct worker_context *context, struct worker_partition *partition,
    const struct share_fetch_response_topic_partition *acquired, int64_t now_ns);

/**
 * Makes a job of the unread offsets below `end`, which must be within the first range. After the
 * last ones, the partition leaves the queue. Returns the job, or NULL if out of memory.
 */
struct job *worker_partition_take_job(
    struct worker_context *context, struct worker_partition *partition, int64_t end);

/** Releases the unread records, if any. The delivery counts only for those below `failed_end`. */
void worker_partition_release_unread(struct worker_context *context,
    struct worker_partition *partition, int64_t failed_end, int64_t now_ns);

/** Forgets the unread records, if any. */
void worker_partition_drop_unread(
    struct worker_context *context, struct worker_partition *partition);

/** Records the result of a request for the partition, like stall_record(). */
void worker_partition_record_request(
    const struct worker_context *context, struct worker_partition *partition, int rc);

/** Records that no request can be sent, because the partition has no leader. */
void worker_partition_record_leaderless(
    const struct worker_context *context, struct worker_partition *partition);

/** Makes the next commit fail with `rc`. Keeps this thread's error text, which is the reason. */
void worker_partition_save_ack_error(
    struct worker_context *context, const struct worker_partition *partition, int rc);

/** Logs that acknowledgements have failed with `rc`, and makes the next commit fail. */
void worker_partition_fail_acks(
    struct worker_context *context, const struct worker_partition *partition, int rc);

#endif
