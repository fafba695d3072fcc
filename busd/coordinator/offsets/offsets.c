/* SPDX-License-Identifier: Apache-2.0
 * The public interface of the offsets store: queries, changes, and its life cycle.
 */
#include "coordinator/offsets/offsets.h"

#include "base/check.h"
#include "base/err.h"
#include "base/programs.h"
#include "base/trace.h"
#include "coordinator/offsets/cache.h"
#include "coordinator/offsets/expiration.h"
#include "coordinator/offsets/failover.h"
#include "coordinator/offsets/log_writer.h"
#include "coordinator/offsets/offsets_internal.h"
#include "coordinator/offsets/record.h"
#include "coordinator/offsets/snapshot.h"
#include "protocol/wire.h"
#include "runtime/clock_source.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    PREALLOCATE_BYTES = 1 << 20,    /* small: the topic grows slowly and has many partitions */
    REPLACEMENT_CHARACTER = 0xfffd, /* Java's substitute for invalid UTF-8 */
};

int64_t
offsets_uptime_ms(const struct offsets *o)
{
    return o->uptime_base_ms + clock_source_mono_ms(o->options.clock) - o->opened_ms;
}

int64_t
offsets_setting(const struct offsets *o, enum broker_setting id)
{
    return settings_int(&o->options.controller->image.settings, id);
}

bool
offsets_is_single_broker(const struct offsets *o)
{
    const struct metadata_image *image = &o->options.controller->image;
    return image->node_count == 1 && image->nodes[0].id == image->local_node;
}

void
offsets_groups_moved(struct offsets *o)
{
    if (o->options.ops->on_groups_moved)
        o->options.ops->on_groups_moved(o->options.context);
}

static const struct topic_image *
find_offsets_topic(const struct offsets *o)
{
    return image_find_topic(&o->options.controller->image, OFFSETS_TOPIC);
}

/* ---- mapping groups to partitions ------------------------------------------------------------ */

/** Decodes the UTF-8 code point at `*at` and advances past it. */
static uint32_t
next_code_point(const char **at)
{
    const uint8_t *p = (const uint8_t *)*at;
    int trailing = p[0] < 0x80 ? 0 : (p[0] & 0xe0) == 0xc0 ? 1 : (p[0] & 0xf0) == 0xe0 ? 2 : 3;
    bool valid = p[0] < 0x80 || (p[0] >= 0xc2 && p[0] <= 0xf4);
    uint32_t code = trailing == 0 ? p[0] : p[0] & (0x3fu >> trailing);
    int n = 1;
    while (valid && n <= trailing && (p[n] & 0xc0) == 0x80)
        code = code << 6 | (p[n++] & 0x3f);
    *at += n;
    return valid && n == trailing + 1 ? code : REPLACEMENT_CHARACTER;
}

/** Computes Java's String.hashCode(), which is defined over UTF-16 code units. */
static int32_t
java_hash(const char *text)
{
    uint32_t hash = 0;
    while (*text) {
        uint32_t code = next_code_point(&text);
        if (code > 0xffff) {
            code -= 0x10000;
            hash = hash * 31 + (0xd800 | code >> 10);
            code = 0xdc00 | (code & 0x3ff);
        }
        hash = hash * 31 + code;
    }
    return (int32_t)hash;
}

int32_t
offsets_partition_for(const struct offsets *o, const char *group)
{
    int32_t hash = java_hash(group);
    if (o->partition_count == 0 || hash == INT32_MIN)
        return 0;
    return (hash < 0 ? -hash : hash) % o->partition_count;
}

int
offsets_ready(const struct offsets *o, const char *group)
{
    if (o->partition_count == 0)
        return offsets_is_single_broker(o) ? 0
                                           : err_set(BUS_ERR_NOT_COORDINATOR, OFFSETS_TOPIC
                                                 " does not exist yet: find the coordinator again");
    const struct offsets_partition *partition = &o->partitions[offsets_partition_for(o, group)];
    int rc = offsets_check_leader(partition);
    if (rc < 0 || partition->ready)
        return rc;
    if (partition->failed)
        return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
            OFFSETS_TOPIC "-%" PRId32 " is offline: see the busd log, then restart busd",
            partition->index);
    return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
        OFFSETS_TOPIC "-%" PRId32 " is not loaded yet", partition->index);
}

