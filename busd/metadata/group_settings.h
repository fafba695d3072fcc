/* SPDX-License-Identifier: Apache-2.0
 * The effective settings of a group. They are metadata, so they exist without the group.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef METADATA_GROUP_SETTINGS_H
#define METADATA_GROUP_SETTINGS_H

#include "config/settings.h"

struct metadata_image;

/** Checks that a group with this id can have settings. Returns 0 or INVALID_GROUP_ID. */
int group_settings_check_id(const char *group_id);

/** Returns the layer of a group on top of this broker's; see settings_map_layer(). */
struct settings image_group_layer(const struct metadata_image *image, const char *group_id);

/**
 * Returns the value of a numeric setting that this broker applies to a group: the group's own, or
 * else the broker's default. The broker's limits can change after a value was accepted, so the
 * session timeout is clamped to group.min.session.timeout.ms and group.max.session.timeout.ms, and
 * a heartbeat interval that is not below that timeout becomes a third of it.
 */
int64_t image_group_setting(
    const struct metadata_image *image, const char *group_id, enum group_setting id);

#endif
