/* SPDX-License-Identifier: Apache-2.0
 * Appends batches of dead letters, or of scheduled jobs that are due, to the partitions that this
 * broker leads, as with acks=all.
 *
 * Thread: event loop. Blocks: like log_append().
 */
#ifndef SHARE_APPEND_H
#define SHARE_APPEND_H

#include "replication/call.h"

struct share_append;
struct share_deps;

/** The appends of a broker. The owner sets the borrowed members, and zeroes the rest. */
struct share_appends {
    const struct share_deps *deps;
    struct peer_calls *calls;
    struct share_append *uncommitted; /* owned; list */
    bool is_stopping;                 /* scheduled jobs are rejected */
};

/** Serves SHARE_CALL_APPEND. */
void share_appends_serve(struct share_appends *appends, struct peer_caller caller,
    const struct share_append_call *request);

/**
 * Returns true if scheduled jobs wait for their commit in a partition. If its leader changed now,
 * their mover would get an error, and would send them again.
 */
bool share_appends_have_jobs(
    const struct share_appends *appends, const struct uuid *topic_id, int32_t partition);

/** Rejects scheduled jobs from now on. Returns true once none waits for its commit. */
bool share_appends_prepare_stop(struct share_appends *appends);

/** Frees the appends that still wait for their commit, without responses. */
void share_appends_fini(struct share_appends *appends);

#endif
