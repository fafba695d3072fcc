/* SPDX-License-Identifier: Apache-2.0
 * Retention by age in the topics of queues; see retention.h. After any failure, the partition keeps
 * its records until the next pass.
 */
#include "share/retention.h"

#include "base/err.h"
#include "base/math.h"
#include "controller/controller.h"
#include "coordinator/offsets/offsets.h"
#include "metadata/group_settings.h"
#include "partition/log_cache.h"
#include "share/entry.h"
#include "storage/log/log.h"
#include "storage/log/preallocate.h"
#include "storage/manager/manager.h"

#include <stdlib.h>
#include <string.h>

enum { INTERVAL_MS_MIN = 500, PROPOSAL_TIMEOUT_MS = 30000 };

/* ---- the coordinator ------------------------------------------------------------------------- */

/* Finds the offset from which a group still needs the records of a partition. */
static int
find_start(const struct share_group *group, const struct uuid *topic_id, int32_t partition,
    struct share_start_result *response)
{
    const struct share_deps *deps = group->table->deps;
    const struct topic_image *of = image_find_topic_by_id(&deps->controller->image, topic_id);
    const struct share_topic *topic = share_topic_find(group, topic_id);
    const struct share_entry *entry = share_entry_find(topic, partition);
    if (!entry || entry->layers.count == 0) {
        /* The group has not started this partition. Keep all records unless the group evidently
         * reads only other topics. */
        bool will_start = topic || !group->topics || !of || share_group_subscribes(group, of->name);
        response->start_offset = will_start ? 0 : INT64_MAX;
        return 0;
    }

    struct share_partition state = {0};
    int rc = share_layers_decode(&state, share_now(deps), &entry->layers, &response->leader_epoch);
    response->start_offset = share_partition_start(&state);
    share_partition_fini(&state);
    return rc;
}

void
share_retention_serve(const struct share_groups *groups, struct peer_caller caller,
    const struct share_find_start_call *request)
{
    const struct share_deps *deps = groups->deps;
    const struct share_group *group = share_groups_find(groups, request->group_id);
    struct settings settings = image_group_layer(&deps->controller->image, request->group_id);
    struct share_start_result response = {.start_offset = INT64_MAX};
    int rc = state_log_ready(deps->state_log, request->group_id);
    if (rc == 0 && group && settings_bool(&settings, GROUP_SHARE_RETAIN_UNFINISHED))
        rc = find_start(group, &request->topic_id, request->partition, &response);
    peer_call_respond(deps->calls, caller, rc, &response);
}

/** The lowest offset and the lowest leader epoch that the groups have reached in a partition. */
struct unread {
    const struct share_deps *deps;
    const struct share_find_unread_call *request;
    const char *topic;
    struct share_start_result lowest;
};

static void
add_position(struct unread *u, int64_t offset, int32_t epoch)
{
    u->lowest.start_offset = min_i64(u->lowest.start_offset, offset);
    u->lowest.leader_epoch = (int32_t)min_i64(u->lowest.leader_epoch, epoch);
}

static int
add_consumer_group(void *context, const char *group)
{
    struct unread *u = context;
    struct offsets_position position;
    if (state_log_partition_for(u->deps->state_log, group) == u->request->state_log_partition &&
        offsets_find(u->deps->offsets, group, u->topic, u->request->partition, &position))
        add_position(u, position.offset, position.read_epoch);
    return 0;
}

static int
add_share_group(struct unread *u, const struct share_group *group)
{
    if (state_log_partition_for(u->deps->state_log, group->id) != u->request->state_log_partition ||
        !share_topic_find(group, &u->request->topic_id))
        return 0;

    /* A letter without a copy only refers to its job, so such a group still needs the finished
     * records. Its position counts as 0. */
    struct settings settings = image_group_layer(&u->deps->controller->image, group->id);
    bool letters_need_originals = *settings_text(&settings, GROUP_DEAD_LETTER_TOPIC_NAME) &&
                                  !settings_bool(&settings, GROUP_DEAD_LETTER_COPY_RECORD_ENABLE);
    struct share_start_result start = {0};
    int rc = letters_need_originals
                 ? 0
                 : find_start(group, &u->request->topic_id, u->request->partition, &start);
    add_position(u, start.start_offset, start.leader_epoch);
    return rc;
}

