/* SPDX-License-Identifier: Apache-2.0
 * What has to be removed of a deleted topic, as bytes: a busd that ends in the middle finds them at
 * its next start.
 */
#ifndef METADATA_PENDING_DELETION_H
#define METADATA_PENDING_DELETION_H

#include "base/buf.h"
#include "metadata/image.h"

/** A topic that is gone, but for its files. */
struct pending_deletion {
    char topic[CLUSTER_TOPIC_NAME_MAX + 1];
    struct uuid id;
    int32_t partition_count;
    bool memory; /* its files are in memory */
};

/** The note of a topic. */
struct pending_deletion pending_deletion_from_topic(const struct topic_image *topic);

/** Appends the note, without the id. 0 or NO_MEMORY. */
int pending_deletion_encode(const struct pending_deletion *deletion, struct buf *out);

/** Reads a note back; the id is given. 0, CORRUPT_MESSAGE, or DATA_VERSION for one of a newer
 * busd. */
int pending_deletion_decode(
    const struct uuid *id, const uint8_t *bytes, size_t n, struct pending_deletion *deletion);

#endif
