/* SPDX-License-Identifier: Apache-2.0
 * Test helper: applies a metadata record to an image without storing it.
 */
#ifndef LIB_METADATA_APPLY_H
#define LIB_METADATA_APPLY_H

#include "metadata/image.h"

/** prepare and commit in one. */
static inline int
image_apply(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    int rc = image_prepare(image, record, delta);
    if (rc == 0)
        image_commit(image, delta);
    return rc;
}

#endif
