/* SPDX-License-Identifier: Apache-2.0
 * Reserves a group or a lock for the users of a role. A group has no access lists, so the role
 * becomes ACLs, and replaces all those that allow something on exactly that name.
 */
#ifndef BUSCTL_APPLY_RESERVE_H
#define BUSCTL_APPLY_RESERVE_H

#include "busctl/apply/run.h"
#include "busctl/apply/value.h"

/** Stores the name of the group that a definition reserves. */
void reserved_group_name(const struct definition *definition, char name[VALUE_BYTES]);

/**
 * Applies the `members` of the current definition, and reports a change. Returns 0 or an error.
 * Blocks: for busd, and to look up users.
 */
int reserve_group(struct apply_run *run);

#endif