bool
offsets_is_unreadable(const struct offsets *o, int32_t index)
{
    return index < o->partition_count && !o->partitions[index].ready &&
           o->partitions[index].load_error < 0;
}

bool
offsets_is_loading(const struct offsets *o)
{
    for (int32_t i = 0; i < o->partition_count; i++) {
        const struct offsets_partition *partition = &o->partitions[i];
        const struct partition_info *info = offsets_partition_info(partition);
        if (!partition->ready && !partition->failed && info &&
            info->leader == o->options.controller->image.local_node)
            return true;
    }
    return false;
}

/* ---- reading -------------------------------------------------------------------------------- */

static struct offsets_position
position_of(const struct offsets_entry *entry)
{
    return (struct offsets_position){.offset = entry->offset,
        .leader_epoch = entry->leader_epoch,
        .read_epoch = entry->read_epoch,
        .metadata = entry->metadata ? entry->metadata : "",
        .commit_ms = entry->commit_ms};
}

bool
offsets_find(const struct offsets *o, const char *group, const char *topic, int32_t partition,
    struct offsets_position *position)
{
    const struct offsets_entry *entry = offsets_entry_lookup(o, group, topic, partition);
    if (!entry || entry->topic->dead)
        return false;
    *position = position_of(entry);
    return true;
}

static int
compare_entries(const void *a, const void *b)
{
    const struct offsets_entry *x = *(const struct offsets_entry *const *)a;
    const struct offsets_entry *y = *(const struct offsets_entry *const *)b;
    int order = strcmp(x->topic->name, y->topic->name);
    return order ? order : (x->partition > y->partition) - (x->partition < y->partition);
}

int
offsets_each(const struct offsets *o, const char *name,
    int (*each)(void *context, const char *topic, int32_t partition,
        const struct offsets_position *position),
    void *context)
{
    const struct offsets_group *group = offsets_group_find(o, name);
    if (!group || group->entry_count == 0)
        return 0;
    const struct offsets_entry **sorted =
        calloc(group->entry_count, sizeof(const struct offsets_entry *));
    if (!sorted)
        return err_no_memory();
    size_t count = 0;
    for (const struct offsets_entry *entry = group->entries; entry; entry = entry->next)
        if (!entry->topic->dead)
            sorted[count++] = entry;
    MUST(count <= group->entry_count);
    qsort(sorted, count, sizeof(const struct offsets_entry *), compare_entries);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        struct offsets_position position = position_of(sorted[i]);
        rc = each(context, sorted[i]->topic->name, sorted[i]->partition, &position);
    }
    free(sorted);
    return rc;
}

bool
offsets_all_topics(const struct offsets *o, const char *name,
    bool (*matches)(const void *context, const char *topic), const void *context)
{
    const struct offsets_group *group = offsets_group_find(o, name);
    const char *matched = NULL;
    for (const struct offsets_entry *e = group ? group->entries : NULL; e; e = e->next) {
        if (e->topic->dead || e->topic->name == matched)
            continue;
        if (!matches(context, e->topic->name))
            return false;
        matched = e->topic->name;
    }
    return matched != NULL;
}

bool
offsets_has_group(const struct offsets *o, const char *name)
{
    const struct offsets_group *group = offsets_group_find(o, name);
    return group && (group->metadata || group->entries);
}

static int
visit_group(const struct offsets_group *group, offsets_group_visit *each, void *context)
{
    struct group_metadata_value metadata;
    struct arena arena;
    int rc = -1;
    arena_init(&arena, OFFSETS_ARENA_BYTES_MAX);
    if (group->metadata)
        rc = offsets_metadata_read(group->metadata, group->metadata_bytes, &metadata, &arena);
    if (rc < 0 && group->metadata)
        trace(TRACE_WARNING, "group %s: %s", group->name, err_text());
    rc = each(context, group->name, rc == 0 ? &metadata : NULL);
    arena_fini(&arena);
    return rc;
}

int
offsets_each_group(const struct offsets *o, offsets_group_visit *each, void *context)
{
    int rc = 0;
    for (const struct offsets_group *group = o->groups; group && rc == 0; group = group->hh.next)
        if (group->metadata || group->entries)
            rc = visit_group(group, each, context);
    return rc;
}

int
offsets_visit_group(
    const struct offsets *o, const char *name, offsets_group_visit *each, void *context)
{
    const struct offsets_group *group = offsets_group_find(o, name);
    return group && (group->metadata || group->entries) ? visit_group(group, each, context) : 0;
}

