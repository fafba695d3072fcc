/* SPDX-License-Identifier: Apache-2.0
 * The settings of __consumer_offsets. All groups and transactions depend on that topic, so the
 * image never gives it a setting with which it would lose its records, reject them, or grow without
 * compaction.
 */
#ifndef METADATA_OFFSETS_TOPIC_H
#define METADATA_OFFSETS_TOPIC_H

struct metadata_image;
struct metadata_record;
struct topic_image;

#define OFFSETS_TOPIC "__consumer_offsets"

/**
 * Removes the settings that __consumer_offsets must not have, and adds those that it needs. Does
 * nothing for another topic. Returns 0 or NO_MEMORY.
 */
int offsets_topic_fix_settings(struct topic_image *topic);

/**
 * Checks a record before it is proposed. Returns 0, NO_MEMORY, or INVALID_CONFIG if it has a
 * setting that offsets_topic_fix_settings() would remove.
 */
int offsets_topic_check_record(
    const struct metadata_image *image, const struct metadata_record *record);

#endif
