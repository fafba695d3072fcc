/* SPDX-License-Identifier: Apache-2.0
 * The table of share groups, their members, and the entry in which those are stored.
 */
#include "share/group.h"

#include "base/check.h"
#include "base/err.h"
#include "base/list.h"
#include "base/math.h"
#include "controller/controller.h"
#include "coordinator/group/group.h"
#include "coordinator/state_log/job.h"
#include "metadata/boot.h"
#include "metadata/group_settings.h"
#include "protocol/arena.h"
#include "protocol/messages.h"
#include "runtime/clock_source.h"
#include "share/deps.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    EMPTY_VALUE_BYTES = 16,
    RETURN_MS = 5000, /* by which a local member's first heartbeat after a restart may be late */
};

static struct groups *
limits_of(const struct share_group *group)
{
    return group->table->deps->groups;
}

static const struct metadata_image *
image_of(const struct share_group *group)
{
    return &group->table->deps->controller->image;
}

static int64_t
now_ms(const struct share_group *group)
{
    return clock_source_mono_ms(group->table->deps->clock);
}

/* ---- members --------------------------------------------------------------------------------- */

struct share_member *
share_group_find_member(const struct share_group *group, const char *id)
{
    struct share_member *member;
    HASH_FIND_STR(group->members, id, member);
    return member;
}

static int
compare_name(const void *name, const void *item)
{
    return strcmp(name, *(const char *const *)item);
}

bool
share_group_subscribes(const struct share_group *group, const char *topic)
{
    for (const struct share_member *m = group->members; m; m = m->hh.next)
        if (bsearch(topic, m->topics.items, (size_t)m->topics.count, sizeof topic, compare_name))
            return true;
    return false;
}

bool
share_groups_subscribe(const struct share_groups *groups, const char *topic)
{
    for (const struct share_group *group = groups->by_id; group; group = group->hh.next)
        if (share_group_subscribes(group, topic))
            return true;
    return false;
}

/** Returns the size of a member in memory, which exceeds that in the entry. */
static size_t
member_bytes(const struct member_identity *identity, struct consumer_names topics)
{
    size_t bytes = sizeof(struct share_member) + member_identity_bytes(identity);
    for (int32_t i = 0; i < topics.count; i++)
        bytes += sizeof(char *) + packed_text_bytes(topics.items[i]);
    return bytes;
}

/** Adds a member without an epoch or a session. Returns NULL if out of memory. */
static struct share_member *
add_member(struct share_group *group, const struct member_identity *identity,
    struct consumer_names topics, const char *user)
{
    size_t bytes = member_bytes(identity, topics);
    struct share_member *member = calloc(1, bytes);
    if (!member)
        return NULL;

    member->topics = (struct consumer_names){(const char **)(void *)(member + 1), topics.count};
    char *at = (char *)(member->topics.items + topics.count);
    for (int32_t i = 0; i < topics.count; i++)
        member->topics.items[i] = packed_text_copy(&at, topics.items[i]);
    member_identity_copy(&member->identity, identity, &at);

    HASH_ADD_KEYPTR(hh, group->members, member->identity.id, strlen(identity->id), member);
    if (!hash_added(&member->hh)) {
        free(member);
        return NULL;
    }

    fair_quota_charge(&limits_of(group)->memory, &member->memory, user, (int64_t)bytes);
    group->member_bytes += (int64_t)bytes;
    return member;
}

static void
free_member(struct share_group *group, struct share_member *member)
{
    HASH_DEL(group->members, member);
    group->member_bytes -= member->memory.amount;
    fair_quota_release(&limits_of(group)->memory, &member->memory);
    free(member);
}

static void
raise_epoch(struct share_group *group)
{
    group->epoch = group->epoch % INT32_MAX + 1;
    state_log_touch(group->object);
}

static void
schedule_check(struct share_group *group, const struct share_member *member)
{
    int64_t ms = session_timer_next_ms(&member->session);
    if (ms >= group->check_ms)
        return;
    group->check_ms = ms;
    task_set_deadline(&group->task, ms + group->clock.stalled_ms);
}

static int64_t
session_ms(const struct share_group *group)
{
    return image_group_setting(image_of(group), group->id, GROUP_SHARE_SESSION_TIMEOUT_MS);
}

static void
start_session(struct share_group *group, struct share_member *member, int64_t span_ms)
{
    session_timer_start(&member->session, now_ms(group) - group->clock.stalled_ms, span_ms);
    schedule_check(group, member);
}

