/* SPDX-License-Identifier: Apache-2.0
 * Decides whether a group can advance, as a pure state machine by the rules of group.h.
 *
 * A committed offset that stands still proves nothing, because a program may pause, commit rarely
 * or run once a night. So each verdict needs evidence of a failure:
 *
 *     hung       a member has left with records in hand, and its client is still connected
 *     repeating  members keep ending, and each next one starts at the same record
 *     unowned    the members subscribe to the topic, but none has the partition
 *
 * The evidence is not stored, and ends with its group. It is never a reason to fail a request:
 * without memory, it stays incomplete. api/group/progress.h supplies the events.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef COORDINATOR_GROUP_GROUP_PROGRESS_H
#define COORDINATOR_GROUP_GROUP_PROGRESS_H

#include "partition/replays.h"
#include "protocol/schema.h"

enum {
    PROGRESS_GRACE_MS = 30000, /* for another member to take over, and to commit */
    PROGRESS_STARTS_MIN = 4,
    PROGRESS_START_GAP_MS_MAX = 900000, /* a job that runs more rarely is not being restarted */
    PROGRESS_SCRIPT_GAP_MS = 50000,     /* less than cron's, more than a supervisor's first ones */
    PROGRESS_UNOWNED_MS = 360000, /* Kafka clients look for new partitions every five minutes */
    PROGRESS_ITEMS_MAX = 1 << 16, /* partitions and hung members, of all groups; 15 MiB */
    PROGRESS_PROCESS_BYTES = 80,
};

/** The evidence about one group. The owner sets `item_count`, and zeroes the rest. */
struct group_progress {
    size_t *item_count;                    /* borrowed; shared by all groups */
    struct progress_partition *partitions; /* owned; hash table */
    uint64_t newest_member, newest_ended;  /* members are numbered in the order of their joins */
    uint32_t script_runs;                  /* that have ended after a part of the work */
    int64_t swept_ms;
};

/** A partition, with the offset that the group has committed there now. */
struct progress_place {
    struct uuid topic_id;
    int32_t partition;
    int64_t committed; /* -1 if there is none */
};

/** Frees the evidence. */
void group_progress_fini(struct group_progress *progress);

/* ---- events ---------------------------------------------------------------------------------- */

/** Returns the number of a member that joins, which is never 0. */
uint64_t group_progress_add_member(struct group_progress *progress);

/** Records that a member has left, or was removed or replaced. */
void group_progress_end_member(struct group_progress *progress, uint64_t number);

/** A member that begins to read a partition. */
struct progress_start {
    int64_t record; /* the offset of the first unread record; negative if none is known */
    int64_t age_ms; /* of that record, or 0 */
    int64_t end;    /* the offset after the last record that waits */
    /* Without a commit, a Kafka client may just as well begin at the end of the log. Its start then
     * counts only if `replays` has a new suspect. */
    bool needs_replay;
    struct replays replays;
    char process[PROGRESS_PROCESS_BYTES];
};

/** Records the start of a member in a partition. */
void group_progress_start(struct group_progress *progress, int64_t now_ms,
    const struct progress_place *place, const struct progress_start *start);

/** Records that a member has finished the records before `offset`. */
void group_progress_reach(
    struct group_progress *progress, const struct progress_place *place, int64_t offset);

/**
 * Records that the member of a partition leaves without having failed there. Its last poll has
 * returned records of another partition or, in a group without a commit, it has handled that poll.
 */
void group_progress_excuse(struct group_progress *progress, const struct progress_place *place);

/** Records that the member of a partition leaves, instead of vanishing as in a crash. */
void group_progress_leave(struct group_progress *progress, const struct progress_place *place);

/** A member that leaves while its client stays connected. */
struct progress_leave {
    uint64_t client; /* identifies the connection */
    char process[PROGRESS_PROCESS_BYTES];
};

/** Records that a member leaves with the offsets from `first` to before `end` in hand. */
void group_progress_leave_holding(struct group_progress *progress, int64_t now_ms,
    const struct progress_place *place, const struct progress_leave *leave, int64_t first,
    int64_t end);

/**
 * Records that the member of a partition leaves without saying why. `poll_ms` is its
 * max.poll.interval.ms.
 */
void group_progress_leave_unexplained(struct group_progress *progress, int64_t now_ms,
    const struct progress_place *place, const struct progress_leave *leave, int32_t poll_ms);

/** Records that a client which has left has joined again, or has disconnected. */
void group_progress_forget_client(struct group_progress *progress, uint64_t client);

/** Records the timestamp of the first unread record in a partition without an owner, or -1. */
void group_progress_set_waiting(struct group_progress *progress, int64_t now_ms,
    const struct progress_place *place, int64_t timestamp_ms);

/* ---- verdicts -------------------------------------------------------------------------------- */

enum progress_problem : uint8_t {
    PROGRESS_FINE,
    PROGRESS_HUNG,
    PROGRESS_REPEATING,
    PROGRESS_UNOWNED,
};

struct progress_verdict {
    enum progress_problem problem;
    int64_t offset;
    int64_t count;       /* HUNG: the records in hand, or 0 if unknown; REPEATING: the starts */
    const char *process; /* HUNG and REPEATING; borrowed until the next event */
};

/** Calls `each`, which must cause no event, for each partition that has any evidence. */
void group_progress_each(const struct group_progress *progress,
    void (*each)(void *context, const struct uuid *topic_id, int32_t partition), void *context);

/** Returns whether a partition is hung or repeating. */
struct progress_verdict group_progress_judge(
    const struct group_progress *progress, int64_t now_ms, const struct progress_place *place);

/** Returns true if members keep starting at a record before the first commit in its partition. */
bool group_progress_has_restarts(const struct group_progress *progress, int64_t now_ms);

/** Returns the offset at which a member has left with known records in hand, or -1. */
int64_t group_progress_held_offset(
    const struct group_progress *progress, const struct progress_place *place);

/**
 * Returns true if a subscribed partition should have an owner by now, although the assignment that
 * is `assigned_ms` old gives it none. `wall_ms` is the present time, as in records.
 */
bool group_progress_is_unowned(const struct group_progress *progress, int64_t wall_ms,
    const struct progress_place *place, int64_t assigned_ms);

#endif