int
offsets_each_name(
    const struct offsets *o, int (*each)(void *context, const char *group), void *context)
{
    int rc = 0;
    for (const struct offsets_group *group = o->groups; group && rc == 0; group = group->hh.next)
        if ((group->metadata || group->entries) && o->partitions[group->partition].ready)
            rc = each(context, group->name);
    return rc;
}

/* ---- the topic ------------------------------------------------------------------------------- */

static void
on_proposal_done(void *context, int rc, const struct metadata_delta *delta)
{
    struct offsets *o = context;
    (void)delta;
    o->proposal = NULL;
    if (rc < 0) /* usually because another broker was first */
        trace(TRACE_DEBUG, OFFSETS_TOPIC " was not changed: %s", err_text());
}

/**
 * Creates __consumer_offsets; on_metadata_changed() then opens its partitions. Only a single broker
 * waits for that, so that its clients need no FindCoordinator.
 */
static int
create_offsets_topic(struct offsets *o)
{
    char count[24], segment[24], reserve[24];
    snprintf(segment, sizeof segment, "%" PRId64,
        offsets_setting(o, BROKER_OFFSETS_TOPIC_SEGMENT_BYTES));
    snprintf(reserve, sizeof reserve, "%d", PREALLOCATE_BYTES);
    snprintf(
        count, sizeof count, "%" PRId64, offsets_setting(o, BROKER_OFFSETS_TOPIC_NUM_PARTITIONS));
    struct setting_change settings[] = {
        {"cleanup.policy", "compact", SETTING_OP_SET},
        {"storage.type", "disk", SETTING_OP_SET},
        {"segment.bytes", segment, SETTING_OP_SET},
        {"segment.preallocate.bytes", reserve, SETTING_OP_SET},
    };
    struct metadata_record record = {
        .type = METADATA_TOPIC_CREATE,
        .name = OFFSETS_TOPIC,
        .topic.partition_count = (int32_t)strtol(count, NULL, 10),
        .settings = settings,
        .setting_count = sizeof settings / sizeof settings[0],
    };
    int rc = controller_new_id(&record.id);
    if (rc < 0)
        return rc;
    if (offsets_is_single_broker(o))
        return controller_propose_and_wait(o->options.controller, &record);
    rc = controller_check(o->options.controller, &record);
    return rc < 0 ? rc
                  : controller_propose(
                        o->options.controller, &record, -1, on_proposal_done, o, &o->proposal);
}

int32_t
offsets_find_coordinator(struct offsets *o, const char *group)
{
    const struct metadata_image *image = &o->options.controller->image;
    if (offsets_is_single_broker(o))
        return image->local_node;
    if (o->partition_count == 0) {
        if (!o->proposal && create_offsets_topic(o) < 0)
            return err_prefix(-BUS_ERR_COORDINATOR_NOT_AVAILABLE, "cannot create " OFFSETS_TOPIC);
        return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
            OFFSETS_TOPIC " is being created, which needs a quorum");
    }
    const struct offsets_partition *partition = &o->partitions[offsets_partition_for(o, group)];
    int32_t node = image_leader(image, offsets_partition_info(partition));
    if (node < 0)
        return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE,
            OFFSETS_TOPIC "-%" PRId32 " has no leader: see `" BUSCTL " cluster status`",
            partition->index);
    return node;
}

/* ---- changes --------------------------------------------------------------------------------- */

/** Gets the partition of a group, creating the topic if needed. Fails unless it is ready. */
static int
get_ready_partition(struct offsets *o, const char *group, struct offsets_partition **partition)
{
    if (o->partition_count == 0 && offsets_is_single_broker(o) && create_offsets_topic(o) < 0)
        return err_prefix(-BUS_ERR_COORDINATOR_NOT_AVAILABLE, "cannot create " OFFSETS_TOPIC);
    if (o->partition_count == 0)
        return err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE, OFFSETS_TOPIC " does not exist");
    int rc = offsets_ready(o, group);
    *partition = &o->partitions[offsets_partition_for(o, group)];
    return rc;
}

/** Queues the job, or frees it if `rc` is an error. */
static int
submit_job(struct offsets_job *new_job, int rc, struct offsets_job **job)
{
    if (rc < 0) {
        offsets_job_free(new_job);
        return rc;
    }
    offsets_job_queue(new_job);
    if (job)
        *job = new_job;
    return 0;
}

