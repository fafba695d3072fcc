/* SPDX-License-Identifier: Apache-2.0
 * The producers that send Produce requests, one batch at a time.
 */
#include "base/check.h"
#include "base/clock.h"
#include "record/builder.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"
#include "sim/cluster/machine/host.h"

#include <string.h>

enum { VALUE_BYTES_MAX = 300 };

struct producer {
    struct sim_connection connection;
    struct buf batch; /* empty unless it is being sent */
    int32_t next_value;
    bool has_id;
    int64_t id;
    int32_t sequence;
    int64_t last_offset; /* of the last acknowledged batch, if `sequence` is positive */
    int64_t waiting_since_ms;
    bool began_when_calm, has_recovered;
};

static struct producer idempotent[TOPICS], acks_one[TOPICS];

void
sim_build_batch(
    struct buf *batch, struct sim_value value, int64_t producer_id, int32_t base_sequence)
{
    uint8_t bytes[VALUE_BYTES_MAX];
    int32_t n = (int32_t)random_between(sizeof value, sizeof bytes);
    /* The batches take their timestamps from the hosts in turn. */
    const struct sim_host *host = sim_host(1 + value.sequence % cluster.size);
    value.created_ms = (int32_t)sim_now();
    struct builder_record record = {
        .ts = sim_host_wall_ms(host), .key_bytes = -1, .value = bytes, .value_bytes = n};
    /* With a unique key, compaction never removes the record. */
    if (cluster.compacted_topics != 0) {
        record.key = &value;
        record.key_bytes = sizeof value;
    }

    struct batch_builder builder;
    const void *built;
    size_t size;
    memset(bytes, 1 + value.sequence % 255, sizeof bytes);
    memcpy(bytes + n - sizeof value, &value, sizeof value);

    MUST(builder_init(&builder, 2 * sizeof bytes, 2 * sizeof bytes) == 0);
    if (producer_id >= 0)
        builder_set_producer(&builder, producer_id, 0, base_sequence);
    MUST(builder_append(&builder, &record) == 0 && builder_finish(&builder, &built, &size) == 0);

    buf_clear(batch);
    buf_put(batch, built, size);
    builder_fini(&builder);
}

static void
send_batch(struct producer *p, int topic, enum sim_writer writer)
{
    if (p->batch.length == 0) {
        if (cluster.is_calm && !cluster.keeps_writing ? p->has_recovered
                                                      : !random_chance(cluster.write_percent))
            return;
        sim_build_batch(&p->batch,
            (struct sim_value){.writer = (int32_t)writer, .sequence = p->next_value++},
            p->has_id ? p->id : -1, p->sequence);
        p->began_when_calm = cluster.is_calm;
        p->waiting_since_ms = sim_now();
    }

    struct produce_request_topic_partition partition = {
        .records = {p->batch.data, (int32_t)p->batch.length}};
    struct produce_request_topic data = {
        .name = sim_topic_name(topic), .partition_data = &partition, .partition_data_count = 1};
    struct produce_request request = {.acks = writer == WRITER_ACKS_ONE ? 1 : -1,
        .timeout_ms = (int32_t)(4 * cluster.session_ms),
        .topic_data = &data,
        .topic_data_count = 1};
    sim_send(&p->connection, API_PRODUCE, 9, &request);
}

static void
on_idempotent_response(struct producer *p, int topic, const struct produce_response *response)
{
    const struct produce_response_topic_partition *result =
        response->responses->partition_responses;
    if (result->error_code == 0) {
        sim_history_add_ack(topic, result->base_offset, &p->batch);
        p->has_recovered = p->began_when_calm;
        p->sequence++;
        p->last_offset = result->base_offset;
        p->waiting_since_ms = 0;
        buf_clear(&p->batch);
    } else if (result->error_code == BUS_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER ||
               result->error_code == BUS_ERR_UNKNOWN_PRODUCER_ID) {
        bool is_last_destroyed =
            p->sequence > 0 && sim_history_is_excused(topic, p->last_offset, p->last_offset + 1);
        SIM_MUST(sim_history_may_lose(topic) || cluster.has_retention || is_last_destroyed,
            "%s: node %d has forgotten a producer: %s", sim_topic_name(topic), p->connection.node,
            result->error_message);
        p->has_id = false;
        buf_clear(&p->batch);
    } else {
        sim_disconnect(&p->connection);
    }
}

static void
step_idempotent(int topic)
{
    struct producer *p = &idempotent[topic];
    p->connection.topic = sim_topic_name(topic);
    const void *response = sim_receive(&p->connection);
    if (response && p->has_id) {
        on_idempotent_response(p, topic, response);
    } else if (response) {
        const struct init_producer_id_response *init = response;
        p->has_id = init->error_code == 0;
        p->id = init->producer_id;
        p->sequence = 0;
        sim_disconnect(&p->connection);
    }

    if (sim_is_idle(&p->connection) && p->has_id)
        send_batch(p, topic, WRITER_IDEMPOTENT);
    else if (sim_is_idle(&p->connection))
        sim_send(&p->connection, API_INIT_PRODUCER_ID, 2, &(struct init_producer_id_request){0});
}

static void
step_acks_one(int topic)
{
    struct producer *p = &acks_one[topic];
    const struct produce_response *response = sim_receive(&p->connection);
    if (response && response->responses->partition_responses->error_code == 0)
        p->has_recovered = p->began_when_calm;
    else if (response)
        sim_disconnect(&p->connection);

    /* This producer is not idempotent, so it never repeats a batch. */
    buf_clear(&p->batch);
    if (sim_is_idle(&p->connection))
        send_batch(p, topic, WRITER_ACKS_ONE);
}

struct sim_wait
sim_producer_wait(int topic)
{
    return (struct sim_wait){idempotent[topic].waiting_since_ms, idempotent[topic].connection.node};
}

static bool
has_idempotent_recovered(int topic)
{
    return idempotent[topic].has_recovered;
}

static bool
has_acks_one_recovered(int topic)
{
    return acks_one[topic].has_recovered;
}

const struct sim_client sim_idempotent_producer = {
    step_idempotent, has_idempotent_recovered, "an idempotent producer is stuck"};
const struct sim_client sim_acks_one_producer = {
    step_acks_one, has_acks_one_recovered, "a producer with acks=1 is stuck"};
