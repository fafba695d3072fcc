/* SPDX-License-Identifier: Apache-2.0
 * The output of problems, which `health` and `status` share.
 */
#ifndef BUSCTL_CLUSTER_HEALTH_H
#define BUSCTL_CLUSTER_HEALTH_H

#include "busctl/cli/context.h"

/** Adds the list "problems" to the open JSON object. `health` may be NULL. */
void health_put_problems(struct out *out, const struct bus_health *health);

/** Prints each problem and its remedy as text, after an empty line. `health` may be NULL. */
void health_print_problems(const struct bus_health *health);

#endif
