/* SPDX-License-Identifier: Apache-2.0
 * Observes the calls between brokers, and injects the faults that random timing would rarely cause:
 * late copies of calls, and crashes just after a call or a response.
 */
#ifndef SIM_CLUSTER_SHARE_GROUP_CALLS_H
#define SIM_CLUSTER_SHARE_GROUP_CALLS_H

#include <stdint.h>

/** Chooses how frequent those faults are. */
void calls_init(void);

/** Reports the calls of this step to queue.h. Call it after the responses of the step are read. */
void calls_report(void);

/** Injects the faults that are due. */
void calls_inject_faults(void);

/** Sometimes has a broker crash within the next few steps, until the faults end. */
void calls_threaten(int32_t node);

#endif
