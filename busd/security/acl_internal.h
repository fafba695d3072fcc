/* SPDX-License-Identifier: Apache-2.0
 * Where the rules about a resource lie in the set. Inside core/ only.
 */
#ifndef SECURITY_ACL_INTERNAL_H
#define SECURITY_ACL_INTERNAL_H

#include "security/acl.h"

/** All rules about one pattern. */
struct acl_resource_pattern {
    enum acl_resource resource;
    enum acl_pattern pattern;
    const char *name;
    size_t name_bytes;
};

/** The index of the first rule there; with `behind`, of the first one behind the last. */
size_t acl_set_search(
    const struct acl_set *set, const struct acl_resource_pattern *key, bool upper);

#endif
