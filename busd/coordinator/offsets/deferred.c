/* SPDX-License-Identifier: Apache-2.0
 * Decides which commits are deferred, and stores them; see deferred.h. record.c ends a deferred
 * commit when a record for its offset is applied.
 */
#include "coordinator/offsets/deferred.h"

#include "base/list.h"
#include "base/math.h"
#include "coordinator/offsets/cache.h"
#include "coordinator/offsets/record.h"
#include "metadata/space_budget.h"
#include "runtime/clock_source.h"

#include <stdlib.h>
#include <string.h>

enum { STORE_INTERVAL_MS = 5000 };

/* ---- deferring ------------------------------------------------------------------------------- */

static bool
reads_only_volatile_topics(const struct offsets *o, const struct offsets_group *group)
{
    for (const struct offsets_entry *entry = group->entries; entry; entry = entry->next) {
        const struct topic_image *topic = image_find_topic_by_id(o->image, &entry->topic->id);
        const struct partition_info *p =
            topic ? image_find_partition(topic, entry->partition) : NULL;
        if (!p || p->replica_count > 1 || topic_medium(topic) != MEDIUM_MEMORY)
            return false;
    }
    return true;
}

/**
 * Returns true if losing the commit of `item` could only repeat records. Losing a first commit, or
 * one that goes back, could skip some. Longer metadata must be charged to its user by a write.
 */
static bool
only_advances(const struct offsets *o, const char *group, const struct offsets_item *item)
{
    const struct offsets_entry *entry =
        offsets_entry_lookup(o, group, item->topic, item->partition);
    if (!entry || entry->offset < 0 || item->offset < offsets_entry_position(entry).offset)
        return false;
    return offsets_charged_bytes(group, item->metadata) <=
           offsets_charged_bytes(group, entry->metadata);
}

/** Returns false if out of memory. */
static bool
defer_item(struct offsets *o, const struct offsets_commit *commit, const struct offsets_item *item)
{
    struct offsets_position position = offsets_position_of(o, item);
    size_t metadata_bytes = strlen(position.metadata) + 1;
    struct deferred_commit *deferred = calloc(1, sizeof *deferred + metadata_bytes);
    if (!deferred)
        return false;

    position.metadata = memcpy(deferred->metadata, position.metadata, metadata_bytes);
    position.commit_ms = clock_source_wall_ms(o->clock);
    deferred->position = position;
    deferred->retention_ms = commit->retention_ms;
    deferred->entry = offsets_entry_lookup(o, commit->group, item->topic, item->partition);

    offsets_entry_end_deferral(o, deferred->entry);
    deferred->entry->deferred = deferred;
    DL_APPEND(o->deferred, deferred);
    return true;
}

bool
offsets_defer(struct offsets *o, const struct offsets_commit *commit)
{
    struct offsets_group *group = offsets_group_find(o, commit->group);
    if (!group)
        return false;

    int64_t now_ms = clock_source_mono_ms(o->clock);
    bool is_frequent = now_ms < group->frequent_until_ms;
    group->frequent_until_ms = now_ms + STORE_INTERVAL_MS;
    if (!is_frequent) {
        group->store_ms = now_ms + STORE_INTERVAL_MS;
        return false;
    }

    if (!reads_only_volatile_topics(o, group))
        return false;
    for (size_t i = 0; i < commit->count; i++)
        if (!only_advances(o, commit->group, &commit->items[i]))
            return false;

    o->store_ms = o->deferred ? min_i64(o->store_ms, group->store_ms) : group->store_ms;
    for (size_t i = 0; i < commit->count; i++)
        if (!defer_item(o, commit, &commit->items[i]))
            return false;
    return true;
}

/* ---- storing --------------------------------------------------------------------------------- */

/** Queues the record of a deferred commit. After a failure, the next interval tries again. */
static void
store_commit(struct offsets *o, const struct deferred_commit *deferred)
{
    const struct offsets_entry *entry = deferred->entry;
    if (entry->topic->dead || state_log_partition_ready(o->log, entry->group->partition) < 0)
        return;

    /* The jobs of one loop iteration share a batch and a flush. */
    struct state_log_job *job = state_log_job_new(o->log, entry->group->partition);
    if (!job)
        return;
    state_log_job_charge(job, fair_quota_user(&entry->space), 0);
    if (offsets_put_deferred(o, job, deferred) == 0)
        state_log_job_queue(job, NULL);
    else
        state_log_job_free(job);
}

/** Finds the commits whose record has failed, so that they are stored again. */
static void
detect_failed_records(struct offsets *o)
{
    for (struct deferred_commit *d = o->deferred; d; d = d->next)
        if (d->has_record && !state_log_has_pending(o->log, d->entry->group->partition))
            d->has_record = false;
}

void
offsets_deferred_store(struct offsets *o, int32_t partition)
{
    detect_failed_records(o);
    for (const struct deferred_commit *d = o->deferred; d; d = d->next)
        if (!d->has_record && (partition < 0 || d->entry->group->partition == partition))
            store_commit(o, d);
}

void
offsets_deferred_run(struct offsets *o)
{
    int64_t now_ms = clock_source_mono_ms(o->clock);
    if (!o->deferred || now_ms < o->store_ms)
        return;

    detect_failed_records(o);
    for (const struct deferred_commit *d = o->deferred; d; d = d->next)
        if (!d->has_record && now_ms >= d->entry->group->store_ms)
            store_commit(o, d);

    o->store_ms = INT64_MAX;
    for (const struct deferred_commit *d = o->deferred; d; d = d->next) {
        struct offsets_group *group = d->entry->group;
        if (now_ms >= group->store_ms)
            group->store_ms = now_ms + STORE_INTERVAL_MS;
        o->store_ms = min_i64(o->store_ms, group->store_ms);
    }
}

/*
 * The commits outlast a mere reload, as when a reassignment begins or the lease lapses. This broker
 * is then still the only one that has served the group.
 */
void
offsets_deferred_follow_leaders(struct offsets *o)
{
    const struct topic_image *topic = image_find_topic(o->image, OFFSETS_TOPIC);
    for (struct deferred_commit *d = o->deferred, *next; d; d = next) {
        next = d->next;
        const struct partition_info *p =
            topic ? image_find_partition(topic, d->entry->group->partition) : NULL;
        if (!p || (p->leader >= 0 && p->leader != o->image->local_node))
            offsets_entry_end_deferral(o, d->entry);
    }
}
