/* SPDX-License-Identifier: Apache-2.0
 * What became of the records that a command has sent.
 */
#ifndef BUSCTL_RECORDS_DELIVERY_COUNT_H
#define BUSCTL_RECORDS_DELIVERY_COUNT_H

#include <bus/producer.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

struct delivery_count {
    _Atomic int64_t count; /* done as acks says */
    _Atomic bool failed;   /* one was not; bus_flush() tells why */
};

/** For bus_producer_on_delivery(), with a struct deliveries as its context. */
void delivery_count_update(void *deliveries, void *opaque, const struct bus_delivery *delivery);

/** Whether a record has failed: none are to be sent behind it. */
bool delivery_count_failed(const struct delivery_count *deliveries);

/** How many there were; all, once bus_flush() has returned. */
int64_t delivery_count_get(const struct delivery_count *deliveries);

#endif
