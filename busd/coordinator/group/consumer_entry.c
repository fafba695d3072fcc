/* SPDX-License-Identifier: Apache-2.0
 * The stored form of a consumer group, which is a single entry of the state log, and its size.
 */
#include "base/err.h"
#include "base/math.h"
#include "coordinator/group/consumer_internal.h"
#include "protocol/arena.h"
#include "protocol/messages.h"

#include <stdlib.h>
#include <string.h>

/* Upper bounds of the encoded sizes, without the strings. */
enum {
    GROUP_BYTES = 32,
    MEMBER_BYTES = 61,
    TOPIC_BYTES = 32,
    PARTITION_BYTES = 12,
};

/* ---- limits ---------------------------------------------------------------------------------- */

/** What an object needs in memory, and at most in the entry. */
struct footprint {
    int64_t memory, entry;
};

static int64_t
member_entry_bytes(int64_t memory)
{
    return memory - (int64_t)sizeof(struct consumer_member) + MEMBER_BYTES;
}

static int64_t
topic_entry_bytes(const char *name, int32_t partition_count)
{
    return TOPIC_BYTES + (int64_t)strlen(name) + (int64_t)partition_count * PARTITION_BYTES;
}

/** Adds the topics and partitions of an interest that the group does not have. */
static void
add_topics(const struct consumer_group *group, const struct consumer_interest *interest,
    struct footprint *growth)
{
    const struct group_ops *ops = &group->groups->ops;
    for (int32_t i = 0; i < consumer_interest_count(interest); i++) {
        const char *name = consumer_interest_name(interest, i);
        struct group_topic found;
        if (!ops->find_topic(ops->context, name, &found))
            continue;

        const struct consumer_topic *topic = consumer_find_topic(group, &found.id);
        int64_t added = max_i64(found.partition_count - (topic ? topic->partition_count : 0), 0);
        growth->memory += added * (int64_t)sizeof(struct consumer_partition);
        growth->entry += added * PARTITION_BYTES;
        if (!topic) {
            growth->memory += (int64_t)(sizeof *topic + strlen(name));
            growth->entry += topic_entry_bytes(name, 0);
        }
    }
}

int
consumer_reserve_entry(const struct consumer_group *group, const char *user, int64_t growth)
{
    const struct group_ops *ops = &group->groups->ops;
    int64_t bytes = GROUP_BYTES + growth;
    for (const struct consumer_member *m = group->first; m; m = m->next)
        bytes += member_entry_bytes(m->memory.amount);
    for (const struct consumer_subscription *s = group->subscriptions; s; s = s->next)
        bytes += s->memory.amount;
    for (const struct consumer_topic *topic = group->topics; topic; topic = topic->hh.next)
        bytes += topic_entry_bytes(topic->name, topic->partition_count);

    if (ops->reserve_entry(group->entry, user, (size_t)bytes) == 0)
        return 0;
    return err_prefix(-BUS_ERR_GROUP_MAX_SIZE_REACHED,
        "cannot store the members, subscriptions and partitions of group %.200s", group->base->id);
}

static int
admit(const struct consumer_group *group, const char *user, const struct footprint *growth)
{
    const struct groups *groups = group->groups;
    if (growth->memory > 0 &&
        !fair_quota_allows(&groups->memory, user, growth->memory, groups->config.bytes_max))
        return -(int)group_limit_error("groups.max.bytes");
    return growth->entry > 0 ? consumer_reserve_entry(group, user, growth->entry) : 0;
}

