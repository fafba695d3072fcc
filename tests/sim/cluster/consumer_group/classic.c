/* SPDX-License-Identifier: Apache-2.0
 * A member of the classic protocol, eager or cooperative. While the group is a classic one, its
 * leader assigns. Unlike Kafka's clients, the member stops reading when its session ends.
 */
#include "base/check.h"
#include "base/math.h"
#include "protocol/wire.h"
#include "record/crc32c.h"
#include "sim/cluster/consumer_group/application.h"
#include "sim/cluster/consumer_group/entries.h"
#include "sim/cluster/consumer_group/member.h"

#include <stdio.h>
#include <string.h>

enum {
    LISTED_MAX = 64, /* members of a group, with those that have ended */
    DATA_VERSION = 3,
    ARENA_BYTES = 1 << 16,
    RETRY_MS = 50,
};

static struct classic_member {
    enum { CLASSIC_JOINING, CLASSIC_SYNCING, CLASSIC_STABLE, CLASSIC_LEAVING } state;
    int32_t generation;      /* of the last JoinGroup response */
    bool has_leader;         /* in that response; a consumer group has none */
    unsigned subscription;   /* in the last JoinGroup */
    partition_set claimed;   /* listed there as owned */
    partition_set recreated; /* recreated_partitions() at that time */
    int64_t sent_ms, next_ms;
} members[MEMBERS];

/** A member, as the leader sees it. */
struct listed_member {
    const char *id;
    partition_set subscribed, claimed, assigned;
};

/* ---- the consumer protocol ------------------------------------------------------------------- */

static struct bytes
encode(const struct schema *schema, const void *data, struct buf *out)
{
    buf_put(out, (uint8_t[]){0, DATA_VERSION}, 2);
    MUST(wire_encode(schema, DATA_VERSION, data, out) == 0);
    return (struct bytes){out->data, (int32_t)out->length};
}

static void
decode(const struct schema *schema, struct bytes in, void *data, struct arena *arena)
{
    arena_init(arena, ARENA_BYTES);
    MUST(in.len >= 2 &&
         wire_decode(schema, in.data[1], in.data + 2, (size_t)in.len - 2, data, arena) == 0);
}

static struct bytes
encode_subscription(const struct sim_member *m, struct buf *out)
{
    struct consumer_protocol_subscription_owned_partition owned[TOPIC_IDS];
    struct partition_list list;
    const char *names[TOPIC_NAMES];
    partitions_list(m->owned, &list);
    for (int32_t i = 0; i < list.count; i++)
        owned[i] = (struct consumer_protocol_subscription_owned_partition){
            list.topics[i].name, list.topics[i].partitions, list.topics[i].count};

    return encode(&consumer_protocol_subscription_schema,
        &(struct consumer_protocol_subscription){.topics = names,
            .topics_count = subscription_names(m->subscription, names),
            .owned_partitions = owned,
            .owned_partitions_count = list.count,
            .generation_id = m->epoch > 0 ? m->epoch : -1},
        out);
}

static struct listed_member
decode_subscription(const struct join_group_response_member *in)
{
    struct consumer_protocol_subscription data;
    struct arena arena;
    decode(&consumer_protocol_subscription_schema, in->metadata, &data, &arena);

    struct listed_member listed = {.id = in->member_id,
        .subscribed = partitions_existing(subscription_of(data.topics, data.topics_count))};
    for (int32_t i = 0; i < data.owned_partitions_count; i++)
        listed.claimed |= partitions_by_name(data.owned_partitions[i].topic,
            data.owned_partitions[i].partitions, data.owned_partitions[i].partitions_count);
    arena_fini(&arena);
    return listed;
}

static struct bytes
encode_assignment(partition_set set, struct buf *out)
{
    struct consumer_protocol_assignment_assigned_partition topics[TOPIC_IDS];
    struct partition_list list;
    partitions_list(set, &list);
    for (int32_t i = 0; i < list.count; i++)
        topics[i] = (struct consumer_protocol_assignment_assigned_partition){
            list.topics[i].name, list.topics[i].partitions, list.topics[i].count};
    return encode(&consumer_protocol_assignment_schema,
        &(struct consumer_protocol_assignment){
            .assigned_partitions = topics, .assigned_partitions_count = list.count},
        out);
}

static partition_set
decode_assignment(struct bytes in)
{
    struct consumer_protocol_assignment data;
    struct arena arena;
    partition_set set = 0;
    if (in.len <= 0)
        return 0;

    decode(&consumer_protocol_assignment_schema, in, &data, &arena);
    for (int32_t i = 0; i < data.assigned_partitions_count; i++)
        set |= partitions_by_name(data.assigned_partitions[i].topic,
            data.assigned_partitions[i].partitions, data.assigned_partitions[i].partitions_count);
    arena_fini(&arena);
    return set;
}

