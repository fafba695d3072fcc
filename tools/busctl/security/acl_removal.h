/* SPDX-License-Identifier: Apache-2.0
 * Finds the rights that clients would gain from a removal of ACLs.
 */
#ifndef BUSCTL_SECURITY_ACL_REMOVAL_H
#define BUSCTL_SECURITY_ACL_REMOVAL_H

#include "busctl/security/acl.h"

/**
 * Fails if removing the ACLs that match `filter` would give a client a right, and explains the
 * user's options. A filter for deny ACLs is meant to end those denials, so they do not count.
 * Blocks, reports errors and returns an exit code.
 */
int acl_removal_check(struct ctl *ctl, const struct bus_acl *filter);

#endif
