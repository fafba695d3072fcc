/* SPDX-License-Identifier: Apache-2.0
 * Retention by age in the topics of queues. A log with retention.queues deletes nothing by age on
 * its own. Once in each check interval, its leader queries the coordinators of those groups, and
 * permits one check below their lowest unfinished offset. Followers adopt the leader's log start.
 *
 * While space is short, a queue's own topic need not keep finished jobs for retention.ms. The
 * leader then also queries every partition of the state log, because any group may read the topic.
 *
 * Thread: event loop. No function blocks; the task does, to open logs.
 */
#ifndef SHARE_RETENTION_H
#define SHARE_RETENTION_H

#include "replication/call.h"
#include "runtime/task.h"
#include "share/deps.h"

struct share_groups;

/** A pass over the partitions that this broker leads. All members are private. */
struct share_retention {
    const struct share_deps *deps;
    struct task task;
    int64_t ended_ms; /* of the last pass, or the start of the broker */
    bool has_passed;
    bool is_urgent; /* space is short, so the next pass does not wait for the interval */
    size_t topic_index;

    /* The current partition. */
    struct share_key key;
    char *groups;          /* owned; its retention.queues, split so far; NULL between partitions */
    char *remaining;       /* of those groups; NULL if there are none */
    int64_t offset;        /* below which the others have finished all records */
    int64_t unread_offset; /* likewise for all groups; 0 if nothing may be deleted early */
    int32_t state_partition; /* the one to query once key.group is NULL */
    struct peer_call call;
};

/** Starts the task of a zeroed `retention`, which must not move. Returns 0 or NO_MEMORY. */
int share_retention_start(struct share_retention *retention, const struct share_deps *deps);

/** Stops the task, if it has started. */
void share_retention_stop(struct share_retention *retention);

/**
 * Brings the next pass forward if the partition of a SHARE_CALL_DESCRIBE is short of space, or if
 * the interval has changed. Each queue causes that call every few seconds, so this needs no timer.
 */
void share_retention_reschedule(
    struct share_retention *retention, const struct share_describe_call *request);

/** Serves SHARE_CALL_FIND_START at the coordinator. */
void share_retention_serve(const struct share_groups *groups, struct peer_caller caller,
    const struct share_find_start_call *request);

/** Serves SHARE_CALL_FIND_UNREAD at the leader of a partition of the state log. */
void share_retention_serve_unread(const struct share_groups *groups, struct peer_caller caller,
    const struct share_find_unread_call *request);

/** Starts to remove a deleted group from retention.queues of all topics. A failure is harmless. */
void share_retention_remove_group(const struct share_deps *deps, const char *group);

#endif