/** Gives each partition to a member by a hash, unless another one must first revoke it. */
static void
assign(struct listed_member *listed, int32_t count)
{
    for (uint32_t p = 0; p < PARTITIONS; p++) {
        partition_set bit = (partition_set)1 << p;
        struct listed_member *chosen = NULL;
        uint32_t best = 0;
        int claims = 0;
        for (struct listed_member *l = listed; l < listed + count; l++) {
            uint32_t hash = crc32c(l->id, strlen(l->id)) * (2 * p + 1) * 0x9e3779b1U;
            claims += (l->claimed & bit) != 0;
            if (l->subscribed & bit && hash >= best) {
                chosen = l;
                best = hash;
            }
        }

        if (chosen && claims == ((chosen->claimed & bit) != 0))
            chosen->assigned |= bit;
    }
}

/* ---- requests -------------------------------------------------------------------------------- */

static void
send_request(struct sim_member *m, int16_t key, int16_t version, const void *request)
{
    bool is_parked = key == API_JOIN_GROUP || key == API_SYNC_GROUP;
    sim_member_send(m, key, version, request, is_parked ? 2 * m->rebalance_ms : m->session_ms / 2);
    members[m->index].sent_ms = sim_now();
    members[m->index].next_ms = sim_now() + RETRY_MS;
}

/** An assignment by name means other partitions when these change, so the member joins again. */
static partition_set
recreated_partitions(void)
{
    return partitions_existing(ALL_TOPIC_NAMES) & partitions_ambiguous();
}

static void
send_join(struct sim_member *m)
{
    struct buf data = {0};
    struct bytes subscription = encode_subscription(m, &data);
    struct join_group_request_protocol protocols[] = {
        {"cooperative-sticky", subscription}, {"range", subscription}};

    members[m->index].subscription = m->subscription;
    members[m->index].claimed = m->owned;
    members[m->index].recreated = recreated_partitions();
    sim_member_expect_rebalance(m);

    send_request(m, API_JOIN_GROUP, 9,
        &(struct join_group_request){.group_id = sim_group_id(sim_member_group(m)),
            .session_timeout_ms = m->session_ms,
            .rebalance_timeout_ms = m->rebalance_ms,
            .member_id = m->id,
            .group_instance_id = m->instance_id,
            .protocol_type = "consumer",
            .protocols = protocols,
            .protocols_count = m->protocol == &sim_eager_protocol ? 2 : 1});
    buf_fini(&data);
}

static void
send_sync(struct sim_member *m, const struct join_group_response *join)
{
    struct listed_member listed[LISTED_MAX];
    struct sync_group_request_assignment assignments[LISTED_MAX];
    struct buf data[LISTED_MAX] = {0};
    int32_t count = join->skip_assignment ? 0 : join->members_count;
    MUST(count <= LISTED_MAX);

    for (int32_t i = 0; i < count; i++)
        listed[i] = decode_subscription(&join->members[i]);
    assign(listed, count);
    for (int32_t i = 0; i < count; i++)
        assignments[i] = (struct sync_group_request_assignment){
            listed[i].id, encode_assignment(listed[i].assigned, &data[i])};

    send_request(m, API_SYNC_GROUP, 5,
        &(struct sync_group_request){.group_id = sim_group_id(sim_member_group(m)),
            .generation_id = join->generation_id,
            .member_id = m->id,
            .group_instance_id = m->instance_id,
            .protocol_type = join->protocol_type,
            .protocol_name = join->protocol_name,
            .assignments = assignments,
            .assignments_count = count});

    for (int32_t i = 0; i < count; i++)
        buf_fini(&data[i]);
}

static void
send_heartbeat(struct sim_member *m)
{
    send_request(m, API_HEARTBEAT, 4,
        &(struct heartbeat_request){.group_id = sim_group_id(sim_member_group(m)),
            .generation_id = m->epoch,
            .member_id = m->id,
            .group_instance_id = m->instance_id});
}

/** A static member ends without notice. */
static void
leave(struct sim_member *m)
{
    sim_member_reset(m);
    members[m->index].state = CLASSIC_LEAVING;
    if (!m->instance_id)
        send_request(m, API_LEAVE_GROUP, 5,
            &(struct leave_group_request){.group_id = sim_group_id(sim_member_group(m)),
                .members = &(struct leave_group_request_member){.member_id = m->id},
                .members_count = 1});
}

/* ---- responses ------------------------------------------------------------------------------- */

static void
on_error(struct sim_member *m, int16_t error)
{
    if (sim_member_must_retry(m, error))
        return;

    SIM_TRACE("member %d: node %d sends error %d", m->index, m->connection.node, error);
    members[m->index].state = CLASSIC_JOINING;
    if (error == BUS_ERR_UNKNOWN_MEMBER_ID)
        m->id[0] = '\0';
    if (error == BUS_ERR_UNKNOWN_MEMBER_ID || error == BUS_ERR_ILLEGAL_GENERATION) {
        application_lose(m);
        sim_member_reset(m);
    } else if (error == BUS_ERR_FENCED_INSTANCE_ID && m->instance_id) {
        sim_member_end(m);
    } else {
        SIM_MUST(error == BUS_ERR_REBALANCE_IN_PROGRESS || error == BUS_ERR_MEMBER_ID_REQUIRED,
            "member %d: unexpected error %d", m->index, error);
    }
}