void
share_retention_serve_unread(const struct share_groups *groups, struct peer_caller caller,
    const struct share_find_unread_call *request)
{
    const struct share_deps *deps = groups->deps;
    const struct topic_image *topic =
        image_find_topic_by_id(&deps->controller->image, &request->topic_id);
    struct unread u = {deps, request, topic ? topic->name : "",
        {.start_offset = topic ? INT64_MAX : 0, .leader_epoch = INT32_MAX}};

    int rc = state_log_partition_ready(deps->state_log, request->state_log_partition);
    if (rc == 0)
        rc = offsets_each_name(deps->offsets, add_consumer_group, &u);
    for (const struct share_group *group = groups->by_id; group && rc == 0; group = group->hh.next)
        rc = add_share_group(&u, group);
    peer_call_respond(deps->calls, caller, rc, &u.lowest);
}

void
share_retention_remove_group(const struct share_deps *deps, const char *group)
{
    const struct metadata_image *image = &deps->controller->image;
    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        struct setting_change change = {
            setting_table_topic.defs[TOPIC_RETENTION_QUEUES].name, group, SETTING_OP_SUBTRACT};
        const struct metadata_record record = {
            .type = METADATA_TOPIC_ALTER, .id = topic->id, .settings = &change, .setting_count = 1};
        if (settings_list_has(&topic->settings, TOPIC_RETENTION_QUEUES, group))
            (void)controller_propose(deps->controller, &record,
                clock_source_mono_ms(deps->clock) + PROPOSAL_TIMEOUT_MS, NULL, NULL, NULL);
    }
}

/* ---- the leader ------------------------------------------------------------------------------ */

static int
start_query(struct share_retention *r, int32_t node)
{
    const struct share_key *key = &r->key;
    struct call_request request;
    if (key->group) {
        request.type = SHARE_CALL_FIND_START;
        request.as.share_find_start = (struct share_find_start_call){
            .group_id = key->group, .topic_id = key->topic_id, .partition = key->partition};
    } else {
        request.type = SHARE_CALL_FIND_UNREAD;
        request.as.share_find_unread =
            (struct share_find_unread_call){.state_log_partition = r->state_partition,
                .topic_id = key->topic_id,
                .partition = key->partition};
    }

    return peer_call_start(r->deps->calls, &r->call, node, &request, &r->task);
}

/** Returns 0 once the response of `node` has lowered *lowest, PEER_CALL_PENDING or an error. */
static int
query_coordinator(struct share_retention *r, int32_t node, int64_t *lowest)
{
    if (node < 0)
        return node;

    int rc = r->call.calls ? 0 : start_query(r, node);
    if (rc < 0 || (rc = peer_call_check(&r->call, node)) != 0)
        return rc;

    const struct share_start_result *start =
        r->key.group ? &r->call.response.share_find_start : &r->call.response.share_find_unread;
    int64_t offset = start->start_offset;
    struct cached_log *log;
    struct log_bounds bounds;
    struct log_epoch_end end = {.end_offset = INT64_MAX};
    /* The log may have lost records since the position was stored. The offsets after the end of the
     * position's epoch then have new records, which the group has not read. */
    if (offset != INT64_MAX && (rc = share_open_log(r->deps, &r->key, &log, &bounds)) == 0)
        rc = log_find_epoch_end(log->log, start->leader_epoch, &end);
    *lowest = min_i64(*lowest, min_i64(offset, end.end_offset));
    peer_call_end(&r->call);
    return rc;
}

/** Returns 0 once r->unread_offset is final, or PEER_CALL_PENDING. */
static int
query_all_groups(struct share_retention *r)
{
    const struct metadata_image *image = &r->deps->controller->image;
    const struct topic_image *state = image_find_topic(image, OFFSETS_TOPIC);
    for (; state && r->unread_offset > 0 && r->state_partition < state->partition_count;
         r->state_partition++) {
        int32_t node = image_leader(image, &state->partitions[r->state_partition]);
        int rc = query_coordinator(r, node, &r->unread_offset);
        if (rc == PEER_CALL_PENDING)
            return rc;
        /* Without this response, an unknown group may still need any record. */
        if (rc < 0)
            r->unread_offset = 0;
    }
    if (r->unread_offset == INT64_MAX) /* no group has read the partition */
        r->unread_offset = 0;
    return 0;
}

/** Returns 0 once the partition has its permission, PEER_CALL_PENDING or an error. */
static int
check_partition(struct share_retention *r)
{
    struct cached_log *log;
    struct log_bounds bounds;
    int rc = 0;
    while (rc == 0 && r->key.group) {
        int32_t node = state_log_find_coordinator(r->deps->state_log, r->key.group);
        if ((rc = query_coordinator(r, node, &r->offset)) == 0)
            r->key.group = strsep(&r->remaining, ",");
    }

    if (rc == 0)
        rc = query_all_groups(r);
    if (rc == 0 && (rc = share_open_log(r->deps, &r->key, &log, &bounds)) == 0)
        log_permit_expiry(log->log, r->offset, min_i64(r->offset, r->unread_offset));
    return rc;
}

