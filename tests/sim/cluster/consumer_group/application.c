/* SPDX-License-Identifier: Apache-2.0
 * The commits of all members are numbered in their metadata. A member has one connection for them,
 * so the numbers that a partition accepts rise.
 */
#include "sim/cluster/consumer_group/application.h"

#include "sim/cluster/consumer_group/checks.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { COMMIT_PERCENT = 3, LATE_PERCENT = 3 };

/** What a member knows when it makes a request. */
struct snapshot {
    char id[ID_BYTES];
    const char *instance_id;
    int32_t epoch;
    struct sim_claim claim;
};

static struct application {
    struct sim_connection connection;
    partition_set fetched; /* the owned partitions whose offsets it has */
    enum { READING, FINISHING, COMMITTING } state;
    int64_t finish_ms;
    struct snapshot late;     /* to be sent at some time, unless it claims nothing */
    struct sim_claim pending; /* of the request in flight */
} applications[MEMBERS];

static struct snapshot
take_snapshot(const struct sim_member *m, partition_set partitions)
{
    struct snapshot s = {
        .instance_id = m->instance_id, .epoch = m->epoch, .claim = check_claim(m, partitions)};
    memcpy(s.id, m->id, sizeof s.id);
    return s;
}

/* ---- requests -------------------------------------------------------------------------------- */

/** Returns true if a request can go to the broker that the member takes for its coordinator. */
static bool
prepare_connection(const struct sim_member *m)
{
    struct sim_connection *c = &applications[m->index].connection;
    if (!sim_is_idle(c))
        return false;
    if (c->node != m->connection.node)
        sim_disconnect(c);
    return sim_connect(c, m->connection.node);
}

static void
send_commit(const struct sim_member *m, const struct snapshot *s)
{
    static int64_t last_number;
    struct application *a = &applications[m->index];
    struct offset_commit_request_topic_partition partitions[TOPIC_IDS][TOPIC_PARTITIONS];
    struct offset_commit_request_topic topics[TOPIC_IDS];
    struct partition_list list;
    char number[24];
    if (s->claim.partitions == 0 || !prepare_connection(m))
        return;

    a->pending = s->claim;
    a->pending.number = ++last_number;
    snprintf(number, sizeof number, "%" PRId64, last_number);

    partitions_list(s->claim.partitions, &list);
    for (int32_t t = 0; t < list.count; t++) {
        topics[t] = (struct offset_commit_request_topic){.name = list.topics[t].name,
            .partitions = partitions[t],
            .partitions_count = list.topics[t].count};
        for (int32_t i = 0; i < list.topics[t].count; i++)
            partitions[t][i] = (struct offset_commit_request_topic_partition){
                .partition_index = list.topics[t].partitions[i],
                .committed_leader_epoch = -1,
                .committed_metadata = number,
                .topic_id = list.topics[t].id};
    }

    SIM_TRACE("member %d sends commit %s for %" PRIx64 " in epoch %d", m->index, number,
        s->claim.partitions, s->epoch);
    sim_send(&a->connection, API_OFFSET_COMMIT, 9,
        &(struct offset_commit_request){.group_id = sim_group_id(sim_member_group(m)),
            .generation_id_or_member_epoch = s->epoch,
            .member_id = s->id,
            .group_instance_id = s->instance_id,
            .topics = topics,
            .topics_count = list.count});
}

static void
send_fetch(const struct sim_member *m, const struct sim_claim *claim)
{
    struct application *a = &applications[m->index];
    struct offset_fetch_request_group_topic topics[TOPIC_IDS];
    struct partition_list list;
    if (!prepare_connection(m))
        return;

    a->pending = *claim;
    partitions_list(claim->partitions, &list);
    for (int32_t t = 0; t < list.count; t++)
        topics[t] = (struct offset_fetch_request_group_topic){.name = list.topics[t].name,
            .partition_indexes = list.topics[t].partitions,
            .partition_indexes_count = list.topics[t].count};

    struct offset_fetch_request_group group = {.group_id = sim_group_id(sim_member_group(m)),
        .member_id = m->protocol->is_classic ? NULL : m->id,
        .member_epoch = m->protocol->is_classic ? -1 : m->epoch,
        .topics = topics,
        .topics_count = list.count};
    sim_send(&a->connection, API_OFFSET_FETCH, 9,
        &(struct offset_fetch_request){.groups = &group, .groups_count = 1});
}

/** Sends a heartbeat of an earlier epoch that lists partitions of other members. It must fail. */
static void
send_stale_heartbeat(const struct sim_member *m, const struct snapshot *s)
{
    struct application *a = &applications[m->index];
    struct consumer_group_heartbeat_request_topic topics[TOPIC_IDS];
    struct partition_list list;
    if (!sim_is_coordinator(m->connection.node) || !prepare_connection(m))
        return;

    partitions_list(s->claim.partitions, &list);
    for (int32_t t = 0; t < list.count; t++)
        topics[t] = (struct consumer_group_heartbeat_request_topic){
            list.topics[t].id, list.topics[t].partitions, list.topics[t].count};

    sim_send(&a->connection, API_CONSUMER_GROUP_HEARTBEAT, 1,
        &(struct consumer_group_heartbeat_request){.group_id = sim_group_id(sim_member_group(m)),
            .member_id = s->id,
            .member_epoch = s->epoch,
            .instance_id = s->instance_id,
            .rebalance_timeout_ms = -1,
            .subscribed_topic_names_count = -1,
            .topic_partitions = topics,
            .topic_partitions_count = list.count,
            .session_timeout_ms = m->session_ms});
}

