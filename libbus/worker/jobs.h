/* SPDX-License-Identifier: Apache-2.0
 * The jobs of one partition: the offsets that the worker has locked and read, from then until their
 * acknowledgements are sent.
 *
 * A job has an id, because an offset does not identify a delivery: the same worker may get it
 * again, and after a fail-over it may even name another record. Thread: one at a time. No function
 * blocks.
 */
#ifndef WORKER_JOBS_H
#define WORKER_JOBS_H

#include "protocol/arena.h"
#include "protocol/messages.h"
#include "protocol/share.h"

/** What the leader is to do with the offsets of a job. */
struct job_ack {
    enum share_ack_type type;
    int32_t delay_ms; /* of a release; 0 for the backoff of the group */
    bool is_unseen;   /* a release that does not count as a delivery */
};

struct job {
    uint64_t id;
    int64_t first, end;  /* one record, or offsets that the application has not got */
    int64_t lock_end_ns; /* by this host's clock, and so slightly later than at the leader */
    bool has_ack;        /* `ack` has yet to be sent */
    struct job_ack ack;
};

/** Empty when zeroed. */
struct jobs {
    struct job *items; /* owned; by ascending id */
    size_t count, capacity;
    size_t ack_count;      /* jobs with `has_ack` */
    int64_t first_ack_ns;  /* if there are any: since when the oldest has waited */
    bool may_have_renewal; /* among them */
};

/** Returns true if the application has yet to accept, release or reject the job. */
static inline bool
job_is_running(const struct job *job)
{
    return !job->has_ack || job->ack.type == SHARE_ACK_RENEW;
}

/** Appends a job, whose id must be the highest. Returns its place, or NULL if out of memory. */
struct job *jobs_add(struct jobs *jobs, const struct job *job);

/** Returns the job with an id, or NULL. */
struct job *jobs_find(const struct jobs *jobs, uint64_t id);

/** Sets the acknowledgement of a running job. */
void jobs_set_ack(struct jobs *jobs, struct job *job, struct job_ack ack, int64_t now_ns);

/**
 * Moves the acknowledgements into a request, with memory from `arena`. Keeps only the running jobs
 * whose locks have not ended. Returns 0 or NO_MEMORY.
 */
int jobs_take_acks(struct jobs *jobs, int64_t now_ns, struct arena *arena,
    struct share_fetch_request_topic_partition *request);

/** Forgets all jobs, and frees their memory. */
void jobs_clear(struct jobs *jobs);

#endif