static int16_t
on_joined(struct sim_member *m, const struct join_group_response *response)
{
    if (response->error_code == 0 || response->error_code == BUS_ERR_MEMBER_ID_REQUIRED)
        snprintf(m->id, sizeof m->id, "%s", response->member_id);
    if (response->error_code == 0) {
        members[m->index].generation = response->generation_id;
        members[m->index].has_leader = response->leader[0] != '\0';
        members[m->index].state = CLASSIC_SYNCING;
        send_sync(m, response);
    }
    return response->error_code;
}

static int16_t
on_synced(struct sim_member *m, const struct sync_group_response *response)
{
    struct classic_member *c = &members[m->index];
    if (response->error_code != 0)
        return response->error_code;

    partition_set assigned = decode_assignment(response->assignment);
    if (!c->has_leader)
        entries_check_response(m, c->generation, assigned);
    sim_member_assign(m, c->generation, assigned);
    m->rebalance_end_ms = INT64_MAX;

    /* A member that must revoke a partition joins again, so that another can receive it. */
    c->state = c->claimed & ~m->assigned ? CLASSIC_JOINING : CLASSIC_STABLE;
    if (c->state == CLASSIC_JOINING)
        sim_member_expect_rebalance(m);
    sim_member_renew(m, c->sent_ms);
    return 0;
}

static int16_t
on_heartbeat(struct sim_member *m, const struct heartbeat_response *response)
{
    struct classic_member *c = &members[m->index];
    if (response->error_code == BUS_ERR_REBALANCE_IN_PROGRESS)
        sim_member_expect_rebalance(m);
    else if (response->error_code != 0)
        return response->error_code;

    sim_member_renew(m, c->sent_ms);
    c->next_ms = c->sent_ms + min_i64(HEARTBEAT_MS_MAX, m->session_ms / 6);
    return response->error_code;
}

static void
on_response(struct sim_member *m, const void *response)
{
    int16_t key = m->connection.key;
    int16_t error = 0;
    if (key == API_JOIN_GROUP)
        error = on_joined(m, response);
    else if (key == API_SYNC_GROUP)
        error = on_synced(m, response);
    else if (key == API_HEARTBEAT)
        error = on_heartbeat(m, response);

    if (error != 0)
        on_error(m, error);
}

/* ---- steps ----------------------------------------------------------------------------------- */

static void
start(struct sim_member *m)
{
    members[m->index] = (struct classic_member){0};
}

/** Returns true once the application has revoked what it must before the next JoinGroup. */
static bool
prepare_join(struct sim_member *m)
{
    bool keeps = m->protocol == &sim_cooperative_protocol && !m->is_closing;
    return application_reconcile(m, keeps ? m->owned & m->assigned : 0);
}

/* The member must join again, because a coordinator that is loading accepts any heartbeat. */
static void
end_session(struct sim_member *m)
{
    application_lose(m);
    sim_member_reset(m);
    if (m->connection.key == API_HEARTBEAT)
        sim_disconnect(&m->connection);
    if (members[m->index].state == CLASSIC_STABLE)
        members[m->index].state = CLASSIC_JOINING;
}

static void
step(struct sim_member *m)
{
    struct classic_member *c = &members[m->index];
    /* The member knows its topics by name, and finds that a deleted one has no partitions. */
    m->owned &= partitions_existing(ALL_TOPIC_NAMES);
    m->assigned &= partitions_existing(ALL_TOPIC_NAMES);
    if (m->epoch > 0 && sim_now() >= m->session_end_ms)
        end_session(m);

    const void *response = sim_member_receive(m);
    if (response)
        on_response(m, response);
    bool is_idle = sim_is_idle(&m->connection);
    if (m->protocol && c->state == CLASSIC_LEAVING && is_idle)
        sim_member_end(m);
    if (!m->protocol)
        return;

    bool has_changed = m->is_closing || c->subscription != m->subscription ||
                       c->recreated != recreated_partitions();
    /* If a syncing member has no request in flight, its SyncGroup has failed. */
    if (c->state == CLASSIC_STABLE ? has_changed : c->state == CLASSIC_SYNCING && is_idle)
        c->state = CLASSIC_JOINING;

    if (c->state == CLASSIC_STABLE)
        application_reconcile(m, m->assigned);
    bool can_join = c->state == CLASSIC_JOINING && prepare_join(m);

    if (!is_idle)
        return;
    if (can_join && m->is_closing)
        leave(m);
    else if (can_join && sim_now() >= c->sent_ms + RETRY_MS)
        send_join(m);
    else if (!can_join && sim_now() >= c->next_ms)
        send_heartbeat(m);
}

const struct sim_protocol sim_eager_protocol = {
    .name = "eager", .is_classic = true, .replaces = true, .start = start, .step = step};

const struct sim_protocol sim_cooperative_protocol = {
    .name = "cooperative", .is_classic = true, .replaces = true, .start = start, .step = step};
