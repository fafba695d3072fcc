/* SPDX-License-Identifier: Apache-2.0
 * Reads the reply topic of a requester.
 *
 * Thread: any, with `poll_lock` held and `lock` not held.
 */
#ifndef REQREP_REPLIES_H
#define REQREP_REPLIES_H

#include "reqrep/requester.h"

enum replies_status { REPLIES_NONE, REPLIES_OWN, REPLIES_OTHER };

/**
 * Reads a few records, and stops at one that ends a request. Then sets `result` or, if that is
 * NULL, saves a copy for a later poll. Returns an enum replies_status, or fails and blocks as
 * bus_poll() does.
 */
int replies_read(struct bus_requester *self, struct bus_request_result *result, int timeout_ms);

/** Returns true if the consumer has returned records that replies_read() has yet to match. */
static inline bool
replies_are_polled(const struct bus_requester *self)
{
    return self->polled.next < self->polled.count;
}

/** Keeps the application's last reply valid across polls and seeks. Returns false if it cannot. */
bool replies_hold_lent(struct bus_requester *self);

/** Saves the replies that have arrived, or an error, for the application. Blocks: briefly. */
void replies_drain(struct bus_requester *self);

/**
 * Gives a request whose reply may never arrive a timeout of max.job.duration.ms, unless it has one.
 * Unlike the other functions, this requires `lock`, and does not require `poll_lock`.
 */
void replies_limit_wait(struct bus_requester *self, struct pending *pending);

/** The consumer's callback, whose context is the requester. */
bus_reset_callback replies_on_reset;

#endif
