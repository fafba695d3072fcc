/* SPDX-License-Identifier: Apache-2.0
 * The workers of one share group, two for each topic. They accept, release and forget records, and
 * disconnect at any time. A record is named by its offset and its leader epoch (R1).
 *
 * Q1  In the end, some worker has sent an acceptance for each record in the log.
 * Q2  A record whose acceptance was confirmed is not delivered again, except by an older leader.
 */
#include "base/array.h"
#include "base/check.h"
#include "protocol/share.h"
#include "record/batch_header.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"

#include <inttypes.h>
#include <stdlib.h>

enum { WORKERS = 2, HELD_MAX = 40, GROUP_RESOURCE = 32 };

static const char group[] = "queue";

/** What the workers have done with one record. */
struct acceptance {
    int32_t record_epoch;
    int64_t confirmed_step; /* INT64_MAX unless it was confirmed */
    int32_t leader_epoch;   /* that the confirming broker knew */
    struct acceptance *next;
};

static struct queue {
    struct acceptance **by_offset; /* lists */
    size_t count, capacity;
    struct worker {
        struct sim_connection connection;
        enum { WORKER_CONFIGURING, WORKER_FINDING, WORKER_JOINING, WORKER_FETCHING } state;
        int32_t session_epoch;
        int64_t sent_step;
        int32_t sent_epoch; /* that the broker knew then */
        struct held {
            int64_t offset;
            int32_t epoch;
            int8_t type;
        } held[HELD_MAX]; /* ascending; the next request acknowledges them */
        int32_t held_count;
    } workers[WORKERS];
} queues[TOPICS];

static struct acceptance *
find_acceptance(const struct queue *q, int64_t offset, int32_t epoch)
{
    struct acceptance *a = (size_t)offset < q->count ? q->by_offset[offset] : NULL;
    while (a && a->record_epoch != epoch)
        a = a->next;
    return a;
}

static void
add_acceptance(struct queue *q, const struct held *held)
{
    if (find_acceptance(q, held->offset, held->epoch))
        return;
    MUST(ARRAY_RESERVE(q->by_offset, q->capacity, (size_t)held->offset + 1));
    while (q->count <= (size_t)held->offset)
        q->by_offset[q->count++] = NULL;
    struct acceptance *a = malloc(sizeof *a);
    MUST(a);
    *a = (struct acceptance){held->epoch, INT64_MAX, 0, q->by_offset[held->offset]};
    q->by_offset[held->offset] = a;
}

/* ---- requests -------------------------------------------------------------------------------- */

static void
configure(struct sim_connection *c)
{
    struct incremental_alter_configs_request_resource_config configs[] = {
        {.name = "share.delivery.count.limit", .value = "10000"},
        {.name = "share.record.lock.duration.ms", .value = "1000"},
        {.name = "share.partition.max.record.locks", .value = "100"},
    };
    struct incremental_alter_configs_request_resource resource = {
        GROUP_RESOURCE, group, configs, sizeof configs / sizeof *configs};
    sim_send(c, API_INCREMENTAL_ALTER_CONFIGS, 1,
        &(struct incremental_alter_configs_request){.resources = &resource, .resources_count = 1});
}

static void
send_fetch(struct worker *w, int topic, const char *member)
{
    struct share_fetch_request_topic_partition_batch batches[HELD_MAX];
    if (w->connection.session.node == 0)
        w->session_epoch = w->held_count = 0;
    for (int32_t i = 0; i < w->held_count; i++) {
        struct held *held = &w->held[i];
        held->type = cluster.is_calm || random_chance(90) ? SHARE_ACK_ACCEPT : SHARE_ACK_RELEASE;
        batches[i] = (struct share_fetch_request_topic_partition_batch){
            held->offset, held->offset, &held->type, 1, 0, false};
        if (held->type == SHARE_ACK_ACCEPT)
            add_acceptance(&queues[topic], held);
    }
    struct share_fetch_request_topic_partition partition = {0, batches, w->held_count};
    struct share_fetch_request_topic data = {
        image_find_topic(sim_metadata(), sim_topic_name(topic))->id, &partition, 1};
    struct share_fetch_request request = {.group_id = group,
        .member_id = member,
        .share_session_epoch = w->session_epoch++,
        .max_bytes = 100000,
        .share_acquire_mode = SHARE_RECORD_LIMIT,
        .topics = &data,
        .topics_count = 1,
        .start_at = SHARE_START_EARLIEST};
    request.max_wait_ms = (int32_t)random_below(200);
    request.max_records = (int32_t)random_between(1, HELD_MAX);
    sim_send(&w->connection, API_SHARE_FETCH, 2, &request);
    w->sent_step = cluster.sim->step;
    w->sent_epoch = sim_known_epoch(&w->connection, topic);
}

