/* SPDX-License-Identifier: Apache-2.0
 * A member's connection, its session, and its record of what the coordinator has sent.
 */
#include "sim/cluster/consumer_group/member.h"

#include "coordinator/state_log/state_log.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/consumer_group/application.h"
#include "sim/cluster/consumer_group/checks.h"
#include "sim/cluster/consumer_group/entries.h"

#include <inttypes.h>

enum { LOST_PERCENT = 3 };

struct sim_member sim_members[MEMBERS];

const char *
sim_group_id(int group)
{
    static const char *const ids[GROUPS] = {"red", "green", "blue"};
    return ids[group];
}

bool
sim_is_coordinator(int32_t node)
{
    const struct partition_info *latest = sim_partition(OFFSETS_TOPIC);
    if (!latest || latest->leader != node || node <= 0 || !sim_broker_is_serving(node))
        return false;
    const struct topic_image *own =
        image_find_topic(&sim_broker(node)->controller->image, OFFSETS_TOPIC);
    return own && own->partitions->leader_epoch == latest->leader_epoch;
}

bool
sim_member_is_valid(const struct sim_member *m)
{
    return m->protocol && sim_now() < m->session_end_ms && sim_now() < m->rebalance_end_ms &&
           sim_now() >= m->replaced_until_ms;
}

void
sim_member_end(struct sim_member *m)
{
    SIM_TRACE("member %d ends", m->index);
    m->connection.session.session.is_closed_by_client = true;
    sim_disconnect(&m->connection);
    application_lose(m);
    m->protocol = NULL;
}

/* ---- the connection -------------------------------------------------------------------------- */

void
sim_member_send(
    struct sim_member *m, int16_t key, int16_t version, const void *request, int64_t timeout_ms)
{
    const struct partition_info *p = sim_partition(OFFSETS_TOPIC);
    if (p && (cluster.is_calm || random_chance(70)))
        sim_connect(&m->connection, p->leader);
    m->connection.timeout_ms = timeout_ms;
    sim_send(&m->connection, key, version, request);
}

const void *
sim_member_receive(struct sim_member *m)
{
    if (sim_fault_lasts(m->unreachable_until_ms))
        return NULL;

    sim_deliver(&m->connection);
    if (sim_fault_lasts(m->delayed_until_ms) || (!cluster.is_calm && random_chance(30)))
        return NULL;

    const void *response = sim_receive(&m->connection);
    /* After a delayed response, the member is cut off for a whole session. It must then rely on its
     * own clock to stop reading in time. */
    if (response && m->delayed_until_ms != 0) {
        m->delayed_until_ms = 0;
        m->unreachable_until_ms = sim_now() + m->session_ms;
    }

    if (!response || cluster.is_calm || !random_chance(LOST_PERCENT))
        return response;
    SIM_TRACE("member %d loses a response", m->index);
    sim_disconnect(&m->connection);
    return NULL;
}

bool
sim_member_must_retry(struct sim_member *m, int16_t error)
{
    if (error != BUS_ERR_NOT_COORDINATOR && error != BUS_ERR_COORDINATOR_NOT_AVAILABLE &&
        error != BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS)
        return false;
    sim_disconnect(&m->connection);
    return true;
}

/* ---- what the coordinator has sent ----------------------------------------------------------- */

void
sim_member_assign(struct sim_member *m, int32_t epoch, partition_set assigned)
{
    if (epoch == m->epoch && assigned == m->assigned)
        return;

    SIM_TRACE("member %d: node %d sends epoch %d and partitions %" PRIx64 "; it owns %" PRIx64,
        m->index, m->connection.node, epoch, assigned, m->owned);
    sim_digest(cluster.sim, assigned + (uint64_t)epoch);
    check_new_epoch(m, epoch);

    if (epoch != m->epoch)
        m->rebalance_end_ms = INT64_MAX;
    if (m->assigned & ~assigned)
        sim_member_expect_rebalance(m);

    m->withdrawn |= m->assigned & ~assigned;
    m->epoch = epoch;
    m->assigned = assigned;
    m->assigned_step = cluster.sim->step;
}

/* The timeout started after the last heartbeat whose response did not mention the rebalance. */
void
sim_member_expect_rebalance(struct sim_member *m)
{
    if (m->rebalance_end_ms == INT64_MAX)
        m->rebalance_end_ms = m->renewed_ms + m->rebalance_ms;
}

void
sim_member_renew(struct sim_member *m, int64_t sent_ms)
{
    m->renewed_ms = sent_ms;
    m->session_end_ms = sent_ms + m->session_ms;
}

void
sim_member_reset(struct sim_member *m)
{
    if (m->epoch != 0)
        SIM_TRACE("member %d gives up epoch %d", m->index, m->epoch);
    m->withdrawn |= m->assigned;
    m->epoch = 0;
    m->assigned = 0;
    m->rebalance_end_ms = INT64_MAX;
}

void
sim_member_read_heartbeat(
    struct sim_member *m, const struct consumer_group_heartbeat_response *response)
{
    const struct consumer_group_heartbeat_response_assignment *in = response->assignment;
    partition_set assigned = in ? 0 : m->assigned;
    for (int32_t i = 0; in && i < in->topic_partitions_count; i++)
        assigned |= partitions_by_id(&in->topic_partitions[i].topic_id,
            in->topic_partitions[i].partitions, in->topic_partitions[i].partitions_count);

    if (in || response->member_epoch != m->epoch)
        entries_check_response(m, response->member_epoch, assigned);
    sim_member_assign(m, response->member_epoch, assigned);
}
