/* SPDX-License-Identifier: Apache-2.0
 * The group coordinator: connects the state machine in coordinator/group/group.h to requests, the
 * clock, and the offsets store.
 */
#ifndef COORDINATOR_GROUP_COORDINATOR_H
#define COORDINATOR_GROUP_COORDINATOR_H

#include "coordinator/offsets/offsets.h"

struct group;
struct group_sync_result;
struct group_waiter;
struct group_join_result;
struct clock_source;
struct consumer_result;
struct consumer_waiter;
struct controller;
struct coordinator;
struct task_queue;
struct topic_image;

/** What the coordinator uses. Everything is borrowed. */
struct coordinator_options {
    const struct clock_source *clock;
    struct task_queue *tasks;
    const struct controller *controller;
    struct state_log *state_log;
    struct offsets *offsets;
    /* Complete a waiting JoinGroup, SyncGroup or heartbeat; see struct group_ops. */
    void (*joined)(
        void *context, struct group_waiter *waiter, const struct group_join_result *result);
    void (*synced)(
        void *context, struct group_waiter *waiter, const struct group_sync_result *result);
    void (*answered)(
        void *context, struct consumer_waiter *waiter, const struct consumer_result *result);
};

/**
 * Creates a coordinator in `*coordinator` and restores the groups that options->offsets has stored.
 * Returns 0 or a negative error code.
 */
int coordinator_new(const struct coordinator_options *options, struct coordinator **coordinator);

/**
 * Frees `*coordinator`, which may be NULL, and all groups. Call it after offsets_close(), when no
 * requests are parked.
 */
void coordinator_free(struct coordinator **coordinator);

/** Returns the group table (borrowed). Modify it only through coordinator/group/group.h. */
struct groups *coordinator_groups(struct coordinator *coordinator);

/** Visits a group. `group` is NULL if it has only committed offsets. Returns 0 or an error. */
typedef int coordinator_visitor(void *context, const char *id, const struct group *group);

/** Calls `each`, which must change no group, for all groups of this broker. Returns its error. */
int coordinator_each_group(
    const struct coordinator *coordinator, coordinator_visitor *each, void *context);

/** Applies changed broker settings. */
void coordinator_configure(struct coordinator *coordinator);

/** Schedules the removal of the members whose hosts have rebooted; see metadata/boot.h. */
void coordinator_check_boots(struct coordinator *coordinator);

/**
 * Schedules the coordinator's task for the earliest time-out of any group. Call after changing a
 * group through coordinator_groups(). Takes constant time if that time-out has not changed.
 */
void coordinator_schedule(struct coordinator *coordinator);

/** Implements offsets_ops.usage: returns a group's usage and reports its subscribed topics. */
enum offsets_usage coordinator_usage(
    struct coordinator *coordinator, const char *group, offsets_topic_read *each, void *context);

/** Implements offsets_ops.first_added; see added_partitions_first(). */
int32_t coordinator_first_added(
    struct coordinator *coordinator, const char *group, const struct topic_image *topic);

/** Implements offsets_ops.on_group_removed: deletes the group if it is empty. */
void coordinator_on_group_removed(struct coordinator *coordinator, const char *group);

/** Implements offsets_ops.on_groups_moved: unloads and restores groups. */
void coordinator_on_groups_moved(struct coordinator *coordinator);

/** Retries loading stored groups. Returns true if some of this broker's are still not loaded. */
bool coordinator_is_loading(struct coordinator *coordinator);

/**
 * Returns NONE if requests for the group can be served, or else the error code for the response.
 */
enum bus_err coordinator_ready(struct coordinator *coordinator, const char *group);

/** Maps an error of the offsets store to the error code for a response. */
enum bus_err coordinator_error(int rc);

#endif