static void
send_request(struct worker *w, int topic)
{
    const char member[] = {(char)('a' + topic), (char)('0' + (w - queues[topic].workers)), '\0'};
    const char *name = sim_topic_name(topic);
    if (w->state == WORKER_CONFIGURING)
        configure(&w->connection);
    else if (w->state == WORKER_FINDING) /* this creates __consumer_offsets */
        sim_send(&w->connection, API_FIND_COORDINATOR, 3,
            &(struct find_coordinator_request){.key = group});
    else if (w->state == WORKER_JOINING)
        sim_send(&w->connection, API_SHARE_GROUP_HEARTBEAT, 1,
            &(struct share_group_heartbeat_request){.group_id = group,
                .member_id = member,
                .subscribed_topic_names = &name,
                .subscribed_topic_names_count = 1});
    else
        send_fetch(w, topic, member);
}

/* ---- responses ------------------------------------------------------------------------------- */

static void
confirm(struct worker *w, int topic)
{
    for (const struct held *held = w->held; held < w->held + w->held_count; held++) {
        struct acceptance *a = find_acceptance(&queues[topic], held->offset, held->epoch);
        int32_t epoch = sim_known_epoch(&w->connection, topic);
        if (held->type == SHARE_ACK_ACCEPT && a->confirmed_step == INT64_MAX && epoch >= 0) {
            a->confirmed_step = cluster.sim->step;
            a->leader_epoch = epoch;
        }
    }
}

static void
receive_record(struct worker *w, int topic, const struct batch_header *batch)
{
    const struct acceptance *a =
        find_acceptance(&queues[topic], batch->base_offset, batch->leader_epoch);
    SIM_MUST(!a || a->confirmed_step >= w->sent_step || w->sent_epoch < a->leader_epoch ||
                 sim_history_may_lose(TOPIC_OFFSETS) || sim_history_may_lose(topic),
        "Q2: %s: node %d delivers offset %" PRId64 ", whose acceptance was confirmed",
        sim_topic_name(topic), w->connection.node, batch->base_offset);
    MUST(w->held_count < HELD_MAX);
    if (cluster.is_calm || random_chance(98))
        w->held[w->held_count++] = (struct held){batch->base_offset, batch->leader_epoch, 0};
}

static void
receive_records(struct worker *w, int topic, const struct share_fetch_response_topic_partition *p)
{
    const struct share_fetch_response_topic_partition_range *range = p->acquired_records;
    const struct share_fetch_response_topic_partition_range *end =
        range + p->acquired_records_count;
    struct batch_header header;
    for (int32_t at = 0; at < p->records.len; at += (int32_t)batch_bytes(&header)) {
        const uint8_t *batch = p->records.data + at;
        MUST(batch_header_read(batch, (size_t)(p->records.len - at), &header) == BATCH_OK);
        sim_history_add_read(topic, w->connection.node, batch, batch_bytes(&header));
        while (range < end && range->last_offset < header.base_offset)
            range++;
        if (range < end && range->first_offset <= header.base_offset)
            receive_record(w, topic, &header);
    }
}

/** Returns an error after which the worker connects again. */
static int16_t
on_fetched(struct worker *w, int topic, const struct share_fetch_response *response)
{
    if (response->error_code != 0)
        return response->error_code;
    const struct share_fetch_response_topic_partition *p = response->responses->partitions;
    if (p->acknowledge_error_code == 0)
        confirm(w, topic);
    w->held_count = 0;
    receive_records(w, topic, p);
    if (p->error_code == BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION) /* the group may have been lost */
        w->state = WORKER_JOINING;
    return p->error_code;
}

static int16_t
on_response(struct worker *w, int topic, const void *response)
{
    int16_t error;
    if (w->state == WORKER_FETCHING)
        return on_fetched(w, topic, response);
    if (w->state == WORKER_CONFIGURING)
        error =
            ((const struct incremental_alter_configs_response *)response)->responses->error_code;
    else if (w->state == WORKER_FINDING)
        error = ((const struct find_coordinator_response *)response)->error_code;
    else
        error = ((const struct share_group_heartbeat_response *)response)->error_code;
    w->state += error == 0;
    w->session_epoch = w->held_count = 0;
    return error;
}

static void
step(int topic)
{
    for (int i = 0; cluster.has_workers && i < WORKERS; i++) {
        struct worker *w = &queues[topic].workers[i];
        const void *response = sim_receive(&w->connection);
        if ((response && on_response(w, topic, response) != 0) ||
            (!cluster.is_calm && random_below(300) == 0))
            sim_disconnect(&w->connection);
        if (sim_is_idle(&w->connection) && random_chance(40))
            send_request(w, topic);
    }
}

static bool
has_recovered(int topic)
{
    int64_t end = sim_history_end_offset(topic);
    for (int64_t offset = sim_history_start_offset(topic); cluster.has_workers && offset < end;
         offset++) {
        int32_t epoch = sim_history_epoch_at(topic, offset);
        if (epoch >= 0 && !find_acceptance(&queues[topic], offset, epoch) &&
            !sim_history_is_excused(topic, offset, offset + 1))
            return false;
    }
    return true;
}

const struct sim_client sim_worker = {step, has_recovered, "Q1: a record reaches no worker"};
