/* SPDX-License-Identifier: Apache-2.0
 * What the commands about consumer groups share.
 */
#ifndef BUSCTL_GROUP_GROUP_H
#define BUSCTL_GROUP_GROUP_H

#include "busctl/cli/partition_list.h"

/** A partition of a group: committed for, or in the hands of a member, or both. */
struct group_row {
    const char *topic; /* borrowed from the view */
    int32_t partition;
    int32_t member;                             /* its number; -1 nobody has it */
    int64_t committed, log_start, log_end, lag; /* -1: none, or not known */
};

/** All that busctl shows of one group. */
struct group_view {
    struct bus_groups *groups;   /* owned; one group */
    struct bus_commits *commits; /* owned */
    struct group_row *rows;      /* owned; by topic and partition */
    size_t count;
    int64_t lag; /* of all rows where it is known; -1: of none */
};

/** Adds a lag to a sum; -1 in either is "not known", which counts only when nothing is. */
void group_add_lag(int64_t *sum, int64_t lag);

/** Fetches a group. Exit code after telling; group_view_fini() in any case. */
int group_view_init(struct ctl *ctl, struct bus *bus, const char *group, struct group_view *view);

/** Releases it. */
void group_view_fini(struct group_view *view);

/**
 * Tells that the group has members and names some of them; `then` is what can be done when they
 * are stopped. Returns CTL_FAILED.
 */
int group_fail_has_members(struct ctl *ctl, const struct bus_groups *groups, const char *action);

/**
 * Tells why something could not be done with a group, as ctl_fail_bus(); when members are in the
 * way it names them.
 */
int group_fail(struct ctl *ctl, struct bus *bus, int rc, const char *group, const char *action);

#endif
