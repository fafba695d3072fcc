/* SPDX-License-Identifier: Apache-2.0
 * Declarations of the scenarios in scenarios.def.
 */
#ifndef TORTURE_SCENARIOS_H
#define TORTURE_SCENARIOS_H

#include "lib/torture.h"

/** Declares one torture_scenario per entry of scenarios.def. Thread: main. */
#define X(name) int scenario_##name(void *unused);
#include "torture/scenarios.def"
#undef X

#endif
