/* SPDX-License-Identifier: Apache-2.0
 * Holds back single calls between brokers, and their responses. Meanwhile, it often replaces the
 * caller or the server as a leader, which random faults would rarely do at that moment.
 */
#ifndef SIM_CLUSTER_TRANSACTION_CALLS_H
#define SIM_CLUSTER_TRANSACTION_CALLS_H

#include <stdint.h>

/** Chooses the rates of these faults. A run with one bad host has none. */
void txn_calls_init(void);

/** Injects the fault that is due, if any. */
void txn_calls_step(void);

/** Makes `node`, if it leads the partition, try once to hand it over to `successor`. */
void txn_calls_hand_over(int32_t node, const char *topic, int32_t partition, int32_t successor);

#endif
