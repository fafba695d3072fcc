/* SPDX-License-Identifier: Apache-2.0
 * What ends offsets without anybody asking: age, and the end of their topics.
 */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/trace.h"
#include "coordinator/offsets/offsets_internal.h"
#include "runtime/clock_source.h"

#include <string.h>

enum { MS_A_MINUTE = 60000 };

/** Tombstones are gathered for each partition of the topic, and queued some hundred at a time. */
static void
queue_removals(struct offsets_part *part)
{
    if (part->removals)
        offsets_job_queue(part->removals);
    part->removals = NULL;
}

static void
queue_all_removals(struct offsets *o)
{
    for (int32_t i = 0; i < o->part_count; i++)
        queue_removals(&o->parts[i]);
}

/** A job of the partition with room for more. */
static struct offsets_job *
removals_of(struct offsets_part *part)
{
    if (part->removals && offsets_job_is_full(part->removals))
        queue_removals(part);
    if (!part->removals)
        part->removals = offsets_job_new(part, NULL);
    return part->removals;
}

/** Without memory nothing happens: the next check finds it again. */
static void
remove_offset(struct offsets_part *part, const char *group, const char *topic, int32_t partition)
{
    struct offsets_job *job = removals_of(part);
    if (!job || offsets_put_removal(job, group, topic, partition) < 0)
        trace(TRACE_WARNING, "removing an offset of group %s: %s", group, err_text());
}

/* ---- what is on its way --------------------------------------------------------------------- */

static void
visit_job(
    struct offsets *o, const struct offsets_job *job, offsets_record_visit *visit, void *context)
{
    struct offsets_raw raw;
    struct offsets_record record;
    for (size_t at = 0; job->commits && offsets_next_record(job, &at, &raw);) {
        arena_reset(&o->arena);
        if (offsets_record_read(&raw, &record, &o->arena) == 0 && !record.removed &&
            record.type == OFFSETS_RECORD_COMMIT)
            visit(context, &record);
    }
}

void
offsets_each_pending(struct offsets_part *part, offsets_record_visit *visit, void *context)
{
    for (struct offsets_flight *flight = part->flights; flight; flight = flight->next)
        for (struct offsets_job *job = flight->jobs; job; job = job->next)
            visit_job(part->offsets, job, visit, context);
    for (struct offsets_job *job = part->jobs; job; job = job->next)
        visit_job(part->offsets, job, visit, context);
}

/* ---- age ------------------------------------------------------------------------------------ */

static bool
note_read(void *context, const char *bytes, size_t n)
{
    struct offsets *o = context;
    char name[CLUSTER_TOPIC_NAME_MAX + 1];
    if (n >= sizeof name || memchr(bytes, '\0', n))
        return false;
    memcpy(name, bytes, n);
    name[n] = '\0';
    struct offsets_topic *topic = offsets_topic_find(o, name);
    if (topic)
        topic->read_in = o->looks;
    return false;
}

/** Once for all offsets of a group: both they and its subscriptions may be many. */
static enum offsets_usage
look_at(struct offsets *o, const struct offsets_group *group)
{
    o->looks++;
    if (o->given.ops->usage)
        return o->given.ops->usage(o->given.context, group->name, note_read, o);
    return group->members ? OFFSETS_READS_ANY : OFFSETS_UNUSED;
}

/** How old offsets may become, and how old they are now. */
struct age {
    struct offsets *offsets;
    int64_t life_ms, retention_ms;
};

/** Kafka's rule: a group without members ages as a whole from when it lost them, unless it never
 * had any; with members, what they do not read ages from the commit. */
static bool
has_expired(const struct age *age, const struct offsets_entry *entry, enum offsets_usage usage)
{
    const struct offsets_group *group = entry->group;
    if (usage == OFFSETS_READS_ANY || entry->topic->read_in == age->offsets->looks)
        return false;
    /* What says that the members are gone may still be on its way to the topic. */
    if (usage == OFFSETS_UNUSED && group->members)
        return false;
    bool whole = usage == OFFSETS_UNUSED && !group->simple;
    int64_t from_ms =
        whole && group->since_life_ms > entry->life_ms ? group->since_life_ms : entry->life_ms;
    int64_t retention_ms = entry->retention_ms >= 0 ? entry->retention_ms : age->retention_ms;
    if (entry->retention_ms >= 0)
        from_ms = entry->life_ms;
    return age->life_ms - from_ms >= retention_ms;
}

