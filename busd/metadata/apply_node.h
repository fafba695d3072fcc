/* SPDX-License-Identifier: Apache-2.0
 * The prepare step for the records about brokers. Internal to metadata/.
 */
#ifndef METADATA_APPLY_NODE_H
#define METADATA_APPLY_NODE_H

#include "metadata/image.h"

/**
 * Prepares a NODE_* record, a PARTITION_CHANGE or a REPLICA_*, except for the settings of a
 * NODE_INVITE. Returns like image_prepare().
 */
int node_prepare(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta);

/**
 * Adds to a delta with new broker settings the revocation of the tokens whose issuers these take
 * out of super.users. Returns 0 or NO_MEMORY.
 */
int node_revoke_tokens_of_former_admins(struct metadata_image *image, struct metadata_delta *delta);

#endif
