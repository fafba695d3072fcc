/* SPDX-License-Identifier: Apache-2.0
 * Binary search of the ACL set by resource pattern. Internal to security/.
 */
#ifndef SECURITY_ACL_INTERNAL_H
#define SECURITY_ACL_INTERNAL_H

#include "security/acl.h"

/** A resource pattern, used as a search key. */
struct acl_resource_pattern {
    enum acl_resource resource;
    enum acl_pattern pattern;
    const char *name;
    size_t name_bytes;
};

/** Returns the index of the first ACL with the pattern `key`, or with `upper`, past the last. */
size_t acl_set_search(
    const struct acl_set *set, const struct acl_resource_pattern *key, bool upper);

#endif