static void
expire_group(const struct age *age, struct offsets_group *group)
{
    struct offsets *o = age->offsets;
    struct offsets_part *part = &o->parts[group->partition];
    MUST(part->ready);
    enum offsets_usage usage = look_at(o, group);
    size_t expired = 0;
    for (struct offsets_entry *entry = group->entries; entry; entry = entry->next)
        if (has_expired(age, entry, usage)) {
            expired++;
            remove_offset(part, group->name, entry->topic->name, entry->partition);
        }
    bool idle = group->metadata && !group->members && usage == OFFSETS_UNUSED;
    if (!idle || expired < group->entry_count)
        return;
    struct offsets_job *job = removals_of(part);
    if (!job || offsets_put_group(job, group->name, NULL) < 0)
        trace(TRACE_WARNING, "removing group %s: %s", group->name, err_text());
}

/** A tombstone would go behind the commit that is on its way, and take that along. */
static void
renew_entry(void *context, const struct offsets_record *record)
{
    const struct age *age = context;
    struct offsets_entry *entry =
        offsets_entry_named(age->offsets, record->group, record->topic, record->partition);
    if (entry)
        entry->life_ms = age->life_ms;
}

void
offsets_expire_run(struct offsets *o)
{
    int64_t now = clock_source_mono_ms(o->given.clock);
    if (now < o->check_ms)
        return;
    int64_t interval_ms = offsets_setting(o, BROKER_OFFSETS_RETENTION_CHECK_INTERVAL_MS);
    o->check_ms = now + interval_ms;
    /* The clock of ages is stored with every save: see to one. */
    if (o->saving.due_ms < 0 && o->groups)
        o->saving.due_ms = now;
    struct age age = {.offsets = o,
        .life_ms = offsets_life_ms(o),
        .retention_ms = offsets_setting(o, BROKER_OFFSETS_RETENTION_MINUTES) * MS_A_MINUTE};
    for (int32_t i = 0; i < o->part_count; i++)
        offsets_each_pending(&o->parts[i], renew_entry, &age);
    for (struct offsets_group *group = o->groups; group; group = group->hh.next)
        if (o->parts[group->partition].ready)
            expire_group(&age, group);
    queue_all_removals(o);
}

/* ---- topics that are gone ------------------------------------------------------------------- */

/** Drops what a group has for dead topics. Where the name lives again with an offset of its own,
 * that is the newest in the log, and there is nothing to remove from it. */
static void
bury_of(struct offsets *o, struct offsets_group *group)
{
    MUST(o->parts[group->partition].ready);
    for (struct offsets_entry *entry = group->entries, *next; entry; entry = next) {
        next = entry->next;
        if (!entry->topic->dead)
            continue;
        struct offsets_entry *living =
            offsets_entry_named(o, group->name, entry->topic->name, entry->partition);
        if (!living || living == entry)
            remove_offset(
                &o->parts[group->partition], group->name, entry->topic->name, entry->partition);
        offsets_entry_drop(o, entry);
    }
}

static bool
anybody_dead(const struct offsets *o)
{
    for (const struct offsets_topic *topic = o->topics; topic; topic = topic->hh.next)
        if (topic->dead)
            return true;
    return o->unknown_topics != NULL;
}

void
offsets_bury(struct offsets *o)
{
    if (!anybody_dead(o))
        return;
    for (struct offsets_group *group = o->groups, *next; group; group = next) {
        next = group->hh.next;
        if (!o->parts[group->partition].ready)
            continue;
        bury_of(o, group);
        offsets_group_drop(o, group);
    }
    queue_all_removals(o);
}

/** A topic that has ended. */
struct ended {
    struct offsets_part *part;
    const char *topic;
};

/** What is on its way for the topic would come into force behind its end. */
static void
bury_record(void *context, const struct offsets_record *record)
{
    const struct ended *ended = context;
    if (strcmp(record->topic, ended->topic) == 0)
        remove_offset(ended->part, record->group, record->topic, record->partition);
}

void
offsets_topic_deleted(struct offsets *o, const struct cluster_topic *gone)
{
    struct offsets_topic *topic;
    HASH_FIND(hh, o->topics, &gone->id, sizeof gone->id, topic);
    if (topic)
        topic->dead = true;
    for (int32_t i = 0; i < o->part_count; i++) {
        struct ended ended = {&o->parts[i], gone->name};
        offsets_each_pending(ended.part, bury_record, &ended);
        queue_removals(ended.part);
    }
    offsets_bury(o);
    /* The topic may be made again before the loop turns: its end comes before that in the log. */
    for (int32_t i = 0; i < o->part_count; i++)
        if (o->parts[i].jobs && offsets_part_harden(&o->parts[i]) < 0)
            trace(TRACE_WARNING, "the offsets of topic %s: %s", gone->name, err_text());
}
