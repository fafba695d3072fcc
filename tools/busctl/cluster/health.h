/* SPDX-License-Identifier: Apache-2.0
 * What the commands share that show the problems of busd.
 */
#ifndef BUSCTL_CLUSTER_HEALTH_H
#define BUSCTL_CLUSTER_HEALTH_H

#include "busctl/cli/context.h"

enum {
    HEALTH_TIMEOUT_S = 4, /* twice this is below the 10 s after which monitors usually give up */
    HEALTH_TIMEOUT_S_MAX = 900,
};

/** Connects to busd, with a timeout for that and for each response. Returns a libbus error. */
int health_connect(const struct ctl *ctl, int64_t timeout_s, struct bus **bus);

/** Returns what to append to the message of error `rc`: a hint if busd hangs, and otherwise "". */
const char *health_hint(int rc);

/** Returns "bus", "application" or "loss". */
const char *health_class_text(enum bus_problem_class problem_class);

/** Adds the list "problems" to the open JSON object. `health` may be NULL. */
void health_put_problems(struct out *out, const struct bus_health *health);

/** Prints each problem and its hint as text, after an empty line. `health` may be NULL. */
void health_print_problems(const struct bus_health *health);

#endif
