/* SPDX-License-Identifier: Apache-2.0
 * Makes the bus match one definition: creates its missing topics and its group, and corrects the
 * existing ones. Nothing is ever deleted.
 */
#ifndef BUSCTL_APPLY_ENSURE_H
#define BUSCTL_APPLY_ENSURE_H

#include "busctl/apply/run.h"

/** Applies run->definition, and reports each change and each error. Blocks: for busd. */
void ensure_definition(struct apply_run *run);

/**
 * Gives the current definition, a queue on a foreign topic, its position, or else keeps new workers
 * out. Call it before the section of that topic admits new readers. Blocks: for busd.
 */
void ensure_queue_start(struct apply_run *run);

#endif
