/* SPDX-License-Identifier: Apache-2.0
 * The answers that wait for records.
 *
 * bus_reply() may only queue a reply, and an answer travels on another connection. If the answer
 * arrived first and the process died, the request would be finished without a reply. So a server
 * *holds* the answer until the reply is in its log. For the leader, the job is still running: its
 * lock is renewed and claimed as before. For the application, it is answered.
 *
 * Any other worker holds an acceptance until the earlier records of its process are safe; see
 * client/outputs.h. If records have failed while the job ran, they may have been its result. The
 * acceptance then becomes a release, so that the job runs again. BUS_ACCEPT_EARLY is exempt,
 * because its job has no results yet, and must run at most once.
 *
 * Thread: any, with the worker's lock held. No function blocks.
 */
#ifndef WORKER_HELD_H
#define WORKER_HELD_H

#include "worker/partition.h"

/** Initializes the held answers of a new worker. */
void held_init(struct worker_context *context);

/** Sets the acknowledgement of a running job, or holds it if necessary. Returns 0 or NO_MEMORY. */
int held_set_ack(struct worker_context *context, struct worker_partition *partition,
    struct job *job, struct job_ack ack, int64_t now_ns);

/**
 * Sets the held answers that no longer wait, so that the next request has them. Call it before a
 * poll takes new jobs, which an earlier loss of records must not concern.
 */
void held_release(struct worker_context *context, int64_t now_ns);

/** Returns true if so many acceptances are held that the worker must take no further job. */
bool held_is_full(const struct worker_context *context);

/** Makes the held acceptances wait no longer than their flush takes. */
void held_expedite(const struct worker_context *context);

/** Marks the answers that are held now as part of a commit. Returns true if there are any. */
bool held_begin_commit(struct worker_context *context);

/** Returns true if an answer that held_begin_commit() has marked is still held. */
bool held_delays_commit(const struct worker_context *context);

/** Forgets all held answers. Their requests are delivered again. */
void held_clear(struct worker_context *context);

#endif
