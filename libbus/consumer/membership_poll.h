/* SPDX-License-Identifier: Apache-2.0
 * A member's work inside bus_poll().
 */
#ifndef CONSUMER_MEMBERSHIP_POLL_H
#define CONSUMER_MEMBERSHIP_POLL_H

#include "consumer/membership.h"

/**
 * Performs the application's part of a rebalance, and automatic commits. Returns 0, 1 if nothing
 * may be read now, or a negative error if the member is not in the group. Lowers `until_ns` to when
 * it must be called again. Thread: owner. Blocks: for busd, if there is work to do.
 */
int membership_poll(struct membership *membership, int64_t *until_ns);

#endif
