/* SPDX-License-Identifier: Apache-2.0
 * Counts the delivery reports for the records that a command has sent.
 */
#ifndef BUSCTL_RECORDS_DELIVERY_COUNT_H
#define BUSCTL_RECORDS_DELIVERY_COUNT_H

#include <bus/producer.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

struct delivery_count {
    _Atomic int64_t count;     /* records in the log */
    _Atomic bool failed;       /* a delivery failed; bus_flush() returns the error */
    _Atomic bool is_unflushed; /* the flush of some counted records has failed */
};

/** Prepares a message for the callback. The command then waits for the disk only in bus_flush(). */
void delivery_count_prepare(struct bus_message *message);

/** The callback for bus_producer_on_delivery(). Its context is a struct delivery_count. */
void delivery_count_update(void *deliveries, void *opaque, const struct bus_delivery *delivery);

/** Returns true if a delivery has failed, in which case no further records should be sent. */
bool delivery_count_failed(const struct delivery_count *deliveries);

/**
 * Returns the number of records that are known to be stored, which is 0 after a failed flush. It is
 * final once bus_flush() has returned.
 */
int64_t delivery_count_get(const struct delivery_count *deliveries);

#endif
