/* SPDX-License-Identifier: Apache-2.0
 * Mutation of the topic and node arrays of the image. Internal to metadata/: other modules change
 * the image only through records.
 */
#ifndef METADATA_IMAGE_INTERNAL_H
#define METADATA_IMAGE_INTERNAL_H

#include "metadata/image.h"

/**
 * Allocates a topic with a zeroed id and partitions, without adding it to the image. `name` must be
 * valid and the count positive. Returns NULL if out of memory.
 */
struct topic_image *topic_image_new(
    const struct metadata_image *image, const char *name, int32_t partition_count);

/** Frees `*topic`, which may be NULL and must not be in an image, and sets it to NULL. */
void topic_image_free(struct topic_image **topic);

/** Reserves capacity so that the next image_add_topic() cannot fail. Returns 0 or NO_MEMORY. */
int image_reserve_topic(struct metadata_image *image);

/** Adds a topic and takes ownership. Capacity must be reserved. */
void image_add_topic(struct metadata_image *image, struct topic_image *topic);

/** Removes a topic from the image. Ownership passes to the caller. */
void image_remove_topic(struct metadata_image *image, struct topic_image *topic);

/** Exchanges the settings of a topic in the image with `settings`. */
void image_swap_topic_settings(
    struct metadata_image *image, struct topic_image *topic, struct settings *settings);

/** Reserves capacity so that the next image_set_node() cannot fail. Returns 0 or NO_MEMORY. */
int image_reserve_node(struct metadata_image *image);

/** Adds or replaces a node. Capacity must be reserved for a new one. */
void image_set_node(struct metadata_image *image, const struct node_info *node);

/** Removes a node, which must exist. */
void image_remove_node(struct metadata_image *image, int32_t id);

/** Returns settings_map_edit() for a broker, on top of `parent`. */
struct named_settings *image_edit_node_settings(
    struct metadata_image *image, int32_t node, const struct settings *parent);

/** Makes delta->node_static an empty entry for a broker. Returns 0 or NO_MEMORY. */
int image_clear_node_static(
    struct metadata_image *image, int32_t node, struct metadata_delta *delta);

/** Replaces the settings of a group or a broker, as settings_map_put() does. */
void image_put_settings(struct metadata_image *image, struct named_settings **edited);

/** Replaces the admission state, which also decides where shared settings come from. */
void image_set_admission(struct metadata_image *image, const struct admission *admission);

/** Checks that the brokers suffice for a factor. Returns 0 or INVALID_REPLICATION_FACTOR. */
int image_check_factor(const struct metadata_image *image, int32_t factor);

/** Like image_min_isr(), for applying a record to a topic with these settings. */
int32_t partition_min_isr(const struct settings *settings, const struct partition_info *partition);

#endif