static void
expire_members(void *context)
{
    struct share_group *group = context;
    /* The group's clock leaves out a stall of busd, during which heartbeats wait in the sockets. */
    int64_t time_ms = group_clock_tick(&group->clock, now_ms(group), group->check_ms);
    group->check_ms = INT64_MAX;

    for (struct share_member *m = group->members, *next; m; m = next) {
        next = m->hh.next;
        if (!session_timer_check(&m->session, time_ms) &&
            !boot_has_ended(image_of(group), &m->identity.boot)) {
            schedule_check(group, m);
            continue;
        }
        free_member(group, m);
        raise_epoch(group);
    }
}

void
share_groups_check_boots(struct share_groups *groups)
{
    for (struct share_group *group = groups->by_id; group; group = group->hh.next)
        task_wake(&group->task);
}

static int
fail_limit(const char *setting)
{
    return err_set(BUS_ERR_GROUP_MAX_SIZE_REACHED,
        "the share group would exceed %s, or its user's part of it: remove members or groups, or "
        "raise the setting",
        setting);
}

static int
reserve_entry(struct share_group *group, const char *user, int64_t growth)
{
    size_t bytes = (size_t)(EMPTY_VALUE_BYTES + group->member_bytes + growth);
    if (state_log_reserve(group->object, user, bytes) == 0)
        return 0;
    return err_prefix(
        -BUS_ERR_GROUP_MAX_SIZE_REACHED, "cannot store share group %.200s", group->id);
}

/** Replaces `*member`, which may be NULL, with one that has a new identity. */
static int
replace_member(struct share_group *group, const struct member_identity *identity,
    struct consumer_names topics, const char *user, struct share_member **member)
{
    const struct groups *limits = limits_of(group);
    struct share_member *old = *member;
    int64_t growth = (int64_t)member_bytes(identity, topics) - (old ? old->memory.amount : 0);

    if (!old && HASH_COUNT(group->members) >= limits->config.size_max)
        return fail_limit("group.max.size");
    if (growth > 0 && !fair_quota_allows(&limits->memory, user, growth, limits->config.bytes_max))
        return fail_limit("groups.max.bytes");
    int rc = growth > 0 ? reserve_entry(group, user, growth) : 0;
    if (rc < 0)
        return rc;

    if (!(*member = add_member(group, identity, topics, user)))
        return err_no_memory();
    if (old)
        free_member(group, old);
    return 0;
}

static bool
has_same_topics(const struct consumer_names *a, const struct consumer_names *b)
{
    for (int32_t i = 0; i < a->count && i < b->count; i++)
        if (strcmp(a->items[i], b->items[i]) != 0)
            return false;
    return a->count == b->count;
}

/** Returns a hash, which is not 0, of the ids and partition counts of the member's topics. */
static uint64_t
hash_assignment(const struct share_group *group, const struct share_member *member)
{
    uint64_t sum = 0;
    for (int32_t i = 0; i < member->topics.count; i++) {
        const struct topic_image *t = image_find_topic(image_of(group), member->topics.items[i]);
        sum += t ? (hash_bytes(&t->id, sizeof t->id) | 1) * (uint64_t)t->partition_count : 0;
    }
    return sum ? sum : 1;
}

static int
fail_unknown_member(const struct share_group *group, const char *id)
{
    return err_set(
        BUS_ERR_UNKNOWN_MEMBER_ID, "%.200s is not a member of group %.200s", id, group->id);
}

int
share_group_heartbeat(struct share_group *group, const struct share_heartbeat *request,
    const struct share_member **out)
{
    struct share_member *member = share_group_find_member(group, request->identity.id);
    struct member_identity identity = request->identity;
    bool joins = request->epoch == 0;
    if (!joins && !member)
        return fail_unknown_member(group, identity.id);
    /* A member that has missed the last response still sends its previous epoch. */
    if (!joins && request->epoch != member->epoch && request->epoch != member->previous_epoch)
        return err_set(BUS_ERR_FENCED_MEMBER_EPOCH,
            "member %.200s has the epoch %" PRId32 ", not %" PRId32 ": it must join again",
            identity.id, member->epoch, request->epoch);

    /* A member is one allocation with its identity and its topics, so a new subscription replaces
     * the member. Only a join has to name the rack. */
    if (!joins && !identity.rack_id)
        identity.rack_id = member->identity.rack_id;
    if (joins ||
        (request->topics.count >= 0 && !has_same_topics(&request->topics, &member->topics))) {
        int rc = replace_member(group, &identity, request->topics, request->user, &member);
        if (rc < 0)
            return rc;
    }

    /* The assignment changes when a topic is created, deleted or extended. A new, replaced or
     * restored member has the hash 0, so it always gets a new epoch, and with that its
     * assignment. */
    uint64_t hash = hash_assignment(group, member);
    if (hash != member->assignment_hash) {
        raise_epoch(group);
        member->assignment_hash = hash;
        member->previous_epoch = request->epoch;
        member->epoch = group->epoch;
    }

    start_session(group, member, session_ms(group));
    *out = member;
    return 0;
}

