/* SPDX-License-Identifier: Apache-2.0
 * The evidence that a group cannot advance, and the verdicts; see group_progress.h.
 */
#include "coordinator/group/group_progress.h"

#include "base/hash.h"
#include "base/list.h"
#include "base/math.h"

#include <stdlib.h>
#include <string.h>

/* Evidence is dropped after this time, so that deleted topics leave nothing behind. */
constexpr int64_t KEPT_MS = 24 * 3600 * 1000;

struct hang {
    struct hang *prev, *next;
    struct progress_leave leave;
    int64_t since_ms;
    int64_t committed; /* at that time */
    int64_t offset, count;
};

struct progress_partition {
    struct partition_key {
        struct uuid topic_id;
        int32_t partition;
    } key; /* hashed as bytes, so it must have no padding */
    UT_hash_handle hh;
    int64_t used_ms;
    struct hang *hangs; /* owned; list, oldest first */

    /* The committed offset to which the fields below apply. */
    int64_t committed;
    int64_t waiting_timestamp_ms; /* see group_progress_set_waiting() */
    int32_t start_count;
    struct progress_start last_start; /* of those that were counted */
    int64_t first_start_ms, last_start_ms;
    int64_t gap_ms;         /* between the last two */
    uint64_t newest_member; /* at the last one */
    uint32_t script_runs;   /* likewise */
    bool has_left;          /* the member that has started last; see group_progress_leave() */
};

/* ---- the table ------------------------------------------------------------------------------- */

static struct progress_partition *
find(const struct group_progress *progress, const struct progress_place *place)
{
    const struct partition_key key = {place->topic_id, place->partition};
    struct progress_partition *p;
    HASH_FIND(hh, progress->partitions, &key, sizeof key, p);
    return p;
}

static void
remove_hang(struct group_progress *progress, struct progress_partition *p, struct hang *hang)
{
    DL_DELETE(p->hangs, hang);
    free(hang);
    --*progress->item_count;
}

static void
remove_partition(struct group_progress *progress, struct progress_partition *p)
{
    while (p->hangs)
        remove_hang(progress, p, p->hangs);
    HASH_DEL(progress->partitions, p);
    free(p);
    --*progress->item_count;
}

static void
sweep(struct group_progress *progress, int64_t now_ms)
{
    if (now_ms - progress->swept_ms < PROGRESS_START_GAP_MS_MAX)
        return;
    progress->swept_ms = now_ms;

    for (struct progress_partition *p = progress->partitions, *next; p; p = next) {
        next = p->hh.next;
        if (!p->hangs && now_ms - p->used_ms > KEPT_MS)
            remove_partition(progress, p);
    }
}

static struct progress_partition *
add_partition(struct group_progress *progress, const struct progress_place *place)
{
    if (*progress->item_count >= PROGRESS_ITEMS_MAX)
        return nullptr;
    struct progress_partition *p = calloc(1, sizeof *p);
    if (!p)
        return nullptr;

    p->key = (struct partition_key){place->topic_id, place->partition};
    p->waiting_timestamp_ms = -1;
    HASH_ADD(hh, progress->partitions, key, sizeof p->key, p);
    if (!hash_added(&p->hh)) {
        free(p);
        return nullptr;
    }
    ++*progress->item_count;
    return p;
}

/** Finds or adds a partition, and drops what a commit has outdated. Returns NULL without memory. */
static struct progress_partition *
get(struct group_progress *progress, int64_t now_ms, const struct progress_place *place)
{
    sweep(progress, now_ms);
    struct progress_partition *p = find(progress, place);
    if (!p && !(p = add_partition(progress, place)))
        return nullptr;

    if (p->committed != place->committed) {
        p->start_count = 0;
        p->waiting_timestamp_ms = -1;
    }
    p->committed = place->committed;
    p->used_ms = now_ms;
    return p;
}

void
group_progress_fini(struct group_progress *progress)
{
    while (progress->partitions)
        remove_partition(progress, progress->partitions);
}

void
group_progress_each(const struct group_progress *progress,
    void (*each)(void *context, const struct uuid *topic_id, int32_t partition), void *context)
{
    for (const struct progress_partition *p = progress->partitions; p; p = p->hh.next)
        each(context, &p->key.topic_id, p->key.partition);
}

/* ---- repeating ------------------------------------------------------------------------------- */

uint64_t
group_progress_add_member(struct group_progress *progress)
{
    return ++progress->newest_member;
}

void
group_progress_end_member(struct group_progress *progress, uint64_t number)
{
    if (number > progress->newest_ended)
        progress->newest_ended = number;
}

