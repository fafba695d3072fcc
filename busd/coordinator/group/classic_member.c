/* SPDX-License-Identifier: Apache-2.0
 * Classic members of a consumer group, and the conversion of a classic group.
 *
 * JoinGroup is the only request in which such a member is reconciled. Its epoch is its generation,
 * and no member leads. Heartbeat asks it to join again only if one of its partitions has to move,
 * because an eager client stops reading all of them to do that. See docs/design/metadata.md.
 */
#include "base/bytes.h"
#include "base/err.h"
#include "coordinator/group/consumer_internal.h"
#include "protocol/assignment.h"
#include "protocol/messages.h"
#include "protocol/wire.h"

#include <string.h>

enum {
    VERSION_BYTES = 2,
    ARENA_BYTES_MAX = 64 << 20, /* for the subscriptions and assignments of one group */
};

/** Returns true for an assignor of Kafka's own clients, for which ours can stand in. */
static bool
is_stock_assignor(const char *name)
{
    static const char *const names[] = {
        "range", "roundrobin", "sticky", "cooperative-sticky", "RoundRobinAssigner"};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        if (strcmp(name, names[i]) == 0)
            return true;
    return false;
}

/** Decodes a message of the consumer protocol. Later versions only append fields. */
static int
decode(
    const struct schema *schema, int16_t version, struct bytes data, void *out, struct arena *arena)
{
    if (data.len < VERSION_BYTES || bytes_get_i16(data.data) < 0)
        return err_set(BUS_ERR_INVALID_REQUEST, "%s has no valid version", schema->name);
    return wire_decode_limited(schema, version, data.data + VERSION_BYTES,
        (size_t)data.len - VERSION_BYTES, 2 * SUBSCRIPTION_TOPICS_MAX, out, arena);
}

/** Reads the topics and the owned partitions of a subscription, into `arena`. */
static int
read_subscription(struct bytes data, struct arena *arena, struct consumer_interest *interest,
    struct consumer_report *owned)
{
    const struct schema *schema = &consumer_protocol_subscription_schema;
    struct consumer_protocol_subscription s;
    bool has_owned = data.len >= VERSION_BYTES && bytes_get_i16(data.data) >= 1;
    int rc = decode(schema, has_owned, data, &s, arena);
    /* Some clients send a version of their own, with the layout of version 0. */
    if (rc == -BUS_ERR_INVALID_REQUEST && has_owned)
        rc = decode(schema, 0, data, &s, arena);
    if (rc < 0)
        return rc;

    *interest = (struct consumer_interest){.named = consumer_sort_names(s.topics, s.topics_count)};
    size_t count = 0;
    for (int32_t i = 0; i < s.owned_partitions_count; i++)
        count += (size_t)s.owned_partitions[i].partitions_count;
    *owned = (struct consumer_report){arena_array(arena, count, sizeof *owned->items), 0};
    if (!owned->items)
        return -BUS_ERR_NO_MEMORY;

    for (int32_t i = 0; i < s.owned_partitions_count; i++)
        for (int32_t j = 0; j < s.owned_partitions[i].partitions_count; j++)
            owned->items[owned->count++] = (struct consumer_report_item){
                .name = s.owned_partitions[i].topic, .index = s.owned_partitions[i].partitions[j]};
    consumer_sort_report(owned);
    return 0;
}

/* ---- conversion ------------------------------------------------------------------------------ */

/**
 * Handles an assigned partition that this broker does not know. Either it was deleted, or the
 * group's leader had newer metadata. In the latter case, dropping its owner would later let a
 * second member read it too. Returns 0 if our metadata is newer than the assignment, which proves a
 * deletion, and otherwise an error that makes the client retry.
 */
static int
check_deleted(const struct group_ops *ops, const struct group *base)
{
    if (ops->metadata_as_of_ms(ops->context) > base->assigned_mono_ms)
        return 0;
    return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
        "classic group %.200s reads a partition that this broker does not know yet: retry",
        base->id);
}