int
share_group_leave(struct share_group *group, const char *member_id)
{
    struct share_member *member = share_group_find_member(group, member_id);
    if (!member)
        return fail_unknown_member(group, member_id);
    free_member(group, member);
    raise_epoch(group);
    return 0;
}

/* ---- groups ---------------------------------------------------------------------------------- */

static void
end_waits(struct share_group *group, int result)
{
    while (group->waits) {
        group->waits->result = result;
        task_wake(group->waits->task);
        share_wait_cancel(group->waits);
    }
}

void
share_group_free(struct share_group *group)
{
    MUST(!group->topics);
    end_waits(group, -BUS_ERR_NOT_COORDINATOR);
    while (group->members)
        free_member(group, group->members);
    state_log_close(&group->object);
    task_fini(&group->task);
    fair_quota_release(&limits_of(group)->memory, &group->memory);
    fair_quota_release(&limits_of(group)->slots, &group->slot);
    HASH_DEL(group->table->by_id, group);
    free(group);
}

static int
add_group(struct share_groups *groups, const char *id, const char *user, struct share_group **out)
{
    size_t id_bytes = strlen(id);
    struct share_group *group = calloc(1, sizeof *group + id_bytes + 1);
    if (group)
        HASH_ADD_KEYPTR(hh, groups->by_id, memcpy(group->id, id, id_bytes), id_bytes, group);
    if (!group || !hash_added(&group->hh)) {
        free(group);
        return err_no_memory();
    }

    group->table = groups;
    group->check_ms = INT64_MAX;
    fair_quota_charge(
        &limits_of(group)->memory, &group->memory, user, (int64_t)(sizeof *group + id_bytes));
    fair_quota_charge(&limits_of(group)->slots, &group->slot, user, 1);

    const struct state_log_key key = {.type = STATE_LOG_SHARE_GROUP, .name = id};
    int rc = task_init(&group->task, groups->deps->tasks, TASK_REQUEST, expire_members, group);
    if (rc == 0)
        rc = state_log_open(groups->deps->state_log, &key, group, &group->object);
    if (rc == 0 && user)
        rc = reserve_entry(group, user, 0);
    if (rc < 0)
        share_group_free(group);
    *out = rc < 0 ? NULL : group;
    return rc;
}

struct share_group *
share_groups_find(const struct share_groups *groups, const char *id)
{
    struct share_group *group;
    HASH_FIND_STR(groups->by_id, id, group);
    return group;
}

int
share_groups_create(
    struct share_groups *groups, const char *id, const char *user, struct share_group **group)
{
    const struct groups *limits = groups->deps->groups;
    if ((*group = share_groups_find(groups, id)))
        return (*group)->is_deleted ? err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
                                          "share group %.200s is being deleted", id)
                                    : 0;

    if (!fair_quota_allows(&limits->slots, user, 1, limits->config.groups_max))
        return fail_limit("groups.max");
    int rc = add_group(groups, id, user, group);
    if (rc == 0)
        state_log_touch((*group)->object);
    return rc;
}

int
share_groups_restore(struct share_groups *groups, const char *id, struct share_group **group)
{
    return (*group = share_groups_find(groups, id)) ? 0 : add_group(groups, id, NULL, group);
}

struct group_summary
share_group_summarize(const struct share_group *group)
{
    return (struct group_summary){.type = "share",
        .state = group->members ? "Stable" : "Empty",
        .protocol_type = "share",
        .assignor = "simple",
        .epoch = group->epoch,
        .member_count = (int32_t)HASH_COUNT(group->members)};
}

/* ---- changes by administrators --------------------------------------------------------------- */

void
share_wait_begin(struct share_wait *wait, struct share_group *group, struct task *task)
{
    *wait = (struct share_wait){.group = group->awaited_count > 0 ? group : NULL, .task = task};
    if (wait->group)
        DL_APPEND(group->waits, wait);
}

void
share_wait_cancel(struct share_wait *wait)
{
    if (wait->group)
        DL_DELETE(wait->group->waits, wait);
    wait->group = NULL;
}

void
share_group_delete(struct share_group *group)
{
    MUST(!group->members && !group->is_deleted);
    group->is_deleted = group->is_awaited = true;
    group->awaited_count++;
    state_log_touch(group->object);
}

