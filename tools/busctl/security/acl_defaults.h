/* SPDX-License-Identifier: Apache-2.0
 * What the ACL commands do about default rights, which clients have on a resource without ACLs.
 *
 * The first ACL on a resource ends them for all clients, unless the same name or prefix also has an
 * entry for BUS_ACL_KEEP_DEFAULTS. All functions block, report errors and return an exit code.
 */
#ifndef BUSCTL_SECURITY_ACL_DEFAULTS_H
#define BUSCTL_SECURITY_ACL_DEFAULTS_H

#include "busctl/security/acl.h"

/** Fails if the planned ACLs would end default rights, and explains the user's two options. */
int acl_defaults_check(struct ctl *ctl, const struct acl_args *plan);

/** Lets the default rights on a resource outlast new ACLs. A closed resource stays closed. */
int acl_defaults_keep(struct ctl *ctl, const struct acl_resource *resource);

/** Undoes acl_defaults_keep(), if it has been called for the resource. */
int acl_defaults_end(struct ctl *ctl, const struct acl_resource *resource);

/**
 * Undoes acl_defaults_keep() if the resource has no ACL left. That changes no right, but the old
 * choice would otherwise apply to an ACL that is added much later.
 */
int acl_defaults_prune(struct ctl *ctl, const struct acl_resource *resource);

/** Warns of each resource that is open since these ACLs were removed. Call it before pruning. */
void acl_defaults_warn_of_return(struct ctl *ctl, const struct bus_acls *removed);

#endif