int
consumer_check_limits(const struct consumer_group *group, const struct consumer_heartbeat *request,
    const struct consumer_member *old)
{
    struct footprint growth = {0, 0};

    /* A join adds a member. If it replaces one, only the difference counts. */
    if (request->epoch == CONSUMER_EPOCH_JOIN) {
        growth.memory = (int64_t)consumer_member_bytes(&request->identity);
        growth.entry = old ? growth.memory - old->memory.amount : member_entry_bytes(growth.memory);
        growth.memory -= old ? old->memory.amount : 0;
    }

    /* Members share equal subscriptions, so a known one costs nothing. If that is oversized,
     * though, the group still lacks some of its partitions. */
    const struct consumer_subscription *same = consumer_find_subscription(group, request->interest);
    if (!same) {
        growth.memory += (int64_t)consumer_subscription_bytes(request->interest);
        growth.entry += (int64_t)consumer_subscription_bytes(request->interest);
    }
    if (!same || same->is_oversized)
        add_topics(group, request->interest, &growth);

    /* The previous subscription is freed if no other member has it. */
    if (old && old->subscription != same && old->subscription->member_count == 1) {
        growth.memory -= old->subscription->memory.amount;
        growth.entry -= old->subscription->memory.amount;
    }

    return admit(group, request->user, &growth);
}

bool
consumer_admits_topics(const struct consumer_group *group, const struct consumer_subscription *s)
{
    struct footprint growth = {0, 0};
    add_topics(group, &s->interest, &growth);
    return admit(group, fair_quota_user(&s->memory), &growth) == 0;
}

/* ---- encoding -------------------------------------------------------------------------------- */

static struct consumer_group_value_member
encode_member(const struct consumer_member *m)
{
    return (struct consumer_group_value_member){
        .member_id = m->identity.id,
        .instance_id = m->identity.instance_id,
        .rack_id = m->identity.rack_id,
        .client_id = m->identity.client_id,
        .client_host = m->identity.client_host,
        .classic_protocol = m->identity.classic_protocol,
        .principal = m->identity.principal,
        .assignor = (int8_t)m->assignor,
        .subscription = m->subscription->index,
        .epoch = m->epoch,
        .previous_epoch = m->previous_epoch,
        .session_timeout_ms = m->session_timeout_ms,
        .rebalance_timeout_ms = m->rebalance_timeout_ms,
        .has_left = m->has_left,
        .boot = m->identity.boot,
        .leave_on_disconnect = m->leaves_on_disconnect,
    };
}

static bool
encode_topic(
    const struct consumer_topic *topic, struct arena *arena, struct consumer_group_value_topic *out)
{
    int32_t count = topic->partition_count;
    int32_t *columns = arena_array(arena, (size_t)count, 3 * sizeof *columns);
    if (!columns)
        return false;

    *out = (struct consumer_group_value_topic){.topic_id = topic->id,
        .name = topic->name,
        .owners = columns,
        .owners_count = count,
        .epochs = columns + count,
        .epochs_count = count,
        .revoking = columns + 2 * (size_t)count};

    for (int32_t i = 0; i < count; i++) {
        const struct consumer_partition *p = &topic->partitions[i];
        out->owners[i] = p->owner ? p->owner->index : -1;
        out->epochs[i] = p->epoch;
        if (p->is_revoking)
            out->revoking[out->revoking_count++] = i;
    }
    return true;
}

int
consumer_encode(
    struct consumer_group *group, struct arena *arena, struct consumer_group_value *value)
{
    size_t members = (size_t)group->member_count; /* no group has more subscriptions */
    *value = (struct consumer_group_value){
        .epoch = group->epoch,
        .subscribed = group->base->subscribed,
        .subscriptions = arena_array(arena, members, sizeof *value->subscriptions),
        .members = arena_array(arena, members, sizeof *value->members),
        .topics = arena_array(arena, HASH_COUNT(group->topics), sizeof *value->topics),
    };
    if (!value->subscriptions || !value->members || !value->topics)
        return -BUS_ERR_NO_MEMORY;

    /* Members refer to subscriptions, and partitions to members, by their indexes in the entry. */
    for (struct consumer_subscription *s = group->subscriptions; s; s = s->next) {
        s->index = value->subscriptions_count++;
        value->subscriptions[s->index] = (struct consumer_group_value_subscription){
            .topics = s->interest.named.items,
            .topics_count = s->interest.named.count,
            .pattern = s->interest.pattern,
            .matched_topics = s->interest.matched.items,
            .matched_topics_count = s->interest.matched.count,
        };
    }

