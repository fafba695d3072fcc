/* SPDX-License-Identifier: Apache-2.0
 * Rules and users as part of the cluster's state: the commands about them. Inside core/ only.
 */
#ifndef METADATA_APPLY_SECURITY_H
#define METADATA_APPLY_SECURITY_H

#include "metadata/image.h"

/** Checks a new rule and makes it. Outcomes as cluster_prepare(); DUPLICATE_RESOURCE: it is there.
 */
int security_prepare_acl(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Finds the rule that goes. 0 or RESOURCE_NOT_FOUND. */
int security_find_acl(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Checks a credential and makes the row. Outcomes as cluster_prepare(). */
int security_prepare_user(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Finds the credential that goes. 0 or RESOURCE_NOT_FOUND. */
int security_find_user(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Puts what was prepared into the state. Cannot fail. */
void security_commit(struct metadata_image *image, struct metadata_delta *delta);

/** Drops what the changes own of rules and users. */
void security_delta_fini(struct metadata_delta *delta);

#endif
