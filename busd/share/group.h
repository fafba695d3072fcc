/* SPDX-License-Identifier: Apache-2.0
 * The share groups that this broker coordinates, and their members.
 *
 * Every member is assigned every partition of its topics, and locks belong to share sessions, so no
 * promise depends on the membership. A heartbeat is therefore answered before its effect is stored:
 * a member that a new coordinator does not know just joins again.
 *
 * Functions that return an int return 0 or a negated error, and then set the error text. The caller
 * must have checked state_log_ready(). Thread: event loop. No function blocks.
 */
#ifndef SHARE_GROUP_H
#define SHARE_GROUP_H

#include "base/hash.h"
#include "coordinator/group/consumer.h"
#include "coordinator/group/summary.h"
#include "coordinator/state_log/object.h"
#include "quota/fair_quota.h"
#include "runtime/task.h"

struct share_deps;
struct share_monitors;
struct share_topic;

/** A member and its identity, in a single allocation. */
struct share_member {
    UT_hash_handle hh;               /* in share_group.members */
    struct member_identity identity; /* only its principal may send heartbeats in its name */
    struct consumer_names topics;
    int32_t epoch;          /* of the group when its assignment last changed */
    int32_t previous_epoch; /* the one that it still has if it has missed the last response */
    uint64_t assignment_hash;
    struct session_timer session;
    struct quota_charge memory;
};

struct share_group {
    UT_hash_handle hh; /* in share_groups.by_id */
    struct share_groups *table;
    struct state_log_object *object;
    int32_t epoch;
    struct share_member *members; /* owned; hash table by id */
    int64_t member_bytes;
    struct share_topic *topics; /* see entry.h */
    struct task task;           /* expires the members */
    struct group_clock clock;
    int64_t check_ms; /* the task's deadline on that clock, or INT64_MAX */
    bool is_deleted;  /* it remains only until that is stored */
    /* The entries, including its own, with an administrator's change that is not stored yet. */
    int32_t awaited_count;
    bool is_awaited;
    struct share_wait *waits;
    struct quota_charge memory, slot;
    char id[];
};

/** The table of a broker. */
struct share_groups {
    const struct share_deps *deps;
    struct state_log_owner owner;
    struct share_monitors *monitors; /* borrowed; for the entries */
    struct share_group *by_id;       /* owned; hash table */
};

/** Initializes an empty table. The caller registers groups->owner. */
void share_groups_init(struct share_groups *groups, const struct share_deps *deps);

/** Frees a group, which must have no topics, without storing anything. Its waits fail. */
void share_group_free(struct share_group *group);

/** Returns the group with this id (borrowed), or NULL. It may be deleted. */
struct share_group *share_groups_find(const struct share_groups *groups, const char *id);

/**
 * Sets `*group` to the group with this id, after creating it at the cost of `user`. Fails with
 * COORDINATOR_LOAD_IN_PROGRESS while it is being deleted, GROUP_MAX_SIZE_REACHED,
 * UNSUPPORTED_VERSION or NO_MEMORY. The caller has checked that no group of another type has the
 * id.
 */
int share_groups_create(
    struct share_groups *groups, const char *id, const char *user, struct share_group **group);

/** Like share_groups_create(), for a group whose entries are being loaded. Fails with NO_MEMORY. */
int share_groups_restore(struct share_groups *groups, const char *id, struct share_group **group);

/** Describes the group. Its state is "Empty" or "Stable". */
struct group_summary share_group_summarize(const struct share_group *group);

/* ---- members --------------------------------------------------------------------------------- */

/** Returns the member with this id (borrowed), or NULL. */
struct share_member *share_group_find_member(const struct share_group *group, const char *id);

/** Returns true if a member subscribes to the topic with this name. */
bool share_group_subscribes(const struct share_group *group, const char *topic);

/** Returns true if share_group_subscribes() holds for any group. */
bool share_groups_subscribe(const struct share_groups *groups, const char *topic);

/** A valid ShareGroupHeartbeat that does not leave. */
struct share_heartbeat {
    struct member_identity identity;
    struct consumer_names topics; /* a negative count means unchanged */
    int32_t epoch;
    const char *user; /* charged for the memory */
};

/**
 * Handles a heartbeat, and sets `*member` (borrowed). The response needs the assignment unless the
 * member has the heartbeat's epoch. Fails with UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH,
 * GROUP_MAX_SIZE_REACHED or NO_MEMORY.
 */
int share_group_heartbeat(struct share_group *group, const struct share_heartbeat *heartbeat,
    const struct share_member **member);

/** Removes a member. Fails with UNKNOWN_MEMBER_ID. */
int share_group_leave(struct share_group *group, const char *member_id);

/** Schedules the removal of the members whose hosts have rebooted; see metadata/boot.h. */
void share_groups_check_boots(struct share_groups *groups);

/* ---- changes by administrators --------------------------------------------------------------- */

/** A request that waits until such changes are stored. It is idle when zeroed. */
struct share_wait {
    struct share_group *group; /* NULL unless it is waiting */
    struct share_wait *prev, *next;
    struct task *task;
    int result; /* once it has ended: 0, or -BUS_ERR_NOT_COORDINATOR */
};

/** Starts a wait, which may end at once. Otherwise its end wakes `task`. */
void share_wait_begin(struct share_wait *wait, struct share_group *group, struct task *task);

/** Cancels a wait. Does nothing unless it is waiting. */
void share_wait_cancel(struct share_wait *wait);

/** Deletes a group without members, after share_entries_delete() for each of its topics. */
void share_group_delete(struct share_group *group);

/** Reports that one of the awaited entries is stored or gone. May free a deleted group. */
void share_group_on_stored(struct share_group *group);

#endif