/**
 * A script that polls once may not get to a partition in many runs, or may never commit. It then
 * leaves just like a program that fails and closes its consumer. But the script stops within a
 * backlog that it can read, or returns later than a supervisor would restart it. So drop the starts
 * of such runs, unless there are enough for a verdict already: a supervisor raises its delay.
 */
static void
excuse_script(struct group_progress *progress, int64_t now_ms, const struct progress_place *place,
    const struct progress_start *start)
{
    struct progress_partition *p = find(progress, place);
    if (!p || p->start_count == 0)
        return;

    int64_t gap_ms = now_ms - p->last_start_ms;
    bool is_late = p->has_left && gap_ms >= PROGRESS_SCRIPT_GAP_MS;
    bool has_left_backlog = p->has_left && start->age_ms > gap_ms;
    p->has_left = false;
    if (place->committed > p->last_start.record && (is_late || has_left_backlog))
        progress->script_runs++;

    if (p->start_count < PROGRESS_STARTS_MIN &&
        (p->script_runs != progress->script_runs || (is_late && place->committed < 0)))
        p->start_count = 0;
}

void
group_progress_start(struct group_progress *progress, int64_t now_ms,
    const struct progress_place *place, const struct progress_start *start)
{
    struct progress_partition *p = find(progress, place);
    bool has_left = p && p->has_left;
    group_progress_reach(progress, place, place->committed);
    excuse_script(progress, now_ms, place, start);
    if (start->record < 0) {
        group_progress_excuse(progress, place);
        return;
    }

    if (!(p = get(progress, now_ms, place)))
        return;
    if (start->record != p->last_start.record ||
        now_ms - p->last_start_ms > PROGRESS_START_GAP_MS_MAX)
        p->start_count = 0;

    /* A rebalance or a rolling deployment also makes members start, but there only members from
     * before the last start end. */
    if (p->start_count > 0 && progress->newest_ended < p->newest_member)
        return;
    if (start->needs_replay &&
        !replays_have_suspect(&start->replays, p->last_start.replays.count, has_left))
        p->start_count = 0;

    if (p->start_count == 0)
        p->first_start_ms = p->last_start_ms = now_ms;
    p->start_count += p->start_count < INT32_MAX;
    p->gap_ms = now_ms - p->last_start_ms;
    p->last_start_ms = now_ms;
    p->last_start = *start;
    p->newest_member = progress->newest_member;
    p->script_runs = progress->script_runs;
    p->has_left = false;
}

void
group_progress_leave(struct group_progress *progress, const struct progress_place *place)
{
    struct progress_partition *p = find(progress, place);
    if (p)
        p->has_left = true;
}

void
group_progress_excuse(struct group_progress *progress, const struct progress_place *place)
{
    struct progress_partition *p = find(progress, place);
    if (p)
        p->start_count = 0;
}

static bool
is_repeating(const struct progress_partition *p, int64_t now_ms, int64_t committed)
{
    if (p->committed != committed || p->start_count < PROGRESS_STARTS_MIN ||
        p->last_start_ms - p->first_start_ms < PROGRESS_GRACE_MS)
        return false;

    /* A supervisor may double its delay. Once it has given up, the group is a stopped one. */
    return now_ms - p->last_start_ms < PROGRESS_GRACE_MS + 2 * p->gap_ms;
}

bool
group_progress_has_restarts(const struct group_progress *progress, int64_t now_ms)
{
    for (const struct progress_partition *p = progress->partitions; p; p = p->hh.next)
        if (p->committed < 0 && p->start_count > 1 &&
            now_ms - p->last_start_ms <= PROGRESS_START_GAP_MS_MAX)
            return true;
    return false;
}

/* ---- hung ------------------------------------------------------------------------------------ */

static void
add_hang(struct group_progress *progress, struct progress_partition *p, struct hang hang)
{
    struct hang *copy = *progress->item_count < PROGRESS_ITEMS_MAX ? malloc(sizeof *copy) : nullptr;
    if (!copy)
        return;
    *copy = hang;
    DL_APPEND(p->hangs, copy);
    ++*progress->item_count;
}

void
group_progress_leave_holding(struct group_progress *progress, int64_t now_ms,
    const struct progress_place *place, const struct progress_leave *leave, int64_t first,
    int64_t end)
{
    /* A program that commits by hand may have finished some or all records of its last poll. */
    first = max_i64(first, place->committed);
    struct progress_partition *p = first < end ? get(progress, now_ms, place) : nullptr;
    if (p)
        add_hang(progress, p,
            (struct hang){.leave = *leave,
                .since_ms = now_ms,
                .committed = place->committed,
                .offset = first,
                .count = end - first});
}

