/* SPDX-License-Identifier: Apache-2.0
 * Checks what the cluster promises about one bad host, apart from the records, which
 * checks/history.c follows: the time without writes, and the reports of the real health_check().
 */
#ifndef SIM_CLUSTER_BAD_HOST_PROMISE_H
#define SIM_CLUSTER_BAD_HOST_PROMISE_H

#include "sim/cluster/run.h"

/** Counts the time for which clients wait from now on. Call it when the fault begins or ends. */
void promise_restart_clock(void);

/** Lets clients wait `ms` longer than 15 s for the rest of the run. */
void promise_extend(int64_t ms);

/** Counts the time for which the producer of one topic waits from now on. */
void promise_excuse_producer(int topic);

/** Returns the time since promise_restart_clock(), or since all healthy hosts are up if less. */
int64_t promise_elapsed_ms(void);

/** Checks after a step that no client has waited too long, and that health reports long waits. */
void promise_step(void);

/**
 * Checks that some healthy broker reports a problem that has `words` and names the bad host. If
 * busd has just started there, calls `step` until the report is due.
 */
void promise_check_report(const char *words, void (*step)(void));

/** Returns true if the health of `node` has a problem with `words` that names the bad host. */
bool promise_is_reported_by(int32_t node, const char *words);

/** Returns a problem that some broker reports, or NULL. The text is valid until the next call. */
const char *promise_health_problem(void);

#endif
