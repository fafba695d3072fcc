/* SPDX-License-Identifier: Apache-2.0
 * Test helper: applies a metadata record to an image without storing it.
 */
#ifndef LIB_METADATA_APPLY_H
#define LIB_METADATA_APPLY_H

#include "metadata/image.h"

/** prepare and commit in one. */
static inline int
cluster_apply(struct cluster *cluster, const struct command *command, struct changes *changes)
{
    int rc = cluster_prepare(cluster, command, changes);
    if (rc == 0)
        cluster_commit(cluster, changes);
    return rc;
}

#endif