void
group_progress_leave_unexplained(struct group_progress *progress, int64_t now_ms,
    const struct progress_place *place, const struct progress_leave *leave, int32_t poll_ms)
{
    /* After max.poll.interval.ms, the library may have left for a program that hangs. */
    struct progress_partition *p = find(progress, place);
    if (p && now_ms - p->last_start_ms < poll_ms)
        group_progress_leave(progress, place);

    /* The program may only be sleeping until its next run. So only a committed offset counts at
     * which a member has started long ago, with a record waiting. */
    if (!p || place->committed < 0 || p->committed != place->committed)
        return;
    if (p->start_count > 0 && now_ms - p->first_start_ms >= poll_ms / 2)
        add_hang(progress, p,
            (struct hang){.leave = *leave,
                .since_ms = now_ms,
                .committed = place->committed,
                .offset = p->last_start.record});
}

void
group_progress_reach(
    struct group_progress *progress, const struct progress_place *place, int64_t offset)
{
    struct progress_partition *p = find(progress, place);
    if (!p)
        return;

    /* A program that loads a cache never commits, and may be killed at any time. If it has finished
     * all that waited at its start, none of those records has ended its predecessors. */
    if (place->committed < 0 && offset >= p->last_start.end)
        p->start_count = 0;

    for (struct hang *hang = p->hangs, *next; hang; hang = next) {
        next = hang->next;
        if (hang->offset < offset)
            remove_hang(progress, p, hang);
    }
}

void
group_progress_forget_client(struct group_progress *progress, uint64_t client)
{
    for (struct progress_partition *p = progress->partitions; p; p = p->hh.next)
        for (struct hang *hang = p->hangs, *next; hang; hang = next) {
            next = hang->next;
            if (hang->leave.client == client)
                remove_hang(progress, p, hang);
        }
}

/**
 * Returns the hang from `until_ms` or before that holds up a partition, or NULL. A record hangs one
 * member after the other, so this chooses the one that tells the record most exactly.
 */
static const struct hang *
find_hang(const struct progress_partition *p, int64_t committed, int64_t until_ms)
{
    const struct hang *best = nullptr;
    for (const struct hang *hang = p->hangs; hang; hang = hang->next) {
        /* Another member or a reset may have moved the group on, or back. */
        if (hang->since_ms > until_ms || committed > hang->offset || committed < hang->committed)
            continue;
        if (!best || best->count == 0 || (hang->count > 0 && hang->count < best->count))
            best = hang;
    }
    return best;
}

int64_t
group_progress_held_offset(
    const struct group_progress *progress, const struct progress_place *place)
{
    const struct progress_partition *p = find(progress, place);
    const struct hang *hang = p ? find_hang(p, place->committed, INT64_MAX) : nullptr;
    return hang && hang->count > 0 ? hang->offset : -1;
}

struct progress_verdict
group_progress_judge(
    const struct group_progress *progress, int64_t now_ms, const struct progress_place *place)
{
    const struct progress_partition *p = find(progress, place);
    const struct hang *hang =
        p ? find_hang(p, place->committed, now_ms - PROGRESS_GRACE_MS) : nullptr;
    if (hang)
        return (struct progress_verdict){
            PROGRESS_HUNG, hang->offset, hang->count, hang->leave.process};
    if (p && is_repeating(p, now_ms, place->committed))
        return (struct progress_verdict){
            PROGRESS_REPEATING, p->last_start.record, p->start_count, p->last_start.process};
    return (struct progress_verdict){.problem = PROGRESS_FINE};
}

/* ---- unowned --------------------------------------------------------------------------------- */

void
group_progress_set_waiting(struct group_progress *progress, int64_t now_ms,
    const struct progress_place *place, int64_t timestamp_ms)
{
    struct progress_partition *p = get(progress, now_ms, place);
    if (p)
        p->waiting_timestamp_ms = timestamp_ms;
}

bool
group_progress_is_unowned(const struct group_progress *progress, int64_t wall_ms,
    const struct progress_place *place, int64_t assigned_ms)
{
    /* Between the two rounds of a cooperative rebalance, a partition that moves has no owner until
     * the next poll of its last one. */
    int64_t grace_ms = place->committed < 0 ? PROGRESS_GRACE_MS : PROGRESS_UNOWNED_MS;
    const struct progress_partition *p = find(progress, place);
    if (!p || assigned_ms < grace_ms || p->committed != place->committed)
        return false;
    return p->waiting_timestamp_ms >= 0 && p->waiting_timestamp_ms <= wall_ms - PROGRESS_UNOWNED_MS;
}