void
share_group_on_stored(struct share_group *group)
{
    if (--group->awaited_count > 0)
        return;
    end_waits(group, 0);
    if (group->is_deleted)
        share_group_free(group);
}

/* ---- the entry ------------------------------------------------------------------------------- */

static const struct state_log_format value_format = {&share_group_value_schema, NULL};

static int
encode_group(void *context, void *state, struct buf *out, struct state_log_job *job)
{
    const struct share_group *group = state;
    (void)context;
    (void)job;
    if (group->is_deleted)
        return STATE_LOG_TOMBSTONE;

    struct share_group_value value = {.epoch = group->epoch,
        .members = calloc(HASH_COUNT(group->members) + 1, sizeof *value.members)};
    if (!value.members)
        return err_no_memory();
    for (const struct share_member *m = group->members; m; m = m->hh.next)
        value.members[value.members_count++] = (struct share_group_value_member){
            .member_id = m->identity.id,
            .rack_id = m->identity.rack_id,
            .client_id = m->identity.client_id,
            .client_host = m->identity.client_host,
            .principal = m->identity.principal,
            .topics = m->topics.items,
            .topics_count = m->topics.count,
            .epoch = m->epoch,
            .previous_epoch = m->previous_epoch,
            .boot = m->identity.boot,
        };

    int rc = state_log_encode(&(struct state_log_message){&value_format, 0, &value}, out);
    free(value.members);
    return rc;
}

static void
on_group_stored(void *context, void *state)
{
    struct share_group *group = state;
    (void)context;
    if (!group->is_awaited || !state_log_is_stored(group->object))
        return;
    group->is_awaited = false;
    share_group_on_stored(group);
}

/**
 * A member that ends while busd is down cannot leave, and would count as a worker for a whole
 * session. So a local member has only a few seconds to return. If it is late, it joins again, and
 * loses no lock. In a cluster, a live member may still be waiting for the previous coordinator.
 */
static int64_t
restored_session_ms(const struct share_group *group, const struct share_member *member)
{
    const struct metadata_image *image = image_of(group);
    if (image->node_count > 1 || !boot_is_known(&member->identity.boot))
        return session_ms(group);

    int64_t interval_ms = image_group_setting(image, group->id, GROUP_SHARE_HEARTBEAT_INTERVAL_MS);
    return min_i64(interval_ms + RETURN_MS, session_ms(group));
}

static int
restore_members(struct share_group *group, const struct share_group_value *value)
{
    group->epoch = value->epoch > 0 ? value->epoch : 0;
    for (int32_t i = 0; i < value->members_count; i++) {
        const struct share_group_value_member *from = &value->members[i];
        const struct member_identity identity = {.id = from->member_id,
            .rack_id = from->rack_id,
            .client_id = from->client_id,
            .client_host = from->client_host,
            .principal = from->principal,
            .boot = from->boot};
        const struct consumer_names topics = {from->topics, from->topics_count};
        if (share_group_find_member(group, identity.id))
            continue;

        struct share_member *member = add_member(group, &identity, topics, NULL);
        if (!member)
            return err_no_memory();
        member->epoch = from->epoch;
        member->previous_epoch = from->previous_epoch;
        start_session(group, member, restored_session_ms(group, member));
    }

    task_wake(&group->task); /* to check their boots */
    return 0;
}

static int
load_group(void *context, const struct state_log_key *key, struct bytes encoded)
{
    struct share_group *group;
    struct share_group_value value;
    struct arena arena;
    arena_init(&arena, STATE_LOG_ARENA_BYTES_MAX);
    int rc = state_log_decode(&value_format, encoded, &value, &arena);
    if (rc == 0)
        rc = share_groups_restore(context, key->name, &group);
    if (rc == 0)
        rc = restore_members(group, &value);
    arena_fini(&arena);
    return rc;
}

/** Leaves the groups that have topics to the owner of their entries. */
static void
unload_groups(void *context, int32_t partition)
{
    struct share_groups *groups = context;
    for (struct share_group *group = groups->by_id, *next; group; group = next) {
        next = group->hh.next;
        if (!group->topics &&
            state_log_partition_for(groups->deps->state_log, group->id) == partition)
            share_group_free(group);
    }
}

void
share_groups_init(struct share_groups *groups, const struct share_deps *deps)
{
    *groups = (struct share_groups){.deps = deps,
        .owner = {.type = STATE_LOG_SHARE_GROUP,
            .load = load_group,
            .unload = unload_groups,
            .encode = encode_group,
            .stored = on_group_stored,
            .context = groups}};
}
