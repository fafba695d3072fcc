/* SPDX-License-Identifier: Apache-2.0
 * enable.auto.commit: the commits that a consumer with a group.id makes by itself, whether its
 * partitions come from the group or from bus_assign(). Without the two these calls do nothing.
 *
 * Thread: the consumer's owner.
 */
#ifndef CONSUMER_AUTOCOMMIT_H
#define CONSUMER_AUTOCOMMIT_H

#include "consumer/consumer.h"

/** The first one is due auto.commit.interval.ms from now. Blocks: no. */
void autocommit_start(struct bus_consumer *consumer);

/** Begins one if it is due, and lowers `until_ns` to when the next one is. Blocks: no. */
void autocommit_poll(struct bus_consumer *consumer, int64_t now_ms, int64_t *until_ns);

/**
 * Before these parts are given up. A failure is no reason to keep them, and is not told. Blocks:
 * until `deadline_ns`.
 */
void autocommit_final(struct bus_consumer *consumer, struct partition_reader *const *readers,
    size_t count, int64_t deadline_ns);

#endif
