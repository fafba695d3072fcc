/* SPDX-License-Identifier: Apache-2.0
 * Flow control. While a requester is in use, it has a retention lease on each partition of the
 * requests and on its partition of the replies, so writers wait instead of overwriting them.
 *
 * A thread renews the leases. If the application is not polling, the thread also reads the replies,
 * so that a slow requester delays no other. It ends the leases after a second without requests.
 * A call that fails is repeated at the next renewal; requests go on meanwhile.
 *
 * Thread: the application's, with no lock held, except where noted.
 */
#ifndef REQREP_LEASES_H
#define REQREP_LEASES_H

#include "reqrep/requester.h"

/** Starts the thread. Returns 0 or SYSTEM. Blocks: no. */
int leases_start(struct bus_requester *self);

/** Acquires the leases, and reads the leader's clock. Blocks: like service_call_leader(). */
void leases_acquire(struct bus_requester *self);

/** Records that a request is at `offset` of partition `index`. Needs `lock` held. Blocks: no. */
void leases_record_delivery(struct bus_requester *self, int32_t index, int64_t offset);

/**
 * Returns true if this host's wall clock has been set since the leader's was read. The leader's may
 * have moved with it or not, so a new deadline could be in its past. Needs `lock` held.
 * Blocks: no.
 */
bool leases_clock_has_stepped(const struct bus_requester *self);

/** Reads the leader's clock again, after leases_acquire(). Blocks: like service_call_leader(). */
void leases_measure_clock(struct bus_requester *self);

/** Ends the leases and the thread, if it runs. Blocks: like service_call_leader(). */
void leases_stop(struct bus_requester *self);

#endif
