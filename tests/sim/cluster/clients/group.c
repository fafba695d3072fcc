/* SPDX-License-Identifier: Apache-2.0
 * One group, with a member for each topic that commits offsets for it, and a reader that fetches
 * them from any broker. The commits are numbered in their metadata. No reader may get an older one
 * than had been acknowledged when it sent its request.
 *
 * A member commits the position of the topic's consumer, with or without its leader epoch. A group
 * that resumes at the offset that the reader gets must skip no record that has replaced a lost one,
 * and read none again that has survived.
 */
#include "base/array.h"
#include "base/check.h"
#include "coordinator/offsets/offsets.h"
#include "replication/read_wait.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { SESSION_TIMEOUT_MS = 3000, REBALANCE_TIMEOUT_MS = 500 };

static const char group[] = "group";

struct commit {
    struct sim_position position;
    /* The coordinator can know the epoch of the position: the commit carries it, or it was still
     * the current one. Otherwise it may take a lost position for one in the new log. */
    bool is_epoch_known;
    bool was_coordinator_current; /* its metadata had reached that epoch */
    bool is_acknowledged;
};

static struct member {
    struct sim_connection connection;
    enum { MEMBER_FINDING, MEMBER_JOINING, MEMBER_SYNCING, MEMBER_STABLE } state;
    char id[128];
    int32_t generation;
    int64_t sent, acknowledged; /* numbers of commits, from 1 */
    int64_t waiting_since_ms;
    struct commit *commits; /* by number */
    size_t commit_capacity;
    int64_t pause_until_ms; /* a group that commits all the time would hide its older commits */
    bool began_when_calm, has_recovered;
} members[TOPICS];

static struct reader {
    struct sim_connection connection;
    int64_t required;     /* the commit that was acknowledged before the request */
    int32_t leader_epoch; /* that the broker knew then */
    bool has_recovered;
} readers[TOPICS];

/** Returns the leader epoch of a topic in the metadata of a connection's broker, or -1. */
static int32_t
known_epoch(const struct sim_connection *c, int topic)
{
    const struct broker *broker = c->node >= 0 ? sim_broker(c->node) : NULL;
    const struct metadata_image *image = broker ? &broker->controller->image : NULL;
    const struct topic_image *found = image ? image_find_topic(image, sim_topic_name(topic)) : NULL;
    return found ? image_leader_epoch(image, found->partitions) : -1;
}

/* ---- members --------------------------------------------------------------------------------- */

static void
send_commit(struct member *m, int topic)
{
    char number[24];
    snprintf(number, sizeof number, "%" PRId64, ++m->sent);
    MUST(ARRAY_RESERVE(m->commits, m->commit_capacity, (size_t)m->sent + 1));
    struct commit *commit = &m->commits[m->sent];
    *commit = (struct commit){
        .position = sim_consumer_position(topic), .is_epoch_known = random_chance(30)};

    if (random_chance(10))
        m->pause_until_ms = sim_now() + random_between(1, 8000);

    struct offset_commit_request_topic_partition partition = {
        .committed_offset = commit->position.offset,
        .committed_leader_epoch = commit->is_epoch_known ? commit->position.leader_epoch : -1,
        .committed_metadata = number};
    struct offset_commit_request_topic data = {
        .name = sim_topic_name(topic), .partitions = &partition, .partitions_count = 1};
    m->began_when_calm = cluster.is_calm;
    sim_send(&m->connection, API_OFFSET_COMMIT, 8,
        &(struct offset_commit_request){.group_id = group,
            .generation_id_or_member_epoch = m->generation,
            .member_id = m->id,
            .topics = &data,
            .topics_count = 1});

    commit->was_coordinator_current =
        known_epoch(&m->connection, topic) >= commit->position.leader_epoch;
}

static void
send_request(struct member *m, int topic)
{
    struct sim_connection *c = &m->connection;
    struct join_group_request_protocol protocol = {.name = "protocol"};
    if (m->state == MEMBER_FINDING) /* this creates __consumer_offsets */
        sim_send(c, API_FIND_COORDINATOR, 3, &(struct find_coordinator_request){.key = group});
    else if (m->state == MEMBER_JOINING)
        sim_send(c, API_JOIN_GROUP, 6,
            &(struct join_group_request){.group_id = group,
                .session_timeout_ms = SESSION_TIMEOUT_MS,
                .rebalance_timeout_ms = REBALANCE_TIMEOUT_MS,
                .member_id = m->id,
                .protocol_type = "sim",
                .protocols = &protocol,
                .protocols_count = 1});
    else if (m->state == MEMBER_SYNCING)
        sim_send(c, API_SYNC_GROUP, 4,
            &(struct sync_group_request){
                .group_id = group, .generation_id = m->generation, .member_id = m->id});
    else if (cluster.is_calm
                 ? !m->has_recovered
                 : sim_now() >= m->pause_until_ms && random_chance(2 * cluster.write_percent))
        send_commit(m, topic);
    else
        sim_send(c, API_HEARTBEAT, 4,
            &(struct heartbeat_request){
                .group_id = group, .generation_id = m->generation, .member_id = m->id});
}

