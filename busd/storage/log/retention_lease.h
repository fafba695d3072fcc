/* SPDX-License-Identifier: Apache-2.0
 * Retention leases. A memory topic that is bounded by its size deletes no record that a lease
 * covers; its writers wait instead. Leases are not stored, and other logs ignore them.
 *
 * Thread: any. Blocks: briefly.
 */
#ifndef STORAGE_LOG_RETENTION_LEASE_H
#define STORAGE_LOG_RETENTION_LEASE_H

#include <stdbool.h>
#include <stdint.h>

struct log;

struct retention_lease {
    int64_t id;     /* random, so that only its owner can change the lease */
    int64_t offset; /* the first one to keep */
    int64_t end_ms; /* monotonic; 0 removes the lease */
};

/** Adds a lease, or replaces the one with its id. Returns 0, LIMIT_REACHED or NO_MEMORY. */
int log_set_retention_lease(struct log *log, const struct retention_lease *lease);

/** Returns true if the log can get no further segment until a lease advances or ends. */
bool log_is_blocked_by_lease(struct log *log);

/**
 * Returns true for a follower whose leader may have leases. It deletes only what the leader has
 * deleted, because it may have to take over. Requires log->mutex.
 */
bool log_follows_leases(const struct log *log);

/** Returns the first offset that a lease covers, or INT64_MAX. Requires log->mutex. */
int64_t log_leased_offset(const struct log *log);

/**
 * Gets log_leased_offset(), and takes log->mutex for that. Returns false after a restart, while
 * requesters may have yet to renew their leases.
 */
bool log_get_leased_offset(struct log *log, int64_t *offset);

/** Returns the initial log->leases, or NULL if out of memory. */
struct lease_table *lease_table_new(void);

/** Frees a table, which may be NULL. */
void lease_table_free(struct lease_table *leases);

#endif
