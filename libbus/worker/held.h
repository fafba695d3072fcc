/* SPDX-License-Identifier: Apache-2.0
 * The answers of a server that wait for their replies.
 *
 * bus_reply() may only queue a reply, and an answer travels on another connection. If the answer
 * arrived first and the process died, the request would be finished without a reply. So the worker
 * *holds* the answer until the reply is in its log. For the leader, the job is still running: its
 * lock is renewed and claimed as before. For the application, it is answered.
 *
 * Thread: any, with the worker's lock held. No function blocks.
 */
#ifndef WORKER_HELD_H
#define WORKER_HELD_H

#include "worker/partition.h"

/**
 * Holds the answer to a running job if this process has a queued reply to it. Returns 1 if so, 0 if
 * the caller must set the answer now, or NO_MEMORY.
 */
int held_add(struct worker_context *context, struct worker_partition *partition, struct job *job,
    struct job_ack ack);

/** Sets the held answers whose replies are no longer queued, so that the next request has them. */
void held_release(struct worker_context *context, int64_t now_ns);

/** Marks the answers that are held now as part of a commit. Returns true if there are any. */
bool held_begin_commit(struct worker_context *context);

/** Returns true if an answer that held_begin_commit() has marked is still held. */
bool held_delays_commit(const struct worker_context *context);

/** Forgets all held answers. Their requests are delivered again. */
void held_clear(struct worker_context *context);

#endif
