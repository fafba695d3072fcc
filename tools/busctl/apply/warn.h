/* SPDX-License-Identifier: Apache-2.0
 * Warnings of what makes the rights on the bus differ from the roles of a valid section. These are
 * no errors, because Kafka clients may need ACLs beside the definitions.
 */
#ifndef BUSCTL_APPLY_WARN_H
#define BUSCTL_APPLY_WARN_H

#include "busctl/apply/run.h"

/**
 * Warns of each ACL on the current definition's topic that lets an unlisted user change or delete
 * it, or that denies a listed user. Blocks: for busd.
 */
void warn_of_acls(const struct apply_run *run);

/** Warns of each worker or holder of the current definition that has no role in its topic. */
void warn_of_missing_roles(const struct apply_run *run);

#endif
