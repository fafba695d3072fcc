/* SPDX-License-Identifier: Apache-2.0
 * A member of KIP-848 as in librdkafka. It has one heartbeat in flight, which is not parked, and
 * omits what has not changed, also when it repeats a heartbeat that has timed out. Unlike
 * librdkafka, it stops reading when its session ends, and its next regular heartbeat reports an
 * assignment that has not changed.
 */
#include "base/math.h"
#include "sim/cluster/consumer_group/application.h"
#include "sim/cluster/consumer_group/member.h"

#include <stdio.h>

enum { EPOCH_LEAVE = -1, EPOCH_STATIC_LEAVE = -2, RETRY_MS = 50 };

static struct kafka_member {
    int64_t sent_ms, next_ms;
    /* What the coordinator knows. A subscription of 0 makes the next heartbeat a full one. */
    unsigned subscription, sent_subscription;
    partition_set reported;
    bool awaits_response, sent_report;
    bool must_acknowledge; /* an assignment has arrived since the last report */
    bool has_left;
} members[MEMBERS];

static void
start(struct sim_member *m)
{
    members[m->index] = (struct kafka_member){0};
    snprintf(m->id, sizeof m->id, "kafka-%d", m->process);
}

static void
rejoin(struct sim_member *m)
{
    application_lose(m);
    sim_member_reset(m);
    members[m->index].subscription = 0;
}

static void
on_response(struct sim_member *m, const struct consumer_group_heartbeat_response *response)
{
    struct kafka_member *k = &members[m->index];
    int16_t error = response->error_code;
    k->awaits_response = false;
    k->subscription = 0; /* after an error */
    if (sim_member_must_retry(m, error))
        return;

    if (error != 0)
        SIM_TRACE("member %d: node %d sends error %d", m->index, m->connection.node, error);
    if (error == 0) {
        sim_member_read_heartbeat(m, response);
        sim_member_renew(m, k->sent_ms);
        k->subscription = k->sent_subscription;
        k->must_acknowledge |= response->assignment != NULL;
        k->next_ms = k->sent_ms + min_i64(response->heartbeat_interval_ms, m->session_ms / 6);
    } else if (error == BUS_ERR_FENCED_MEMBER_EPOCH || error == BUS_ERR_UNKNOWN_MEMBER_ID ||
               (error == BUS_ERR_GROUP_ID_NOT_FOUND && m->epoch > 0)) {
        rejoin(m);
    } else {
        SIM_MUST(m->instance_id && (error == BUS_ERR_UNRELEASED_INSTANCE_ID ||
                                       error == BUS_ERR_FENCED_INSTANCE_ID),
            "member %d: unexpected error %d", m->index, error);
        sim_member_end(m);
    }
}

/** A full heartbeat has the subscription and the timeout. One that `reports` has the partitions. */
static void
send_request(struct sim_member *m, int32_t epoch, bool is_full, bool reports)
{
    static const char *const patterns[ALL_TOPIC_NAMES + 1] = {"", "x", "(?:y)", "[x-y]"};
    struct consumer_group_heartbeat_request_topic topics[TOPIC_IDS];
    const char *names[TOPIC_NAMES];
    struct consumer_group_heartbeat_request request = {
        .group_id = sim_group_id(sim_member_group(m)),
        .member_id = m->id,
        .member_epoch = epoch,
        .instance_id = m->instance_id,
        .rebalance_timeout_ms = is_full ? m->rebalance_ms : -1,
        .subscribed_topic_names_count = -1,
        .topic_partitions_count = -1,
        .session_timeout_ms = m->session_ms}; /* a private tag, so that each member has its own */
    struct partition_list list;

    if (is_full) {
        request.server_assignor = m->assignor;
        request.subscribed_topic_names = names;
        request.subscribed_topic_names_count =
            subscription_names(m->uses_pattern ? 0 : m->subscription, names);
        request.subscribed_topic_regex = patterns[m->uses_pattern ? m->subscription : 0];
    }

    if (reports) {
        partitions_list(m->owned, &list);
        for (int32_t i = 0; i < list.count; i++)
            topics[i] = (struct consumer_group_heartbeat_request_topic){
                list.topics[i].id, list.topics[i].partitions, list.topics[i].count};
        request.topic_partitions = topics;
        request.topic_partitions_count = list.count;
    }

    sim_member_send(m, API_CONSUMER_GROUP_HEARTBEAT, 1, &request, m->session_ms / 2);
}

static void
send_heartbeat(struct sim_member *m, bool reports)
{
    struct kafka_member *k = &members[m->index];
    /* A broken connection causes a full heartbeat, but a time-out does not. */
    if (k->awaits_response && random_chance(30))
        k->subscription = 0;
    bool is_full = k->subscription != m->subscription;
    reports |= k->awaits_response && k->sent_report;
    send_request(m, m->epoch, is_full, is_full || reports);

    k->sent_ms = sim_now();
    k->next_ms = sim_now() + RETRY_MS;
    k->awaits_response = true;
    k->sent_report = reports;
    if (is_full)
        k->subscription = 0; /* until the response arrives */
    k->sent_subscription = m->subscription;
    k->must_acknowledge &= !reports;
    if (is_full || reports)
        k->reported = m->owned;
}

static void
leave(struct sim_member *m)
{
    sim_member_reset(m);
    send_request(m, m->instance_id ? EPOCH_STATIC_LEAVE : EPOCH_LEAVE, false, false);
    members[m->index].has_left = true;
}

static void
step(struct sim_member *m)
{
    struct kafka_member *k = &members[m->index];
    if (m->epoch > 0 && sim_now() >= m->session_end_ms) {
        sim_disconnect(&m->connection);
        rejoin(m);
    }

    const void *response = sim_member_receive(m);
    if (k->has_left && sim_is_idle(&m->connection))
        sim_member_end(m);
    else if (response)
        on_response(m, response);
    if (!m->protocol)
        return;

    bool is_reconciled = application_reconcile(m, m->is_closing ? 0 : m->assigned);
    bool reports = is_reconciled && (k->must_acknowledge || m->owned != k->reported);
    if (!sim_is_idle(&m->connection))
        return;

    /* A change of the owned partitions is reported at once, without awaiting the interval. */
    if (m->is_closing && is_reconciled)
        leave(m);
    else if ((reports && m->owned != k->reported) || sim_now() >= k->next_ms)
        send_heartbeat(m, reports);
}

const struct sim_protocol sim_kafka_protocol = {.name = "Kafka", .start = start, .step = step};
