/* SPDX-License-Identifier: Apache-2.0
 * The group coordinator in the api: it joins the rules of coordinator/group/group.h to requests,
 * clock and storage.
 */
#ifndef COORDINATOR_GROUP_COORDINATOR_H
#define COORDINATOR_GROUP_COORDINATOR_H

#include "coordinator/group/group.h"
#include "coordinator/offsets/offsets.h"

struct clock_source;
struct metadata_image;
struct coordinator;
struct task_queue;

/** What the coordinator uses. Everything is borrowed. */
struct coordinator_options {
    const struct clock_source *clock;
    struct task_queue *tasks;
    const struct metadata_image *image;
    struct offsets *offsets;
    /* Complete a waiting JoinGroup or SyncGroup request; see struct group_ops. */
    void (*joined)(
        void *context, struct group_waiter *waiter, const struct group_join_result *result);
    void (*synced)(
        void *context, struct group_waiter *waiter, const struct group_sync_result *result);
};

/** A coordinator with the groups that options->offsets knows. Gives *coordinator. 0 or a failure.
 */
int coordinator_new(const struct coordinator_options *options, struct coordinator **coordinator);

/** Forgets all groups; after offsets_close(), without parked requests. May be NULL. */
void coordinator_free(struct coordinator **coordinator);

/** The groups; what changes them goes through coordinator/group/group.h. Borrowed. */
struct groups *coordinator_groups(struct coordinator *coordinator);

/** Takes changed settings into use. */
void coordinator_configure(struct coordinator *coordinator);

/**
 * Schedules the coordinator's task for the earliest time-out of any group. Call after changing a
 * group through coordinator_groups(). Takes constant time if that time-out has not changed.
 */
void coordinator_schedule(struct coordinator *coordinator);

/** For offsets_ops: how a group is used, and what it reads. */
enum offsets_usage coordinator_usage(
    struct coordinator *coordinator, const char *group, offsets_topic_read *each, void *context);

/** For offsets_ops: nothing is left of a group. */
void coordinator_on_group_removed(struct coordinator *coordinator, const char *group);

/** Whether some groups cannot be told of yet. */
bool coordinator_is_loading(struct coordinator *coordinator);

/** Whether requests for a group can be served: NONE, or the error code of the answer. */
enum bus_err coordinator_ready(struct coordinator *coordinator, const char *group);

/** What the storage said, as an error code of an answer about offsets. */
enum bus_err coordinator_error(int rc);

#endif