/** Makes a member the owner of a partition that exists and has none. Returns 0 or an error. */
static int
claim(struct consumer_member *member, const char *name, int32_t index, bool is_revoking)
{
    const struct group_ops *ops = &member->group->groups->ops;
    struct group_topic found;
    if (!ops->find_topic(ops->context, name, &found) || index < 0 || index >= found.partition_count)
        return check_deleted(ops, member->group->base);

    struct consumer_topic *topic =
        consumer_add_topic(member->group, name, &found, fair_quota_user(&member->memory));
    if (!topic)
        return err_no_memory();

    struct consumer_partition *p = &topic->partitions[index];
    if (!p->owner) {
        p->owner = member;
        p->epoch = member->epoch;
        p->is_revoking = is_revoking;
    }
    return 0;
}

/** Adds a classic member with its assignment, and sets `*owned` from its last subscription. */
static int
convert_member(struct consumer_group *group, const struct group_member *from, struct arena *arena,
    struct consumer_report *owned)
{
    const struct member_identity identity = {.id = from->id,
        .instance_id = from->instance_id,
        .client_id = from->client_id,
        .client_host = from->client_host,
        .boot = from->boot,
        .classic_protocol = from->group->protocol};
    struct consumer_interest interest;
    struct consumer_protocol_assignment assignment = {0};
    int rc = read_subscription(group_member_metadata(from), arena, &interest, owned);
    if (rc == 0)
        rc = assignment_decode(from->assignment, &assignment, arena);
    if (rc < 0)
        return rc;

    struct consumer_member *member =
        consumer_add(group, &identity, &interest, fair_quota_user(&from->memory));
    if (!member)
        return err_no_memory();
    member->epoch = group->epoch;
    member->session = from->session;
    member->session_timeout_ms = from->session_timeout_ms;
    member->rebalance_timeout_ms = from->rebalance_timeout_ms;
    member->credentials = from->credentials;

    for (int32_t i = 0; i < assignment.assigned_partitions_count; i++) {
        const struct consumer_protocol_assignment_assigned_partition *topic =
            &assignment.assigned_partitions[i];
        for (int32_t j = 0; rc == 0 && j < topic->partitions_count; j++)
            rc = claim(member, topic->topic, topic->partitions[j], false);
    }
    return rc;
}

static int
convert_members(struct consumer_group *group, struct arena *arena)
{
    struct consumer_report *owned =
        arena_array(arena, (size_t)group->base->member_count, sizeof *owned);
    int rc = owned ? 0 : -BUS_ERR_NO_MEMORY, i = 0;
    for (const struct group_member *m = group->base->first; m && rc == 0; m = m->next)
        rc = convert_member(group, m, arena, &owned[i++]);

    /* A cooperative member may still be reading a partition that its last assignment has taken from
     * it. The classic leader leaves such a partition unassigned. Make the member its owner until it
     * has revoked it, or another member would get it at once. */
    for (struct consumer_member *m = group->first; m && rc == 0; m = m->next, owned++)
        for (size_t j = 0; rc == 0 && j < owned->count; j++)
            rc = claim(m, owned->items[j].name, owned->items[j].index, true);

    consumer_link_partitions(group);
    return rc;
}

static int
check_convertible(const struct group *base)
{
    if (base->state == GROUP_EMPTY)
        return 0;

    bool is_custom = strcmp(base->protocol_type, SUBSCRIPTION_CONSUMER) != 0 ||
                     (base->protocol && !is_stock_assignor(base->protocol));
    if (is_custom)
        return err_set(BUS_ERR_GROUP_ID_NOT_FOUND,
            "group %.200s is a classic group with the protocol type %.64s and the assignor %.64s, "
            "which busd cannot take over: use another group id, or the classic protocol",
            base->id, base->protocol_type, base->protocol ? base->protocol : "(none)");

    /* During a rebalance, the assignments do not say which member is reading what. A parked join in
     * a stable group is a static member whose replacement is still being saved. */
    if (base->state != GROUP_STABLE || base->joined_count > 0)
        return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
            "classic group %.200s is rebalancing, and can be joined after that", base->id);
    return 0;
}

