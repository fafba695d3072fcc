/* SPDX-License-Identifier: Apache-2.0
 * Absent members: those that have left a group because their program did not poll in time, and
 * whose client is still connected.
 *
 * Such a member may still commit what it has handled, unless somebody else has changed that offset
 * meanwhile. Its absence therefore lists the partitions that it had, and each change of an offset
 * strikes that partition from the lists of all others. That happens when the change is queued, so
 * a late commit cannot overtake one that is still being flushed.
 *
 * An absence is not stored. It ends when its client joins again or disconnects, and with the group
 * in memory. So after a restart or a move of the coordinator, which may have missed a change, a
 * late commit fails.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef COORDINATOR_GROUP_ABSENCE_H
#define COORDINATOR_GROUP_ABSENCE_H

#include "coordinator/group/consumer.h"

enum { HANG_PROCESS_BYTES = 80 };

/** The records that an absent member has not finished; see api/group/progress.h. */
struct hang {
    bool exists;
    struct uuid topic_id;
    int32_t partition;
    int64_t offset, end; /* equal if the member has not said what it holds */
    int64_t committed;   /* the group's offset at `since_ms` */
    int64_t since_ms;    /* its leave, or its last commit there */
    int64_t polled_ms;   /* when it has got the records */
    char process[HANG_PROCESS_BYTES];
};

struct absent_partition {
    struct uuid topic_id;
    int32_t index;
    int32_t epoch; /* in which the member has received it */
    bool is_changed;
};

struct absence {
    struct absence *prev, *next; /* in group.absences, the newest first */
    struct groups *groups;
    struct group *group;
    struct absence **slot; /* the client's pointer to this */
    struct quota_charge memory;
    struct hang hang;
    const char *member_id; /* in this allocation; "" if it may commit nothing */
    size_t count;
    struct absent_partition partitions[]; /* sorted */
};

/**
 * Adds the absence of a member that is about to leave, and points `*slot`, which must be NULL and
 * must not move, at it. With a NULL `member`, it allows no commit. Leaves `*slot` NULL if memory
 * or the user's part of groups.max.bytes is exhausted.
 */
void absence_begin(struct groups *groups, struct group *group, const struct consumer_member *member,
    const char *user, struct absence **slot);

/** Frees an absence, which may be NULL, and clears its slot. */
void absence_end(struct absence *absence);

/** Returns the absence of the member that a commit names. Returns NULL if that is in the group. */
const struct absence *absence_find(const struct group *group, const char *member_id);

/** Returns true if the member may commit an offset that it has reached in `epoch`. */
bool absence_may_commit(
    const struct absence *absence, int32_t epoch, const struct uuid *topic_id, int32_t partition);

/** A commit or deletion of one offset. */
struct offset_update {
    const char *member_id; /* NULL if it is not from a member */
    struct uuid topic_id;
    int32_t partition;
    int64_t offset;
};

/** Records an update that has been queued, so that no late commit of another member undoes it. */
void absences_note_update(struct group *group, int64_t now_ms, const struct offset_update *update);

/** Ends all absences of a group, as when its deletion has been queued. */
void absences_end_all(struct group *group);

#endif
