/* SPDX-License-Identifier: Apache-2.0
 * The sets inside the cluster state: topics by name and by id, nodes. Inside core/ only: others
 * change the state by commands.
 */
#ifndef METADATA_IMAGE_INTERNAL_H
#define METADATA_IMAGE_INTERNAL_H

#include "metadata/image.h"

/** A topic outside the sets, its id and partitions zeroed; NULL without memory. The name is
 * checked, the count positive. */
struct topic_image *topic_image_new(
    const struct metadata_image *image, const char *name, int32_t partition_count);

/** Frees a topic that is in no set; nulls the pointer. NULL inside is fine. */
void topic_image_free(struct topic_image **topic);

/** Makes sure that the next add cannot fail. 0 or NO_MEMORY. */
int image_reserve_topic(struct metadata_image *image);

/** Takes a topic into the sets; room was reserved. */
void image_add_topic(struct metadata_image *image, struct topic_image *topic);

/** Takes a topic out of the sets and gives it to the caller. */
void image_remove_topic(struct metadata_image *image, struct topic_image *topic);

/** Makes sure that the next set cannot fail. 0 or NO_MEMORY. */
int image_reserve_node(struct metadata_image *image);

/** Adds or replaces a node; room was reserved. */
void image_set_node(struct metadata_image *image, const struct node_info *node);

#endif