    for (struct consumer_member *m = group->first; m; m = m->next) {
        m->index = value->members_count++;
        m->is_in_entry = true;
        value->members[m->index] = encode_member(m);
    }

    for (const struct consumer_topic *topic = group->topics; topic; topic = topic->hh.next)
        if (!encode_topic(topic, arena, &value->topics[value->topics_count++]))
            return -BUS_ERR_NO_MEMORY;
    return 0;
}

/* ---- checking -------------------------------------------------------------------------------- */

static int
fail_invalid(const char *what)
{
    return err_set(BUS_ERR_CORRUPT_MESSAGE, "the group has an invalid %s", what);
}

static bool
is_valid_member(
    const struct consumer_group_value *value, const struct consumer_group_value_member *m)
{
    if (m->subscription < 0 || m->subscription >= value->subscriptions_count)
        return false;
    if (m->assignor < 0 || m->assignor >= CONSUMER_ASSIGNORS)
        return false;
    if (m->epoch < 0 || m->epoch > value->epoch)
        return false;
    if (m->session_timeout_ms < 0 || m->rebalance_timeout_ms < 0)
        return false;

    /* A member has either a classic protocol or a principal, and never both. */
    return !m->classic_protocol != !m->principal;
}

static bool
is_valid_topic(const struct consumer_group_value_topic *topic, int32_t member_count)
{
    for (int32_t i = 0; i < topic->owners_count; i++)
        if (topic->owners[i] >= member_count)
            return false;
    for (int32_t i = 0; i < topic->revoking_count; i++) {
        int32_t index = topic->revoking[i];
        if (index < 0 || index >= topic->owners_count || topic->owners[index] < 0)
            return false;
    }
    return topic->epochs_count == topic->owners_count;
}

/** An id that must be unique among those of its kind. */
struct unique_id {
    enum { MEMBER_ID, INSTANCE_ID, TOPIC_ID } kind;
    const void *id;
};

static int
compare_ids(const void *a, const void *b)
{
    const struct unique_id *x = a, *y = b;
    if (x->kind != y->kind)
        return (int)x->kind - (int)y->kind;
    return x->kind == TOPIC_ID ? memcmp(x->id, y->id, sizeof(struct uuid)) : strcmp(x->id, y->id);
}

static int
check_unique_ids(const struct consumer_group_value *value)
{
    size_t count = 0, at = 1;
    struct unique_id *ids =
        calloc(2 * (size_t)value->members_count + (size_t)value->topics_count, sizeof *ids);
    if (!ids)
        return err_no_memory();

    for (int32_t i = 0; i < value->members_count; i++) {
        ids[count++] = (struct unique_id){MEMBER_ID, value->members[i].member_id};
        if (value->members[i].instance_id)
            ids[count++] = (struct unique_id){INSTANCE_ID, value->members[i].instance_id};
    }
    for (int32_t i = 0; i < value->topics_count; i++)
        ids[count++] = (struct unique_id){TOPIC_ID, &value->topics[i].topic_id};

    qsort(ids, count, sizeof *ids, compare_ids);
    while (at < count && compare_ids(&ids[at - 1], &ids[at]) != 0)
        at++;
    free(ids);
    return at < count ? err_set(BUS_ERR_CORRUPT_MESSAGE, "the group lists an id twice") : 0;
}

static int
check_value(const void *content)
{
    const struct consumer_group_value *value = content;
    if (value->epoch < 0 || value->members_count == 0)
        return fail_invalid("epoch or member count");

    for (int32_t i = 0; i < value->members_count; i++)
        if (!is_valid_member(value, &value->members[i]))
            return fail_invalid("member");
    for (int32_t i = 0; i < value->topics_count; i++)
        if (!is_valid_topic(&value->topics[i], value->members_count))
            return fail_invalid("assignment");
    return check_unique_ids(value);
}

const struct state_log_format consumer_group_format = {&consumer_group_value_schema, check_value};

/* ---- restoring ------------------------------------------------------------------------------- */