/** Returns true if a topic exists for its queue, and not for the history of its records. */
static bool
holds_only_jobs(const struct topic_image *topic)
{
    return settings_list_has(&topic->settings, TOPIC_RETENTION_QUEUES, topic->name) &&
           !settings_is_set(&topic->settings, TOPIC_RETENTION_MS) &&
           strcmp(settings_text(&topic->settings, TOPIC_CLEANUP_POLICY), "delete") == 0;
}

/** Leaves r->groups NULL if the partition needs no check. */
static void
start_partition(struct share_retention *r, const struct topic_image *topic)
{
    const struct cached_log *log = log_cache_find(r->deps->cache, topic->id.b, r->key.partition);
    if (!log && !log_cache_needs_cleanup(r->deps->cache, topic, r->key.partition))
        return;

    r->offset = INT64_MAX;
    r->unread_offset =
        log && log_space_is_short(log->log) && holds_only_jobs(topic) ? INT64_MAX : 0;
    r->state_partition = 0;
    r->remaining = r->groups = strdup(settings_text(&topic->settings, TOPIC_RETENTION_QUEUES));
    r->key.group = strsep(&r->remaining, ",");
}

/** Advances to the next partition that this broker leads. Returns its topic, or NULL at the end. */
static const struct topic_image *
find_partition(struct share_retention *r)
{
    const struct metadata_image *image = &r->deps->controller->image;
    for (; r->topic_index < image->topic_count; r->topic_index++, r->key.partition = 0) {
        const struct topic_image *topic = image_topic_at(image, r->topic_index);
        if (!*settings_text(&topic->settings, TOPIC_RETENTION_QUEUES) ||
            settings_int(&topic->settings, TOPIC_RETENTION_MS) < 0)
            continue;
        for (r->key.topic_id = topic->id; r->key.partition < topic->partition_count;
             r->key.partition++)
            if (share_find_leader(r->deps, &r->key) == image->local_node)
                return topic;
    }
    r->topic_index = 0;
    r->key.partition = 0;
    return NULL;
}

static int64_t
next_pass_ms(const struct share_retention *r)
{
    const struct settings *settings = &r->deps->controller->image.settings;
    int64_t ms = min_i64(settings_int(settings, BROKER_LOG_RETENTION_CHECK_INTERVAL_MS), INT32_MAX);
    if (!r->has_passed)
        ms = min_i64(ms, settings_int(settings, BROKER_LOG_INITIAL_TASK_DELAY_MS));
    return r->ended_ms + max_i64(r->is_urgent ? 0 : ms, INTERVAL_MS_MIN);
}

/** Handles at most one partition, since that may block. Returns when to continue. */
static int64_t
step_pass(struct share_retention *r, int64_t now_ms)
{
    if (!r->groups) {
        const struct topic_image *topic = find_partition(r);
        if (!topic) {
            r->ended_ms = now_ms;
            r->has_passed = true;
            r->is_urgent = false;
            return next_pass_ms(r);
        }
        start_partition(r, topic);
    }

    if (r->groups && check_partition(r) == PEER_CALL_PENDING)
        return now_ms + PEER_CALL_POLL_MS;

    peer_call_end(&r->call);
    free(r->groups);
    r->groups = NULL;
    r->key.partition++;
    return now_ms + 1;
}

static void
run_retention(void *context)
{
    struct share_retention *r = context;
    int64_t now_ms = clock_source_mono_ms(r->deps->clock), due_ms = next_pass_ms(r);
    task_set_deadline(&r->task, r->groups || now_ms >= due_ms ? step_pass(r, now_ms) : due_ms);
}

void
share_retention_reschedule(struct share_retention *r, const struct share_describe_call *request)
{
    const struct cached_log *log =
        log_cache_find(r->deps->cache, request->topic_id.b, request->partition);
    r->is_urgent |= log && log_space_is_short(log->log);
    if (next_pass_ms(r) <= clock_source_mono_ms(r->deps->clock))
        task_wake(&r->task);
}

int
share_retention_start(struct share_retention *r, const struct share_deps *deps)
{
    r->deps = deps;
    r->ended_ms = clock_source_mono_ms(deps->clock);
    int rc = task_init(&r->task, deps->tasks, TASK_REQUEST, run_retention, r);
    if (rc == 0)
        task_set_deadline(&r->task, next_pass_ms(r));
    return rc;
}

void
share_retention_stop(struct share_retention *r)
{
    peer_call_end(&r->call);
    task_fini(&r->task);
    free(r->groups);
}