int
consumer_convert(struct groups *groups, struct group *base, int64_t time_ms, const char *user)
{
    int rc = check_convertible(base);
    if (rc < 0 || (rc = consumer_attach(groups, base)) < 0)
        return rc;

    struct consumer_group *group = base->consumer;
    struct arena arena;
    arena_init(&arena, ARENA_BYTES_MAX);
    rc = convert_members(group, &arena);
    arena_fini(&arena);
    if (rc == 0)
        rc = consumer_reserve_entry(group, user, 0);

    /* The classic members are still intact, so detaching undoes the conversion. Any error other
     * than these three has come from decoding what a client has sent. */
    if (rc < 0) {
        consumer_detach(group);
        if (rc == -BUS_ERR_NO_MEMORY || rc == -BUS_ERR_GROUP_MAX_SIZE_REACHED ||
            rc == -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS)
            return rc;
        return err_set(BUS_ERR_GROUP_ID_NOT_FOUND,
            "a member of classic group %.200s has a malformed subscription or assignment, so busd "
            "cannot take it over: use another group id, or the classic protocol",
            base->id);
    }

    if (base->first)
        consumer_mark_stale(group, time_ms);
    group_clear(groups, base);
    return 0;
}

/* ---- requests -------------------------------------------------------------------------------- */

bool
consumer_takes_join(struct group *group)
{
    if (group && group->consumer && consumer_is_stored_empty(group->consumer))
        consumer_detach(group->consumer);
    return group && group->consumer;
}

/** Fills in the heartbeat that a JoinGroup stands for, except for its member id. */
static int
translate_join(const struct group_join *join, struct arena *arena, struct consumer_heartbeat *out)
{
    const struct group_protocol *protocol = join->protocols;
    const struct group_protocol *end = join->protocols + join->protocol_count;
    while (protocol < end && !is_stock_assignor(protocol->name))
        protocol++;
    if (protocol == end || strcmp(join->protocol_type, SUBSCRIPTION_CONSUMER) != 0)
        return err_set(BUS_ERR_INCONSISTENT_GROUP_PROTOCOL,
            "busd assigns the partitions of consumer group %.200s, so it rejects a member with a "
            "custom protocol type or assignor: give that member another group id",
            join->group_id);

    struct consumer_interest *interest = arena_alloc(arena, sizeof *interest);
    struct consumer_report *owned = arena_alloc(arena, sizeof *owned);
    if (!interest || !owned)
        return -BUS_ERR_NO_MEMORY;
    *out = (struct consumer_heartbeat){
        .group_id = join->group_id,
        .identity = {.instance_id = join->instance_id,
            .client_id = join->client_id,
            .client_host = join->client_host,
            .boot = join->boot,
            .classic_protocol = protocol->name},
        .epoch = CONSUMER_EPOCH_JOIN,
        .interest = interest,
        .owned = owned,
        .rebalance_timeout_ms = group_rebalance_timeout_ms(join),
        .session_timeout_ms = join->session_timeout_ms,
        .user = join->user,
        .credentials = {.principal_hash = join->principal_hash},
        .replaces = true,
    };

    /* Take the topics from the first protocol, because those are the ones that the caller has
     * authorized. The owned partitions come from the protocol that the member will use. */
    struct consumer_interest ignored;
    int rc = read_subscription(join->protocols[0].metadata, arena, interest, owned);
    if (rc == 0 && protocol != join->protocols)
        rc = read_subscription(protocol->metadata, arena, &ignored, owned);
    if (rc == 0 || rc == -BUS_ERR_NO_MEMORY)
        return rc;
    return err_set(BUS_ERR_INCONSISTENT_GROUP_PROTOCOL,
        "a member that joins consumer group %.200s has a malformed subscription", join->group_id);
}

static int
identify_classic(const struct consumer_group *group, const char *id, const char *instance_id,
    struct consumer_member **member)
{
    int rc = consumer_identify(group, id, instance_id, member);
    if (rc == 0 && !(*member)->identity.classic_protocol)
        return err_set(BUS_ERR_UNKNOWN_MEMBER_ID, "%.200s is not a classic member", id);
    return rc;
}

int
consumer_join_classic(struct consumer_group *group, int64_t now_ms, const struct group_join *join,
    struct consumer_waiter *waiter, struct arena *arena)
{
    struct groups *groups = group->groups;
    int64_t time_ms = groups_time(groups, now_ms);

    if (!group->first)
        return err_set(BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS,
            "group %.200s becomes classic when the leave of its last member is stored",
            join->group_id);

    enum bus_err error = group_prepare_join(groups, now_ms, join);
    if (error)
        return -(int)error;
    int rc = translate_join(join, arena, &waiter->request);
    if (rc < 0)
        return rc;

