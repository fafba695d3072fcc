/* SPDX-License-Identifier: Apache-2.0
 * Pending deletions: a stored description of the files of a deleted topic, so that an interrupted
 * deletion resumes when busd next starts.
 */
#ifndef METADATA_PENDING_DELETION_H
#define METADATA_PENDING_DELETION_H

#include "metadata/record.h"
#include "protocol/schema.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct arena;
struct buf;
struct topic_image;

/** A deleted topic whose files may still exist. */
struct pending_deletion {
    char topic[CLUSTER_TOPIC_NAME_MAX + 1];
    struct uuid id;
    int32_t partition_count;
    bool memory; /* storage.type was memory */
};

/** Returns the pending deletion for `topic`. */
struct pending_deletion pending_deletion_from_topic(const struct topic_image *topic);

/** Appends the encoding of `deletion`, without its id. Returns 0 or NO_MEMORY. */
int pending_deletion_encode(const struct pending_deletion *deletion, struct buf *out);

/**
 * Decodes the pending deletion of topic `id`. Returns 0, CORRUPT_MESSAGE, or DATA_VERSION if a
 * newer busd wrote it.
 */
int pending_deletion_decode(
    const struct uuid *id, const uint8_t *bytes, size_t n, struct pending_deletion *deletion);

#endif