/* Sends a request with outdated knowledge, as if the network had delayed it. */
static void
send_late_request(const struct sim_member *m, struct snapshot *s)
{
    partition_set of_others = 0;
    EACH_MEMBER(other, sim_member_group(m))
    if (other != m && sim_member_is_valid(other) && !other->protocol->is_classic)
        of_others |= other->owned & other->assigned;

    if (m->protocol && !m->protocol->is_classic && strcmp(s->id, m->id) == 0 &&
        s->epoch < m->epoch && s->claim.partitions & of_others && random_chance(50))
        send_stale_heartbeat(m, s);
    else
        send_commit(m, s);

    if (random_chance(30))
        s->claim.partitions = 0;
}

/* ---- responses ------------------------------------------------------------------------------- */

static void
on_committed(const struct sim_member *m, const struct offset_commit_response *response)
{
    const struct sim_claim *claim = &applications[m->index].pending;
    partition_set accepted = 0;
    for (int32_t t = 0; t < response->topics_count; t++) {
        const struct offset_commit_response_topic *topic = &response->topics[t];
        for (int32_t i = 0; i < topic->partitions_count; i++)
            if (topic->partitions[i].error_code == 0)
                accepted |=
                    partitions_by_name(topic->name, &topic->partitions[i].partition_index, 1);
    }
    check_commit(m, claim, accepted & claim->partitions);
}

static void
on_fetched(const struct sim_member *m, const struct offset_fetch_response_group *response)
{
    struct application *a = &applications[m->index];
    for (int32_t t = 0; response->error_code == 0 && t < response->topics_count; t++) {
        const struct offset_fetch_response_group_topic *topic = &response->topics[t];
        for (int32_t i = 0; i < topic->partitions_count; i++) {
            const struct offset_fetch_response_group_topic_partition *in = &topic->partitions[i];
            partition_set bit = partitions_by_name(topic->name, &in->partition_index, 1);
            if (in->error_code != 0 || !(bit & a->pending.partitions & m->owned))
                continue;
            if (check_fetch(
                    m, &a->pending, bit, in->metadata ? strtoll(in->metadata, NULL, 10) : 0))
                a->fetched |= bit;
        }
    }
}

static void
receive(const struct sim_member *m)
{
    struct sim_connection *c = &applications[m->index].connection;
    const void *response = sim_receive(c);
    if (response && c->key == API_OFFSET_COMMIT)
        on_committed(m, response);
    else if (response && c->key == API_OFFSET_FETCH)
        on_fetched(m, ((const struct offset_fetch_response *)response)->groups);
    else if (response)
        check_stale_heartbeat(m, response);
}

/* ---- steps ----------------------------------------------------------------------------------- */

void
application_step(struct sim_member *m)
{
    struct application *a = &applications[m->index];
    if (sim_fault_lasts(m->unreachable_until_ms))
        return;

    receive(m);
    a->fetched &= m->owned;
    if (!sim_is_idle(&a->connection))
        return;

    struct sim_claim unfetched = check_claim(m, m->owned & ~a->fetched);
    if (unfetched.partitions != 0) {
        send_fetch(m, &unfetched);
    } else if (!cluster.is_calm && a->late.claim.partitions != 0 && random_chance(LATE_PERCENT)) {
        send_late_request(m, &a->late);
    } else if (!cluster.is_calm && random_chance(COMMIT_PERCENT)) {
        struct snapshot now = take_snapshot(m, a->fetched);
        send_commit(m, &now);
    }
    sim_deliver(&a->connection);
}

static int64_t
choose_finish_ms(const struct sim_member *m)
{
    if (random_chance(70))
        return 0;
    return sim_now() + random_between(1, random_chance(90) ? m->session_ms : 2 * m->rebalance_ms);
}

/** Returns true once the application has finished its work, and has usually committed it. */
static bool
revoke(const struct sim_member *m)
{
    struct application *a = &applications[m->index];
    if (a->state == READING) {
        a->state = FINISHING;
        a->finish_ms = choose_finish_ms(m);
    }

    if (a->state == FINISHING) {
        if (sim_fault_lasts(a->finish_ms))
            return false;
        struct snapshot now = take_snapshot(m, a->fetched & m->owned);
        send_commit(m, &now);
        if (a->late.claim.partitions == 0 || random_chance(50))
            a->late = now;
        a->state = random_chance(70) ? COMMITTING : READING;
    }

    return a->state == READING || sim_is_idle(&a->connection);
}

bool
application_reconcile(struct sim_member *m, partition_set goal)
{
    if (m->owned & ~goal && !revoke(m))
        return false;

    applications[m->index].state = READING;
    /* A member whose session has ended may give up partitions, but takes no new ones. */
    partition_set owned = sim_now() < m->session_end_ms ? goal : m->owned & goal;
    if (owned != m->owned)
        SIM_TRACE("member %d owns %" PRIx64, m->index, owned);
    applications[m->index].fetched &= m->owned = owned;
    return true;
}

void
application_lose(struct sim_member *m)
{
    struct application *a = &applications[m->index];
    if (m->owned != 0)
        SIM_TRACE("member %d loses %" PRIx64, m->index, m->owned);
    if (a->fetched != 0)
        a->late = take_snapshot(m, a->fetched & m->owned);
    m->owned = a->fetched = 0;
    a->state = READING;
}