/**
 * Rejects a request that cannot fit in a batch, before any record is built. Every record repeats
 * the group name, so the records can be a thousand times larger than the request.
 */
static int
check_size(const struct offsets_partition *partition, const struct offsets_commit *commit)
{
    size_t bytes = commit->count * strlen(commit->group);
    for (size_t i = 0; i < commit->count; i++) {
        const struct offsets_item *item = &commit->items[i];
        bytes += strlen(item->topic) + (item->metadata ? wire_text_bytes(item->metadata) : 0);
    }
    if (bytes <= offsets_partition_bytes_max(partition))
        return 0;
    return err_set(BUS_ERR_INVALID_COMMIT_OFFSET_SIZE,
        "a change of %zu bytes exceeds max.message.bytes of " OFFSETS_TOPIC, bytes);
}

/** Returns how many bytes a commit would add to the snapshot. */
static size_t
commit_growth_bytes(const struct offsets *o, const struct offsets_commit *commit)
{
    size_t growth = 0;
    const struct offsets_group *group = offsets_group_find(o, commit->group);
    if (!group || !group->entries)
        growth = offsets_stored_bytes(strlen(commit->group));
    for (size_t i = 0; i < commit->count; i++) {
        const struct offsets_item *item = &commit->items[i];
        const struct offsets_entry *entry =
            offsets_entry_lookup(o, commit->group, item->topic, item->partition);
        size_t old_bytes = entry ? offsets_charged_bytes(commit->group, entry->metadata) : 0;
        size_t new_bytes = offsets_charged_bytes(commit->group, item->metadata);
        growth += new_bytes > old_bytes ? new_bytes - old_bytes : 0;
    }
    return growth;
}

static int64_t
space_limit(const struct offsets *o)
{
    return offsets_setting(o, BROKER_METADATA_MAP_BYTES) / 2;
}

void
offsets_report_limits(const struct offsets *o, const struct limit_visitor *visitor)
{
    fair_share_report(
        &o->space, space_limit(o), BROKER_METADATA_MAP_BYTES, "bytes of offsets", visitor);
}

/**
 * Limits offsets to half of the LMDB file, so that space remains for topics, users and ACLs. Any
 * client that may read a topic can commit for arbitrary group names, so each user gets only a
 * share. Replacing an existing offset is always allowed.
 */
static int
check_space(struct offsets *o, const char *user, size_t growth)
{
    if (growth == 0 || fair_share_allows(&o->space, user, (int64_t)growth, space_limit(o)))
        return 0;
    err_set(BUS_ERR_INVALID_COMMIT_OFFSET_SIZE,
        "the committed offsets of %s fill their share of metadata.map.bytes: delete unused groups "
        "or raise the setting",
        user && user[0] ? user : "all users");
    if (!o->logged_full)
        trace(TRACE_WARNING, "%s", err_text());
    o->logged_full = true;
    return -BUS_ERR_INVALID_COMMIT_OFFSET_SIZE;
}

int
offsets_commit(struct offsets *o, const struct offsets_commit *commit,
    const struct offsets_waiter *waiter, struct offsets_job **job)
{
    struct offsets_partition *partition;
    int rc = get_ready_partition(o, commit->group, &partition);
    if (rc == 0)
        rc = check_size(partition, commit);
    size_t growth = rc == 0 ? commit_growth_bytes(o, commit) : 0;
    if (rc == 0)
        rc = check_space(o, commit->user, growth);
    struct offsets_job *new_job = rc == 0 ? offsets_job_new(partition, waiter) : NULL;
    if (!new_job)
        return rc < 0 ? rc : -BUS_ERR_NO_MEMORY;
    fair_share_charge(&o->space, &new_job->space, commit->user, (int64_t)growth);
    int64_t wall_ms = clock_source_wall_ms(o->options.clock);
    for (size_t i = 0; i < commit->count && rc == 0; i++)
        rc = offsets_put_commit(new_job, commit, &commit->items[i], wall_ms);
    return submit_job(new_job, rc, job);
}

int
offsets_delete(struct offsets *o, const struct offsets_commit *request,
    const struct offsets_waiter *waiter, struct offsets_job **job)
{
    struct offsets_partition *partition;
    int rc = get_ready_partition(o, request->group, &partition);
    if (rc == 0)
        rc = check_size(partition, request);
    struct offsets_job *new_job = rc == 0 ? offsets_job_new(partition, waiter) : NULL;
    if (!new_job)
        return rc < 0 ? rc : -BUS_ERR_NO_MEMORY;
    for (size_t i = 0; i < request->count && rc == 0; i++)
        rc = offsets_put_tombstone(
            new_job, request->group, request->items[i].topic, request->items[i].partition);
    return submit_job(new_job, rc, job);
}

