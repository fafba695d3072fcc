/* SPDX-License-Identifier: Apache-2.0
 * Finds the records that retention has deleted before a consumer group has read them. The evidence
 * is a committed offset before the start of the log. The group's next commit erases it, so the
 * check also runs when a consumer starts. It needs a replica of the partition on this broker.
 *
 * If the group's coordinator has none, the partition's leader checks its own copy of the offsets.
 *
 * Thread: event loop. The functions block like log_cache_stats().
 */
#ifndef API_GROUP_UNREAD_RECORDS_H
#define API_GROUP_UNREAD_RECORDS_H

#include <stdbool.h>
#include <stdint.h>

struct api_deps;
struct group_metadata_value;
struct offsets_position;
struct topic_image;

/** Returns true if this broker is the one that reports a group's losses in a partition. */
bool unread_records_is_reporter(const struct api_deps *deps, const char *group,
    const struct topic_image *topic, int32_t partition);

/** Like unread_records_check_group(), on any broker that stores the group. `stored` may be NULL. */
void unread_records_check_stored(
    const struct api_deps *deps, const char *group, const struct group_metadata_value *stored);

/** Logs and records the new losses of a group in all its partitions, unless it has members. */
void unread_records_check_group(const struct api_deps *deps, const char *group);

/** Logs and records a new loss in a partition on disk whose committed offset a client fetches. */
void unread_records_check_fetch(const struct api_deps *deps, const char *group, const char *topic,
    int32_t partition, const struct offsets_position *position);

/** Records, without logging, each offset that retention has passed in a group of any coordinator.
 */
void unread_records_mark_group(const struct api_deps *deps, const char *group);

#endif
