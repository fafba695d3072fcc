/* SPDX-License-Identifier: Apache-2.0
 * The lease of a lock: a member of the lock's group, with its own thread and connection.
 *
 * A *tenure* is an unbroken time in which the member owns the partition of the table "locks". After
 * a tenure, the member waits for another one, unless the application has claimed it. The lease is
 * then lost for good. The member falls silent instead of leaving, because the application may still
 * be using the time that it was promised.
 *
 * Thread: any, except for lease_close().
 */
#ifndef LOCK_LEASE_H
#define LOCK_LEASE_H

#include "client/bus.h"

struct lease;

enum lease_state {
    LEASE_PENDING, /* the member has the partition, but must renew it before it can begin work */
    LEASE_WAITING, /* the coordinator's last response says that another member has the partition */
    LEASE_GRANTED, /* the member has a tenure with enough time left to begin work */
};

/**
 * Starts a member for the lock `name`, whose ttl is `session.timeout.ms`. `bus` is borrowed until
 * the close. Returns 0, NO_MEMORY or SYSTEM. Blocks: no.
 */
int lease_open(
    struct bus *bus, const char *name, const struct settings *settings, struct lease **lease);

/**
 * Waits up to `wait_ms` for LEASE_GRANTED, and gets the number of that tenure. Returns an enum
 * lease_state, or the error with which the coordinator has rejected the member for good. Until the
 * first response, and after a failed heartbeat, fails with COORDINATOR_NOT_AVAILABLE or
 * LIMIT_REACHED, and names the cause.
 */
int lease_await(struct lease *lease, int64_t wait_ms, uint64_t *tenure);

/** Gives a tenure to the application. Returns false if it is no longer granted. Blocks: no. */
bool lease_claim(struct lease *lease, uint64_t tenure);

/** Returns the remaining time of the claimed tenure, or 0 if there is none. Blocks: no. */
int lease_remaining_ms(struct lease *lease);

/**
 * Leaves the group, and frees the lease. Returns 0, or FENCED_MEMBER_EPOCH if the lease was lost.
 * Blocks: until the thread has ended, and then up to `timeout_ms`.
 */
int lease_close(struct lease **lease, int64_t timeout_ms);

#endif
