/* SPDX-License-Identifier: Apache-2.0
 * Ending a subscription, for bus_unsubscribe() and bus_consumer_close().
 */
#ifndef CONSUMER_SUBSCRIBE_H
#define CONSUMER_SUBSCRIBE_H

#include "consumer/consumer.h"

/**
 * Implements bus_unsubscribe(). After NO_MEMORY, the consumer may still have its membership.
 * Thread: owner. Blocks: until `deadline_ns`.
 */
int subscription_end(struct bus_consumer *consumer, int64_t deadline_ns);

#endif