/** The state of a group deletion while its tombstones are built. */
struct group_deletion {
    const char *group;
    struct offsets_job *job;
    int rc;
};

static void
add_tombstone(struct group_deletion *deletion, const char *topic, int32_t partition)
{
    if (deletion->rc == 0)
        deletion->rc = offsets_put_tombstone(deletion->job, deletion->group, topic, partition);
    if (deletion->rc < 0 || !offsets_job_is_full(deletion->job))
        return;
    struct offsets_job *next = offsets_job_new(deletion->job->partition, NULL);
    if (!next) {
        deletion->rc = -BUS_ERR_NO_MEMORY;
        return;
    }
    next->continues = true;
    offsets_job_queue(deletion->job);
    deletion->job = next;
}

static void
tombstone_pending_commit(void *context, const struct offsets_record *record)
{
    struct group_deletion *deletion = context;
    if (strcmp(record->group, deletion->group) == 0)
        add_tombstone(deletion, record->topic, record->partition);
}

int
offsets_delete_group(struct offsets *o, const char *name, const struct offsets_waiter *waiter,
    struct offsets_job **job)
{
    struct offsets_partition *partition;
    int rc = get_ready_partition(o, name, &partition);
    struct group_deletion deletion = {
        .group = name, .job = rc == 0 ? offsets_job_new(partition, NULL) : NULL};
    if (!deletion.job)
        return rc < 0 ? rc : -BUS_ERR_NO_MEMORY;
    offsets_each_pending(partition, tombstone_pending_commit, &deletion);
    const struct offsets_group *group = offsets_group_find(o, name);
    for (const struct offsets_entry *e = group ? group->entries : NULL; e; e = e->next)
        add_tombstone(&deletion, e->topic->name, e->partition);
    rc = deletion.rc < 0 ? deletion.rc : offsets_put_group(deletion.job, name, NULL);
    if (waiter)
        deletion.job->waiter = *waiter;
    return submit_job(deletion.job, rc, job);
}

int
offsets_store_group(struct offsets *o, const char *group,
    const struct group_metadata_value *metadata, const struct offsets_waiter *waiter,
    struct offsets_job **job)
{
    struct offsets_partition *partition;
    int rc = get_ready_partition(o, group, &partition);
    struct offsets_job *new_job = rc == 0 ? offsets_job_new(partition, waiter) : NULL;
    if (!new_job)
        return rc < 0 ? rc : -BUS_ERR_NO_MEMORY;
    struct group_metadata_value stored = *metadata;
    if (stored.current_state_timestamp < 0)
        stored.current_state_timestamp = clock_source_wall_ms(o->options.clock);
    rc = offsets_put_group(new_job, group, &stored);
    return submit_job(new_job, rc, job);
}

void
offsets_cancel_wait(struct offsets_job *job)
{
    job->waiter.done = NULL;
}

/* ---- life cycle ------------------------------------------------------------------------------ */

static void
run_partitions(struct offsets *o)
{
    for (int32_t i = 0; i < o->partition_count; i++)
        offsets_partition_run(&o->partitions[i]);
}

/** Opens the partitions of the newly created __consumer_offsets. */
static void
on_offsets_topic_created(struct offsets *o, const struct topic_image *topic)
{
    if (offsets_partitions_open(o, topic) < 0) {
        trace(TRACE_ERROR, OFFSETS_TOPIC ": %s", err_text());
        return;
    }
    run_partitions(o);
}

/** Discards all groups and offsets because __consumer_offsets was deleted. */
static void
on_offsets_topic_deleted(struct offsets *o)
{
    for (int32_t i = 0; i < o->partition_count; i++)
        offsets_discard_partition(o, i);
    err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE, OFFSETS_TOPIC " was deleted");
    offsets_partitions_close(o, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
}

