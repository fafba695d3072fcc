/* SPDX-License-Identifier: Apache-2.0
 * Corrupts the log of a running broker.
 */
#ifndef SIM_CLUSTER_BAD_HOST_CORRUPTION_H
#define SIM_CLUSTER_BAD_HOST_CORRUPTION_H

#include <stdint.h>

struct log;

/**
 * Flips a few bits of the batch at `offset`, if that is readable, and reports this to
 * checks/history.h. `log` is the current host's replica of the topic, which may be TOPIC_OFFSETS.
 */
void sim_corrupt_batch(struct log *log, int topic_index, int64_t offset);

#endif
