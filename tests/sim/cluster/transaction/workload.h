/* SPDX-License-Identifier: Apache-2.0
 * The applications of the model "transaction", and their own faults. Three sources write to all
 * topics, three stages of transformers pass some of those records on, and each topic has a reader.
 */
#ifndef SIM_CLUSTER_TRANSACTION_WORKLOAD_H
#define SIM_CLUSTER_TRANSACTION_WORKLOAD_H

#include "sim/cluster/run.h"

/** It starts once faults may strike, and finishes when they have ended. */
extern const struct sim_workload sim_txn_workload;

#endif