    /* As in a classic group, a new dynamic member first gets only its id, so that its retries do
     * not create further members. A client before JoinGroup version 4 does not know that step, and
     * the retry of a static member is recognized by its instance id. */
    bool is_new = join->member_id[0] == '\0';
    if (is_new && join->needs_known_id && !join->instance_id) {
        error = group_issue_id(groups, group->base, time_ms, join);
        consumer_finish(group);
        return -(int)error;
    }

    /* Any id in the request must be one that was issued so, or that of a classic member. */
    struct group_pending_id *pending = group_pending_find(group->base, join->member_id);
    struct consumer_member *member;
    if (pending)
        group_pending_drop(groups, pending);
    else if (!is_new && (rc = identify_classic(group, join->member_id, join->instance_id, &member)))
        return rc;

    waiter->request.identity.id = is_new ? join->new_id : join->member_id;
    return consumer_join(group, time_ms, waiter);
}

/** Checks a member's generation, and restarts its session. */
static int
continue_session(struct consumer_group *group, int64_t time_ms, const struct group_member_ref *ref,
    struct consumer_member **member)
{
    int rc = identify_classic(group, ref->member_id, ref->instance_id, member);
    if (rc < 0)
        return rc;
    if (ref->generation != (*member)->epoch)
        return err_set(
            BUS_ERR_ILLEGAL_GENERATION, "member %.200s has another generation", ref->member_id);
    consumer_restart_session(*member, time_ms);
    return 0;
}

int
consumer_sync_classic(struct consumer_group *group, int64_t now_ms, const struct group_sync *sync,
    const struct consumer_member **out)
{
    struct consumer_member *member;
    int rc = continue_session(group, groups_time(group->groups, now_ms), &sync->ref, &member);
    if (rc < 0)
        return rc;

    if ((sync->protocol_type && strcmp(sync->protocol_type, SUBSCRIPTION_CONSUMER) != 0) ||
        (sync->protocol && strcmp(sync->protocol, member->identity.classic_protocol) != 0))
        return err_set(BUS_ERR_INCONSISTENT_GROUP_PROTOCOL,
            "member %.200s has joined with another protocol", member->identity.id);

    /* A member may receive only a stored assignment, which a new coordinator would know too. */
    if (member->changed_in > group->stored_version)
        return err_set(BUS_ERR_REBALANCE_IN_PROGRESS, "member %.200s has an unfinished join",
            member->identity.id);

    *out = member;
    return 0;
}

enum bus_err
consumer_heartbeat_classic(
    struct consumer_group *group, int64_t time_ms, const struct group_member_ref *ref)
{
    struct consumer_member *member;
    int rc = continue_session(group, time_ms, ref, &member);
    if (rc < 0)
        return (enum bus_err)(-rc);

    uint64_t version = group->version;
    consumer_check_topics(group, time_ms);
    if (group->version != version)
        consumer_finish(group);

    /* The member need not join while the target is unknown, or if none of its partitions moves. If
     * its subscription has outgrown the limits, it joins so that they are checked again. */
    if (group->assign_ms != INT64_MAX)
        return BUS_ERR_NONE;
    if (!consumer_has_work(member) && !member->subscription->is_oversized) {
        member->revoke_by_ms = INT64_MAX;
        return BUS_ERR_NONE;
    }

    /* Other members may wait for its partitions, so it is removed unless it joins in time. */
    if (member->revoke_by_ms == INT64_MAX) {
        member->revoke_by_ms = time_ms + member->rebalance_timeout_ms;
        consumer_finish(group);
    }
    return BUS_ERR_REBALANCE_IN_PROGRESS;
}

enum bus_err
consumer_leave_classic(
    struct consumer_group *group, int64_t time_ms, const struct group_member_ref *ref)
{
    /* An administrator can remove a static member by its instance id alone. */
    struct consumer_member *member = ref->member_id[0] == '\0' && ref->instance_id
                                         ? consumer_find_instance(group, ref->instance_id)
                                         : NULL;
    int rc = member ? 0 : consumer_identify(group, ref->member_id, ref->instance_id, &member);
    if (rc < 0)
        return (enum bus_err)(-rc);

    consumer_remove(member, time_ms);
    consumer_finish(group);
    return BUS_ERR_NONE;
}
