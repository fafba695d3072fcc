/* SPDX-License-Identifier: Apache-2.0
 * What became of the records that a command has sent.
 */
#ifndef BUSCTL_RECORDS_DELIVERY_COUNT_H
#define BUSCTL_RECORDS_DELIVERY_COUNT_H

#include <bus/producer.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

struct deliveries {
    _Atomic int64_t count; /* done as acks says */
    _Atomic bool failed;   /* one was not; bus_flush() tells why */
};

/** For bus_producer_on_delivery(), with a struct deliveries as its context. */
void deliveries_note(void *deliveries, void *opaque, const struct bus_delivery *delivery);

/** Whether a record has failed: none are to be sent behind it. */
bool deliveries_failed(const struct deliveries *deliveries);

/** How many there were; all, once bus_flush() has returned. */
int64_t deliveries_count(const struct deliveries *deliveries);

#endif
