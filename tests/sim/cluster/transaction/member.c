/* SPDX-License-Identifier: Apache-2.0
 * Heartbeats and committed offsets. The group of a stage has one partition to assign.
 */
#include "sim/cluster/transaction/member.h"

#include "base/math.h"
#include "sim/cluster/checks/metadata.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { HEARTBEAT_TICKS = 6, SESSION_TICKS_MIN = 15, SESSION_TICKS_MAX = 60 };

static const char *const groups[STAGES] = {"group-a", "group-b", "group-c"};

/* ---- committed offsets ----------------------------------------------------------------------- */

static void
check_offset(const struct offset_query *q, const struct offset_fetch_response_topic_partition *got)
{
    int64_t expected = -1;
    if (got->metadata && got->metadata[0]) {
        struct sim_txn *txn = ledger_txn((int)strtol(got->metadata, NULL, 10));
        ledger_decide(txn, true, "its offset");
        expected = txn->inputs[txn->input_count - 1]->offset + 1;
    }

    SIM_MUST(
        (got->committed_offset == expected && expected >= q->min_offset) || !ledger_is_strict(),
        "atomicity: %s: node %d returns the stable offset %" PRId64 ", although %" PRId64
        " is committed",
        q->link.name, q->link.connection->node, got->committed_offset,
        max_i64(expected, q->min_offset));
}

int64_t
offset_query_step(struct offset_query *q, int stage)
{
    const struct offset_fetch_response *response = link_receive(&q->link);
    if (response && response->error_code == 0 && response->topics->partitions->error_code == 0) {
        check_offset(q, response->topics->partitions);
        return max_i64(response->topics->partitions->committed_offset, 0);
    }

    if (response)
        link_close(&q->link);
    if (!link_is_idle(&q->link))
        return -1;

    int32_t partition = 0;
    struct offset_fetch_request_topic data = {sim_topic_name(stage), &partition, 1};
    q->link.name = groups[stage];
    q->min_offset = ledger_group_offset(stage);
    link_send(&q->link, API_OFFSET_FETCH, 7,
        &(struct offset_fetch_request){
            .group_id = groups[stage], .topics = &data, .topics_count = 1, .require_stable = true},
        DELAY_NONE);
    return -1;
}

/* ---- membership ------------------------------------------------------------------------------ */

void
stage_member_start(struct stage_member *m, int stage)
{
    static int32_t last_id;
    int64_t ticks =
        cluster.is_calm ? SESSION_TICKS_MAX : random_between(SESSION_TICKS_MIN, SESSION_TICKS_MAX);
    *m = (struct stage_member){.session_ms = (int32_t)(ticks * link_tick_ms()),
        .link.name = groups[stage],
        .reader = {.link.topic = stage, .stage = stage, .position = -1}};
    snprintf(m->id, sizeof m->id, "member-%d", ++last_id);
}

void
stage_member_rewind(struct stage_member *m)
{
    link_close(&m->query.link);
    sim_reader_seek(&m->reader, -1);
}

void
stage_member_stop(struct stage_member *m)
{
    stage_member_rewind(m);
    link_close(&m->link);
}

static void
send_heartbeat(struct stage_member *m)
{
    const char *name = sim_topic_name(m->reader.stage);
    int32_t partition = 0;
    struct consumer_group_heartbeat_request_topic owned = {
        image_find_topic(sim_metadata(), name)->id, &partition, 1};
    link_send(&m->link, API_CONSUMER_GROUP_HEARTBEAT, 1,
        &(struct consumer_group_heartbeat_request){.group_id = m->link.name,
            .member_id = m->id,
            .member_epoch = m->epoch,
            .rebalance_timeout_ms = m->session_ms,
            .subscribed_topic_names = &name,
            .subscribed_topic_names_count = 1,
            .subscribed_topic_regex = "",
            .topic_partitions = &owned,
            .topic_partitions_count = m->is_owner,
            .session_timeout_ms = m->session_ms},
        DELAY_NONE);

    if (!link_is_idle(&m->link))
        m->heartbeat_ms = sim_now() + HEARTBEAT_TICKS * link_tick_ms();
}

static void
on_heartbeat(struct stage_member *m, const struct consumer_group_heartbeat_response *response)
{
    if (response->error_code == 0) {
        m->epoch = response->member_epoch;
        if (response->assignment)
            m->is_assigned = response->assignment->topic_partitions_count > 0;
        m->is_owner |= m->is_assigned;
    } else if (bus_err_retriable(-response->error_code)) {
        link_close(&m->link);
    } else {
        SIM_TRACE("%s: %s gets %s", m->link.name, m->id, bus_err_name(-response->error_code));
        stage_member_stop(m);
        stage_member_start(m, m->reader.stage);
    }
}

void
stage_member_step(struct stage_member *m, bool is_in_txn, bool is_silent)
{
    const void *response = link_receive(&m->link);
    if (response)
        on_heartbeat(m, response);
    if (link_is_idle(&m->link) && sim_now() >= m->heartbeat_ms && !is_silent)
        send_heartbeat(m);

    /* A member gives up its partition, or reads more of it, only between two transactions. */
    if (is_in_txn || !m->is_owner)
        return;
    if (!m->is_assigned) {
        m->is_owner = false;
        stage_member_rewind(m);
    } else if (m->reader.position >= 0) {
        sim_reader_step(&m->reader);
    } else if ((m->reader.position = offset_query_step(&m->query, m->reader.stage)) >= 0) {
        SIM_TRACE("%s: %s resumes at offset %" PRId64, m->link.name, m->id, m->reader.position);
    }
}

struct sim_txn_offset
stage_member_take_inputs(struct stage_member *m, struct sim_txn *txn)
{
    struct sim_reader *r = &m->reader;
    struct sim_txn_offset offset = {.group = m->link.name,
        .member_epoch = m->epoch,
        .topic = r->link.topic,
        .offset = r->input_end,
        .leader_epoch = r->input_epoch};
    SIM_TRACE("%s: transaction %d of %s ends at offset %" PRId64, m->link.name, txn->number, m->id,
        offset.offset);

    memcpy(offset.member_id, m->id, sizeof m->id);
    memcpy(txn->inputs, r->inputs, sizeof r->inputs);
    txn->input_count = r->input_count;
    r->input_count = 0;
    return offset;
}
