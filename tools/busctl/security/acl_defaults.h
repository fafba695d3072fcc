/* SPDX-License-Identifier: Apache-2.0
 * What the ACL commands do about default rights, which clients have on a resource without ACLs.
 *
 * The first ACL on a resource ends them for all clients, unless the same name or prefix also has an
 * entry for BUS_ACL_KEEP_DEFAULTS. All functions block. An int is an exit code, and its error has
 * been reported.
 */
#ifndef BUSCTL_SECURITY_ACL_DEFAULTS_H
#define BUSCTL_SECURITY_ACL_DEFAULTS_H

#include "busctl/security/acl.h"

/** The clients that have default rights, by allow.everyone.if.no.acl.found. */
enum default_clients { NO_CLIENTS, CLIENTS_WITHOUT_LOGIN, ALL_CLIENTS };

/**
 * Returns the clients that have default rights. A user may be allowed to manage ACLs, but not to
 * read settings. The default of the setting is assumed then.
 */
enum default_clients acl_defaults_fetch_clients(struct ctl *ctl);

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

#endif
