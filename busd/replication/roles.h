/* SPDX-License-Identifier: Apache-2.0
 * The roles of replicas, and the changes to their logs that a role needs.
 *
 * Thread: event loop.
 */
#ifndef REPLICATION_ROLES_H
#define REPLICATION_ROLES_H

#include "replication/replica_state.h"

/** Brings a replica up to date, as far as that needs no slow disk I/O. This is its task. */
void role_run(void *context);

/**
 * Opens the log, truncates it and changes its role, as needed. Frees the replica once its log is
 * unreplicated. Blocks: for the disk.
 */
void role_reconcile(struct replica *replica);

/** Reconciles the queued replicas for one time slice. This is reconcile_task. */
void role_reconcile_queued(void *context);

/** Notes that the metadata of a replica may have changed. */
void role_on_metadata_change(struct replica *replica);

/** Ends the role of a replica and frees it. Its log stays in the cache. */
void role_remove_replica(struct replica *replica);

/** Returns true if the replica has `role`, the metadata agrees, and its log has lost nothing. */
bool role_is(const struct replica *replica, enum replica_role role);

/** Makes the replica idle until it has left the ISR and the eligible replicas. */
void role_report_loss(struct replica *replica);

/** Logs err_text() as the reason why the replica cannot do `what`. */
void role_trace_error(struct replica *replica, const char *what);

/** Logs and reports that a partition continues with a log which may lack committed records. */
void role_report_unclean_election(
    struct replication *r, const struct topic_image *topic, int32_t partition);

#endif
