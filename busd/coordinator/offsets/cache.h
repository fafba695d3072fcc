/* SPDX-License-Identifier: Apache-2.0
 * The cache of groups, topics and committed offsets.
 * Private to coordinator/offsets.
 */
#ifndef COORDINATOR_OFFSETS_CACHE_H
#define COORDINATOR_OFFSETS_CACHE_H

#include "coordinator/offsets/offsets_internal.h"

/**
 * Returns the space that an offset is charged, given its metadata, which may be NULL. That is at
 * least the length of the group id, which each tombstone repeats: a deletion builds them at once.
 */
size_t offsets_charged_bytes(const char *group, const char *metadata);

/** Implements state_log_cache_ops.clear; `context` is the struct offsets. */
void offsets_cache_clear(void *context);

/** Implements state_log_cache_ops.discard_partition; `context` is the struct offsets. */
void offsets_discard_partition(void *context, int32_t partition);

/** Returns the group with this name, or NULL. */
struct offsets_group *offsets_group_find(const struct offsets *offsets, const char *name);

/** Returns the group with this name, creating it if necessary, or NULL if out of memory. */
struct offsets_group *offsets_group_get(struct offsets *offsets, const char *name);

/**
 * Replaces a group's metadata with a copy of `value`, which may be NULL. Returns 0, NO_MEMORY,
 * or CORRUPT_MESSAGE if the value, which is set nevertheless, is invalid.
 */
int offsets_group_set_metadata(struct offsets *offsets, struct offsets_group *group,
    const uint8_t *value, size_t n, int64_t uptime_ms);

/** Frees a group if it has neither metadata nor offsets. Returns true if it was freed. */
bool offsets_group_drop(struct offsets *offsets, struct offsets_group *group);

/** Returns the cached topic that `name` currently refers to, or NULL. */
struct offsets_topic *offsets_topic_find(const struct offsets *offsets, const char *name);

/**
 * Returns the cached topic with this id, or if that is zero the one that `name` currently refers
 * to, creating it if necessary. It is dead if the cluster has no such topic. Returns NULL if out of
 * memory.
 */
struct offsets_topic *offsets_topic_get(
    struct offsets *offsets, const char *name, const struct uuid *id);

/** Decides again which topics are dead. A follower may read a commit before it knows the topic. */
void offsets_topics_refresh(struct offsets *offsets);

/**
 * Drops a group's entries for a partition of every topic that has ever had this name, except
 * `kept`, which may be NULL. They share one key in the log, so a later record replaces them all.
 */
void offsets_drop_superseded(struct offsets *offsets, struct offsets_group *group, const char *name,
    int32_t partition, const struct offsets_topic *kept);

/** Adds a topic with the given id and number. Returns it, or NULL if out of memory. */
struct offsets_topic *offsets_topic_add(
    struct offsets *offsets, const char *name, const struct uuid *id, uint32_t number);

/** Returns the entry, creating it if necessary, or NULL if out of memory. */
struct offsets_entry *offsets_entry_get(struct offsets *offsets, struct offsets_group *group,
    struct offsets_topic *topic, int32_t partition);

/** Charges an entry, and the name of its group, to `user`. */
void offsets_entry_charge(struct offsets *offsets, struct offsets_entry *entry, const char *user);

/** Copies the client's metadata string, which may be empty, to an entry. Returns 0 or NO_MEMORY. */
int offsets_entry_set_metadata(
    struct offsets *offsets, struct offsets_entry *entry, const char *metadata, size_t n);

/** Frees an entry, and its topic if it was the last one. The group is kept. */
void offsets_entry_drop(struct offsets *offsets, struct offsets_entry *entry);

/** Returns the entry for a group name, topic name and partition, or NULL. */
struct offsets_entry *offsets_entry_lookup(
    const struct offsets *offsets, const char *group, const char *topic, int32_t partition);

/** Returns the last position that was committed, which may be deferred. Borrows the metadata. */
struct offsets_position offsets_entry_position(const struct offsets_entry *entry);

/** Frees the deferred commit of an entry, if it has one. */
void offsets_entry_end_deferral(struct offsets *offsets, struct offsets_entry *entry);

#endif