static int
restore_member(struct consumer_group *group, const struct consumer_group_value *value,
    const struct consumer_group_value_member *from, struct consumer_member **out)
{
    const struct consumer_group_value_subscription *s = &value->subscriptions[from->subscription];
    const struct consumer_interest interest = {
        {s->topics, s->topics_count}, s->pattern, {s->matched_topics, s->matched_topics_count}};
    const struct member_identity identity = {from->member_id, from->instance_id, from->rack_id,
        from->client_id, from->client_host, from->classic_protocol, from->principal, from->boot};
    struct consumer_member *member = *out = consumer_add(group, &identity, &interest, NULL);
    if (!member)
        return err_no_memory();

    member->assignor = (enum consumer_assignor)from->assignor;
    member->epoch = from->epoch;
    member->previous_epoch = from->previous_epoch;
    member->session_timeout_ms = from->session_timeout_ms;
    member->rebalance_timeout_ms = from->rebalance_timeout_ms;
    member->has_left = from->has_left;
    member->leaves_on_disconnect = from->leave_on_disconnect;
    member->is_restored = true;
    member->is_in_entry = true;
    return 0;
}

static int
restore_topic(struct consumer_group *group, const struct consumer_group_value_topic *from,
    struct consumer_member *const *members)
{
    const struct group_topic found = {from->topic_id, from->owners_count};
    struct consumer_topic *topic = consumer_add_topic(group, from->name, &found, NULL);
    if (!topic)
        return err_no_memory();

    for (int32_t i = 0; i < from->owners_count; i++) {
        topic->partitions[i].owner = from->owners[i] < 0 ? NULL : members[from->owners[i]];
        topic->partitions[i].epoch = from->epochs[i];
    }
    for (int32_t i = 0; i < from->revoking_count; i++)
        topic->partitions[from->revoking[i]].is_revoking = true;
    return 0;
}

static int
restore_objects(struct consumer_group *group, const struct consumer_group_value *value)
{
    struct consumer_member **members =
        calloc((size_t)value->members_count, sizeof(struct consumer_member *));
    int rc = members ? 0 : err_no_memory();
    group->epoch = value->epoch;

    for (int32_t i = 0; rc == 0 && i < value->members_count; i++)
        rc = restore_member(group, value, &value->members[i], &members[i]);
    for (int32_t i = 0; rc == 0 && i < value->topics_count; i++)
        rc = restore_topic(group, &value->topics[i], members);
    free(members);

    /* The target is not stored. The assignor finds the same one as the previous coordinator. */
    return rc == 0 && !assignor_run(group) ? err_no_memory() : rc;
}

int
consumer_restore(struct groups *groups, int64_t now_ms, int64_t grace_ms, const char *id,
    const struct consumer_group_value *value)
{
    int64_t time_ms = groups_time(groups, now_ms);
    struct group *base = groups_add(groups, id, NULL);
    if (!base)
        return err_no_memory();

    int rc = consumer_attach(groups, base);
    struct consumer_group *group = base->consumer;
    if (rc == 0)
        rc = restore_objects(group, value);
    if (rc < 0) {
        groups_unload(groups, base);
        return rc;
    }

    for (struct consumer_member *m = group->first; m; m = m->next) {
        session_timer_start(&m->session, time_ms, m->session_timeout_ms + grace_ms);
        /* The group was not at its target if a partition has to move, or if a member was stored
         * before it got its first epoch. Only then is a new epoch needed. */
        if (m->epoch == 0 || consumer_has_work(m) || consumer_awaits_partition(m))
            consumer_mark_stale(group, time_ms);
    }

    consumer_finish(group);
    return 0;
}

void
consumer_shorten_session(struct consumer_member *member, int64_t now_ms, int64_t span_ms)
{
    struct consumer_group *group = member->group;
    int64_t time_ms = groups_time(group->groups, now_ms);
    if (member->session.deadline_ms <= time_ms + span_ms)
        return;

    session_timer_start(&member->session, time_ms, span_ms);
    groups_arm(group->groups, group->base);
}
