/* SPDX-License-Identifier: Apache-2.0
 * Reads the transactions in the log of every replica, without the code by which busd tracks them.
 * Reports visible markers to the ledger, and checks ordering, termination and the abort index.
 */
#ifndef SIM_CLUSTER_TRANSACTION_LOGS_H
#define SIM_CLUSTER_TRANSACTION_LOGS_H

#include <stdbool.h>
#include <stdint.h>

/** Reads and checks what has changed. Call it after the brokers have run, before the clients do. */
void logs_step(void);

/** Returns true if some replica has a transaction without a visible marker. */
bool logs_have_open_txn(void);

/** Checks termination for a cluster that has had no fault since `recovered_ms`. */
void logs_check_age(int64_t recovered_ms);

#endif