/** Returns the error code of the response. */
static int16_t
on_response(struct member *m, const void *response)
{
    const struct join_group_response *join = response;
    switch (m->connection.key) {
    case API_FIND_COORDINATOR:
        return ((const struct find_coordinator_response *)response)->error_code;
    case API_JOIN_GROUP:
        if (join->error_code == 0 || join->error_code == BUS_ERR_MEMBER_ID_REQUIRED)
            snprintf(m->id, sizeof m->id, "%s", join->member_id);
        m->generation = join->generation_id;
        return join->error_code;
    case API_SYNC_GROUP:
        return ((const struct sync_group_response *)response)->error_code;
    case API_HEARTBEAT:
        return ((const struct heartbeat_response *)response)->error_code;
    default:
        return ((const struct offset_commit_response *)response)->topics->partitions->error_code;
    }
}

/** Commits without joining the group, so that no rebalance counts as the time of a fail-over. */
static void
step_committer(struct member *m, int topic)
{
    const void *response = sim_receive(&m->connection);
    if (response && on_response(m, response) == 0) {
        m->acknowledged = m->sent;
        m->has_recovered = m->began_when_calm;
        m->waiting_since_ms = 0;
    } else if (response) {
        sim_disconnect(&m->connection);
    }

    if (m->waiting_since_ms == 0 &&
        (cluster.keeps_writing ? random_chance(cluster.write_percent) : !m->has_recovered))
        m->waiting_since_ms = sim_now();

    m->connection.topic = OFFSETS_TOPIC;
    m->generation = -1;
    if (m->waiting_since_ms != 0 && sim_is_idle(&m->connection))
        send_commit(m, topic);
}

struct sim_wait
sim_commit_wait(int topic)
{
    return (struct sim_wait){members[topic].waiting_since_ms, members[topic].connection.node};
}

static void
step_member(int topic)
{
    struct member *m = &members[topic];
    if (cluster.has_one_bad_host) {
        step_committer(m, topic);
        return;
    }

    const void *response = sim_receive(&m->connection);
    int16_t error = response ? on_response(m, response) : 0;
    if (error == BUS_ERR_UNKNOWN_MEMBER_ID)
        m->id[0] = '\0';
    if (error == BUS_ERR_UNKNOWN_MEMBER_ID || error == BUS_ERR_MEMBER_ID_REQUIRED ||
        error == BUS_ERR_ILLEGAL_GENERATION || error == BUS_ERR_REBALANCE_IN_PROGRESS) {
        m->state = MEMBER_JOINING;
    } else if (error != 0) {
        sim_disconnect(&m->connection);
    } else if (response && m->state != MEMBER_STABLE) {
        m->state++;
    } else if (response && m->connection.key == API_OFFSET_COMMIT) {
        struct commit *commit = &m->commits[m->sent];
        commit->is_epoch_known |=
            known_epoch(&m->connection, topic) == commit->position.leader_epoch;
        commit->is_acknowledged = true;
        m->acknowledged = m->sent;
        m->has_recovered = m->began_when_calm;
    }

    if (sim_is_idle(&m->connection) && random_chance(30))
        send_request(m, topic);
}

static bool
has_member_recovered(int topic)
{
    return members[topic].has_recovered;
}

const struct sim_client sim_group_member = {
    step_member, has_member_recovered, "a member of the group is stuck"};

/* ---- readers --------------------------------------------------------------------------------- */

/** Returns true if the coordinator may have given a commit the epoch of the previous one. */
static bool
may_inherit_epoch(int topic, const struct commit *commit)
{
    struct sim_position read = commit->position;
    return !commit->is_epoch_known &&
           read_wait_applies(image_find_topic(sim_metadata(), sim_topic_name(topic))) &&
           sim_history_epoch_at(topic, read.offset - 1) != read.leader_epoch;
}

