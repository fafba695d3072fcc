/* SPDX-License-Identifier: Apache-2.0
 * Makes the bus match one definition: creates its missing topics and its group, and corrects the
 * existing ones. Nothing is ever deleted.
 */
#ifndef BUSCTL_APPLY_ENSURE_H
#define BUSCTL_APPLY_ENSURE_H

#include "busctl/apply/run.h"

/** Applies run->definition, and reports each change and each error. Blocks: for busd. */
void ensure_definition(struct apply_run *run);

#endif
