/* SPDX-License-Identifier: Apache-2.0
 * The members that hold or await a lock (text/lock_names.h). A holder acts on its lease without
 * asking busd, so its partition must not move at once when it is removed. Thread: event loop.
 */
#ifndef COORDINATOR_GROUP_LOCK_MEMBER_H
#define COORDINATOR_GROUP_LOCK_MEMBER_H

#include "coordinator/group/consumer.h"

enum removal_cause {
    REMOVAL_REQUESTED,    /* by LeaveGroup, which a lock itself never sends */
    REMOVAL_DISCONNECTED, /* the client has closed its connection, probably by dying */
};

/** Returns true if a group subscribes to `topic` in order to be a lock. */
bool lock_is_subscription(const char *group, const char *topic);

/**
 * Returns true if the member holds a lock, and so does not follow the epoch of its group. Each
 * attempt of another process raises that epoch. A response with a new one waits until that is
 * stored, so the holder's lease would run out on a slow disk.
 */
bool lock_member_keeps_epoch(const struct consumer_member *member);

/**
 * Returns true if the group is a lock whose holder is stored, and only its waiters have changed.
 * They own nothing, and join again if the next coordinator does not know them. A write for each
 * attempt could endanger the holder: in a cluster, a flush that takes too long causes a fail-over.
 */
bool lock_group_needs_no_write(const struct consumer_group *group);

/** Returns the member of `ref` if it holds or awaits a lock, and otherwise NULL. */
struct consumer_member *lock_member_find(struct groups *groups, const struct group_member_ref *ref);

/**
 * Takes the place of group_leave() for the holder of a lock. The holder gets no more renewals, but
 * keeps its partition until it releases the lock, or has had the time to stop.
 */
void lock_member_expire(struct consumer_member *holder, int64_t now_ms, enum removal_cause cause);

#endif