/**
 * Returns the lowest epoch that may be stored with a commit, or -1 if unknown. If a member commits
 * a lost position without its epoch, any truncation since the previous commit may have removed it.
 */
static int32_t
lowest_stored_epoch(int topic, const struct commit *commit)
{
    int32_t epoch = commit->position.leader_epoch;
    for (const struct commit *c = commit; c > members[topic].commits; c--) {
        if (!c->was_coordinator_current)
            return -1;
        if (c->position.leader_epoch < epoch)
            epoch = c->position.leader_epoch;
        bool was_stored =
            c == commit || (c->is_acknowledged && !sim_history_may_lose(TOPIC_OFFSETS));
        if (was_stored && !may_inherit_epoch(topic, c))
            break;
    }
    return epoch;
}

/**
 * Checks where the group resumes after a commit. Epochs rise along a log, so it is enough to check
 * the records just before and at that offset.
 */
static void
check_resumption(const struct reader *r, int topic, const struct commit *commit, int64_t offset)
{
    struct sim_position read = commit->position;
    SIM_MUST(offset >= 0 && offset <= read.offset,
        "%s: node %d returns offset %" PRId64 " for a commit of offset %" PRId64,
        sim_topic_name(topic), r->connection.node, offset, read.offset);

    /* The rest needs the epoch of the position, and a broker that knew the current epoch. */
    if (read.leader_epoch < 0 ||
        r->leader_epoch != sim_partition(sim_topic_name(topic))->leader_epoch)
        return;

    int64_t end = sim_history_end_offset(topic);
    int64_t last = (offset < end ? offset : end) - 1;
    SIM_MUST(!commit->is_epoch_known || sim_history_epoch_at(topic, last) <= read.leader_epoch,
        "%s: the group skips offset %" PRId64 ", which was reused after it had read it in epoch %d",
        sim_topic_name(topic), last, read.leader_epoch);

    int32_t next_epoch = sim_history_epoch_at(topic, offset);
    SIM_MUST(
        offset == read.offset || next_epoch < 0 || next_epoch > lowest_stored_epoch(topic, commit),
        "%s: the group reads offset %" PRId64 " again, although it has committed offset %" PRId64,
        sim_topic_name(topic), offset, read.offset);
}

static void
check_offset(
    struct reader *r, int topic, const struct offset_fetch_response_topic_partition *result)
{
    int64_t number = result->metadata ? strtoll(result->metadata, NULL, 10) : 0;
    /* As in Kafka, a coordinator that is cut off answers until it notices: here, while its lease
     * lasts. */
    int32_t node = r->connection.node;
    bool is_deposed =
        cluster.has_one_bad_host && sim_partition(OFFSETS_TOPIC)->leader != node &&
        (node == cluster.bad_host || image_find_node(sim_metadata(), node)->is_fenced);
    /* A commit for a memory topic may be deferred; see coordinator/offsets/deferred.h. */
    bool may_be_lost = sim_history_may_lose(TOPIC_OFFSETS) || cluster.has_memory_topics;
    SIM_MUST(number <= members[topic].sent && (number >= r->required || is_deposed || may_be_lost),
        "%s: node %d returns offset commit %" PRId64 ", although commit %" PRId64
        " was acknowledged",
        sim_topic_name(topic), r->connection.node, number, r->required);

    if (number > 0 && number <= members[topic].sent)
        check_resumption(r, topic, &members[topic].commits[number], result->committed_offset);
    r->has_recovered = members[topic].has_recovered && number == members[topic].acknowledged;
}

static void
step_reader(int topic)
{
    struct reader *r = &readers[topic];
    const struct offset_fetch_response *response = sim_receive(&r->connection);
    int32_t partition = 0;
    if (response && response->error_code == 0 && response->topics->partitions->error_code == 0)
        check_offset(r, topic, response->topics->partitions);
    if (response)
        sim_disconnect(&r->connection);

    if (!sim_is_idle(&r->connection) || !random_chance(15))
        return;

    struct offset_fetch_request_topic data = {sim_topic_name(topic), &partition, 1};
    r->required = members[topic].acknowledged;
    sim_send(&r->connection, API_OFFSET_FETCH, 7,
        &(struct offset_fetch_request){.group_id = group, .topics = &data, .topics_count = 1});
    r->leader_epoch = known_epoch(&r->connection, topic);
}

static bool
has_reader_recovered(int topic)
{
    return readers[topic].has_recovered;
}

const struct sim_client sim_offset_reader = {
    step_reader, has_reader_recovered, "a committed offset cannot be fetched"};