static void
on_metadata_changed(void *context, const struct metadata_delta *delta)
{
    struct offsets *o = context;
    if (!o->listening)
        return;
    bool is_offsets_topic = delta->topic && strcmp(delta->topic->name, OFFSETS_TOPIC) == 0;
    const struct topic_image *topic = find_offsets_topic(o);
    if (o->has_dead_topics)
        offsets_topics_refresh(o);
    if (topic && !o->partitions)
        on_offsets_topic_created(o, topic);
    else if (delta->type == METADATA_TOPIC_DELETE && is_offsets_topic)
        on_offsets_topic_deleted(o);
    else if (delta->type == METADATA_TOPIC_DELETE)
        offsets_topic_deleted(o, delta->topic);
    for (int32_t i = 0; i < o->partition_count; i++)
        offsets_follow_assignment(&o->partitions[i]);
    task_set_deadline(&o->task, offsets_deadline_ms(o));
    if (offsets_is_single_broker(o))
        return;
    if (!topic) /* groups that joined a single broker, or the topic was deleted */
        offsets_groups_moved(o);
    task_wake(&o->task); /* which runs after the replicas have taken their new roles */
}

void
offsets_run(struct offsets *o)
{
    if (o->running)
        return;
    o->running = true;
    run_partitions(o);
    offsets_expire_run(o);
    offsets_snapshot_run(o);
    o->running = false;
    task_set_deadline(&o->task, offsets_deadline_ms(o));
}

static void
run_task(void *context)
{
    offsets_run(context);
}

static void
update_deadline(int64_t *deadline, int64_t other)
{
    if (other >= 0 && (*deadline < 0 || other < *deadline))
        *deadline = other;
}

int64_t
offsets_deadline_ms(const struct offsets *o)
{
    int64_t deadline = -1;
    for (int32_t i = 0; i < o->partition_count; i++)
        update_deadline(&deadline, offsets_partition_deadline_ms(&o->partitions[i]));
    if (!o->snapshot.running && !o->snapshot.broken)
        update_deadline(&deadline, o->snapshot.due_ms);
    if (o->groups)
        update_deadline(&deadline, o->expiration_check_ms);
    return deadline;
}

static int
load_offsets(struct offsets *o)
{
    const struct topic_image *topic = find_offsets_topic(o);
    int rc = topic ? offsets_partitions_open(o, topic) : 0;
    if (rc == 0)
        rc = offsets_snapshot_load(o);
    return rc;
}

static void
free_offsets(struct offsets *o)
{
    controller_cancel(&o->proposal);
    offsets_partitions_close(o, -BUS_ERR_COORDINATOR_NOT_AVAILABLE);
    offsets_cache_clear(o);
    offsets_snapshot_fini(o);
    task_fini(&o->task);
    arena_fini(&o->arena);
    buf_fini(&o->scratch);
    free(o);
}

int
offsets_open(const struct offsets_options *options, struct offsets **offsets)
{
    struct offsets *o = calloc(1, sizeof *o);
    if (!o)
        return err_no_memory();
    o->options = *options;
    o->snapshot.due_ms = -1;
    o->opened_ms = clock_source_mono_ms(options->clock);
    int64_t interval_ms = offsets_setting(o, BROKER_OFFSETS_RETENTION_CHECK_INTERVAL_MS);
    if (__builtin_add_overflow(o->opened_ms, interval_ms, &o->expiration_check_ms))
        o->expiration_check_ms = INT64_MAX;
    buf_init(&o->scratch);
    arena_init(&o->arena, OFFSETS_ARENA_BYTES_MAX);
    int rc = task_init(&o->task, options->tasks, TASK_SYSTEM, run_task, o);
    if (rc == 0)
        rc = load_offsets(o);
    if (rc < 0) {
        free_offsets(o);
        return err_prefix(rc, "cannot load committed offsets");
    }
    run_partitions(o);
    task_set_deadline(&o->task, offsets_deadline_ms(o));
    if (!offsets_is_single_broker(o))
        task_wake(&o->task);
    o->listening = true;
    o->listener = (struct controller_listener){.changed = on_metadata_changed, .context = o};
    controller_listen(options->controller, &o->listener);
    *offsets = o;
    return 0;
}

void
offsets_close(struct offsets **offsets)
{
    struct offsets *o = *offsets;
    if (!o)
        return;
    for (int32_t i = 0; i < o->partition_count; i++)
        offsets_partition_drain(&o->partitions[i]);
    offsets_snapshot_flush(o);
    err_set(BUS_ERR_COORDINATOR_NOT_AVAILABLE, "busd is shutting down");
    free_offsets(o);
    *offsets = NULL;
}
