/* SPDX-License-Identifier: Apache-2.0
 * Absent members, and the partitions in which they may still commit; see absence.h.
 */
#include "coordinator/group/absence.h"

#include "base/check.h"
#include "base/list.h"

#include <stdlib.h>
#include <string.h>

static int
compare_partitions(const void *a, const void *b)
{
    const struct absent_partition *x = a, *y = b;
    int order = memcmp(&x->topic_id, &y->topic_id, sizeof x->topic_id);
    return order != 0 ? order : (x->index > y->index) - (x->index < y->index);
}

static struct absent_partition *
find_partition(const struct absence *absence, const struct uuid *topic_id, int32_t index)
{
    const struct absent_partition key = {.topic_id = *topic_id, .index = index};
    return (struct absent_partition *)bsearch(
        &key, absence->partitions, absence->count, sizeof key, compare_partitions);
}

void
absence_begin(struct groups *groups, struct group *group, const struct consumer_member *member,
    const char *user, struct absence **slot)
{
    MUST(!*slot);
    const struct consumer_partition *owned = member ? member->owned : nullptr;
    const char *id = member ? member->identity.id : "";

    size_t bytes = sizeof(struct absence) + strlen(id) + 1;
    for (const struct consumer_partition *p = owned; p; p = p->next_owned)
        bytes += sizeof(struct absent_partition);
    if (!fair_quota_allows(&groups->memory, user, (int64_t)bytes, groups->config.bytes_max))
        return;
    struct absence *absence = *slot = calloc(1, bytes);
    if (!absence)
        return;

    for (const struct consumer_partition *p = owned; p; p = p->next_owned)
        absence->partitions[absence->count++] = (struct absent_partition){.topic_id = p->topic->id,
            .index = p->index,
            .epoch = p->epoch,
            .is_changed = p->changed_under == member->number};
    qsort(absence->partitions, absence->count, sizeof *absence->partitions, compare_partitions);

    absence->member_id = memcpy(absence->partitions + absence->count, id, strlen(id) + 1);
    absence->groups = groups;
    absence->group = group;
    absence->slot = slot;
    fair_quota_charge(&groups->memory, &absence->memory, user, (int64_t)bytes);
    DL_PREPEND(group->absences, absence);
}

void
absence_end(struct absence *absence)
{
    if (!absence)
        return;
    DL_DELETE(absence->group->absences, absence);
    fair_quota_release(&absence->groups->memory, &absence->memory);
    *absence->slot = nullptr;
    free(absence);
}

void
absences_end_all(struct group *group)
{
    for (struct absence *absence = group->absences, *next; absence; absence = next) {
        next = absence->next;
        absence_end(absence);
    }
}

const struct absence *
absence_find(const struct group *group, const char *member_id)
{
    if (!group->absences || !*member_id)
        return nullptr;

    /* The member may have joined again on another connection, before busd sees the old one end. */
    const struct consumer_member *member =
        group->consumer ? consumer_find(group->consumer, member_id) : nullptr;
    if (member && !member->has_left)
        return nullptr;

    const struct absence *absence = group->absences;
    while (absence && strcmp(absence->member_id, member_id) != 0)
        absence = absence->next;
    return absence;
}

bool
absence_may_commit(
    const struct absence *absence, int32_t epoch, const struct uuid *topic_id, int32_t partition)
{
    const struct absent_partition *p = find_partition(absence, topic_id, partition);
    return p && !p->is_changed && epoch >= p->epoch;
}

static bool
is_from(const struct offset_update *update, const char *member_id)
{
    return update->member_id && strcmp(update->member_id, member_id) == 0;
}

/** A member that commits some of the records that it holds is working on the others. */
static void
advance_hang(struct hang *hang, int64_t now_ms, const struct offset_update *update)
{
    if (hang->partition != update->partition || !uuid_equal(&hang->topic_id, &update->topic_id) ||
        update->offset <= hang->offset)
        return;
    hang->exists &= update->offset < hang->end;
    hang->offset = hang->committed = update->offset;
    hang->since_ms = now_ms;
}

void
absences_note_update(struct group *group, int64_t now_ms, const struct offset_update *update)
{
    for (struct absence *absence = group->absences; absence; absence = absence->next) {
        struct absent_partition *p = find_partition(absence, &update->topic_id, update->partition);
        if (p && is_from(update, absence->member_id))
            advance_hang(&absence->hang, now_ms, update);
        else if (p)
            p->is_changed = true;
    }

    /* The present owner may be in a slow poll already, and not leave until later. Its position does
     * not include this update either, unless it commits once more as a member. */
    struct consumer_partition *p =
        consumer_find_partition(group, &update->topic_id, update->partition);
    if (p && p->owner)
        p->changed_under = is_from(update, p->owner->identity.id) ? 0 : p->owner->number;
}
