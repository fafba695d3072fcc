/* SPDX-License-Identifier: Apache-2.0
 * Code shared by the ACL commands: their options and output.
 */
#ifndef BUSCTL_SECURITY_ACL_H
#define BUSCTL_SECURITY_ACL_H

#include "busctl/cli/command.h"

enum { ACL_OPERATIONS_MAX = 16, ACL_RESOURCES_MAX = 16 };

/** A resource that ACLs apply to. The name is borrowed. */
struct acl_resource {
    enum bus_acl_resource type;
    enum bus_acl_pattern pattern;
    const char *name; /* in a filter, NULL matches any name */
};

/** The parsed options of an ACL command. */
struct acl_args {
    struct acl_resource resources[ACL_RESOURCES_MAX];
    int resource_count;
    enum bus_acl_operation operations[ACL_OPERATIONS_MAX];
    int operation_count;
    const char *host; /* NULL if not specified */
    enum bus_acl_permission permission;
    bool keep_defaults, exclusive; /* `acl add` only */
    bool open;                     /* `acl remove` only */
    bool yes;
};

/** The options of the three commands, which all select resources, operations, host and permission.
 */
extern const struct opt_def acl_add_options[], acl_list_options[], acl_remove_options[];

/** Returns a static word such as "read". */
const char *acl_operation_word(enum bus_acl_operation operation);

/** Returns a static word such as "topic". */
const char *acl_resource_word(enum bus_acl_resource resource);

/** Returns true for the entry that --keep-defaults adds. */
bool acl_keeps_defaults(const struct bus_acl *acl);

/** Parses the options. Reports errors and returns an exit code. */
int acl_parse(struct opts *opts, struct acl_args *plan);

/** Prints ACLs as a list. */
void acl_print(struct out *out, const struct bus_acls *acls);

/**
 * Writes the principal for `word` to `buffer`: "anna" and "User:anna" both become "User:anna".
 * Returns false if it does not fit.
 */
bool acl_principal(const char *word, char *buffer, size_t bytes);

#endif
