/* SPDX-License-Identifier: Apache-2.0
 * The values of fields in the requests of share groups (KIP-932).
 */
#ifndef PROTOCOL_SHARE_H
#define PROTOCOL_SHARE_H

/** MemberEpoch of ShareGroupHeartbeat, and ShareSessionEpoch. After INT32_MAX comes 1. */
enum { SHARE_EPOCH_OPEN = 0, SHARE_EPOCH_CLOSE = -1 };

/** ShareAcquireMode (KIP-1206). */
enum share_acquire_mode {
    SHARE_BATCH_OPTIMIZED = 0, /* may exceed MaxRecords to reach the end of a batch */
    SHARE_RECORD_LIMIT = 1,
};

/** AcknowledgeTypes. */
enum share_ack_type {
    SHARE_ACK_GAP = 0, /* there is no record at the offset */
    SHARE_ACK_ACCEPT = 1,
    SHARE_ACK_RELEASE = 2,
    SHARE_ACK_REJECT = 3,
    SHARE_ACK_RENEW = 4, /* restarts the lock (KIP-1222) */
};

/** The longest Reason of a release or a rejection. A longer one is truncated. */
enum { SHARE_REASON_BYTES_MAX = 255 };

/** How the header __dlq.errors.message begins. ": " and the worker's reason may follow. */
#define DEAD_LETTER_REJECTED "the record was rejected"
#define DEAD_LETTER_EXHAUSTED "the record has reached the delivery limit"

/** State of DescribeJobs. */
enum share_job_state {
    SHARE_JOB_RUNNING = 0,
    SHARE_JOB_DELAYED = 1,   /* it has failed, and waits for its delay to end */
    SHARE_JOB_RETRY_DUE = 2, /* it has failed, and waits for a worker */
    SHARE_JOB_DEAD = 3,      /* its dead letter is not written yet */
    SHARE_JOB_WAITING = 4,   /* it waits for a worker, whether or not it has failed */
};

/**
 * With SHARE_JOB_WAITING, the last entry of each partition has this DeliveryCount. It stands for
 * all records from its offset on, none of which was delivered. There may be no such record yet.
 */
enum { SHARE_JOB_TAIL = -1 };

/** The largest MaxJobs of DescribeJobs. */
enum { SHARE_JOBS_MAX = 1000 };

/** StartAt, in the order of the choices of share.auto.offset.reset. */
enum share_start { SHARE_START_LATEST = 0, SHARE_START_EARLIEST = 1 };

/** The TakeRow that withdraws a take page. */
enum { SHARE_PAGE_WITHDRAWN = -1 };

/** Purpose of ShareGroupHeartbeat: whose defaults the group gets. */
enum share_purpose { SHARE_PURPOSE_KAFKA = 0, SHARE_PURPOSE_QUEUE = 1, SHARE_PURPOSE_SERVICE = 2 };

/**
 * A worker that runs a job notices the end of its session within SHARE_RENEW_MS, and gives the job
 * up unless it can claim it within SHARE_CLAIM_MS. A new leader waits longer than both together.
 */
enum { SHARE_RENEW_MS = 500, SHARE_CLAIM_MS = 2000, SHARE_GRACE_MS = 3000 };

/**
 * A forwarded socket stays open while its network is down, so its worker may not notice the end of
 * its session. It therefore relies on a lock for at most SHARE_FORWARDED_LOCK_MS after a renewal,
 * and a leader waits longer than that for its claims.
 */
enum { SHARE_FORWARDED_LOCK_MS = 8000, SHARE_FORWARDED_GRACE_MS = 10000 };

/** How long after its last answer a worker queries whether its answers are stored (AcksStored). */
enum { SHARE_QUERY_MS = 200 };

#endif
