/* SPDX-License-Identifier: Apache-2.0
 * Applying the metadata records for ACLs and SCRAM credentials. Internal to metadata/.
 */
#ifndef METADATA_APPLY_SECURITY_H
#define METADATA_APPLY_SECURITY_H

#include <stdbool.h>

struct metadata_image;
struct metadata_record;
struct metadata_delta;

/**
 * Validates a new ACL and allocates it in `delta`. Returns what image_prepare() returns;
 * DUPLICATE_RESOURCE means that an equal ACL exists.
 */
int security_prepare_acl(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Finds the ACL to remove. Returns 0 or RESOURCE_NOT_FOUND. */
int security_find_acl(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Validates a credential and allocates it in `delta`. Returns what image_prepare() returns. */
int security_prepare_user(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Finds the credential to remove. Returns 0 or RESOURCE_NOT_FOUND. */
int security_find_user(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/** Commits a prepared ACL or credential change to the image. Cannot fail. */
void security_commit(struct metadata_image *image, struct metadata_delta *delta);

/** Frees the ACL and the credentials that `delta` owns. */
void security_delta_fini(struct metadata_delta *delta);

/** Returns true if a change of this topic or broker setting may take a right from a client. */
bool security_setting_changes_rights(const char *name);

/** Returns true if a valid record that has yet to be applied may take a right from a client. */
bool security_changes_rights(
    const struct metadata_image *image, const struct metadata_record *record);

#endif
