/* SPDX-License-Identifier: Apache-2.0
 * Consumers that send Fetch requests, and check that they skip no record. What the one with
 * read_durable receives counts as committed.
 */
#include "api/data/isolation.h"
#include "base/check.h"
#include "record/batch_header.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"

#include <inttypes.h>

static struct consumer {
    struct sim_connection connection;
    int64_t position;
    int64_t read_end;   /* the offset after the last batch that it has read */
    int32_t read_epoch; /* of that batch */
} consumers[TOPICS], durable_consumers[TOPICS];

struct sim_position
sim_consumer_position(int topic)
{
    const struct consumer *c = &consumers[topic];
    bool has_read = c->position > 0 && c->position == c->read_end;
    return (struct sim_position){c->position, has_read ? c->read_epoch : -1};
}

static void
read_records(struct consumer *c, int topic, const struct fetch_response_topic_partition *result)
{
    struct batch_header header;
    int32_t node = c->connection.node;
    for (int32_t at = 0; at < result->records.len; at += (int32_t)batch_bytes(&header)) {
        const uint8_t *batch = result->records.data + at;
        MUST(batch_header_read(batch, (size_t)(result->records.len - at), &header) == BATCH_OK);

        /* A loss batch spans many offsets, so it may begin before the position. */
        bool skips = header.base_offset > c->position ||
                     (batch_is_loss(&header) && batch_next_offset(&header) > c->position);
        SIM_MUST(sim_history_is_excused(topic, c->position, header.base_offset) ||
                     (skips && sim_history_may_lose(topic)),
            "%s: node %d returns offset %" PRId64 " for offset %" PRId64, sim_topic_name(topic),
            node, header.base_offset, c->position);
        SIM_MUST(header.base_offset < result->high_watermark,
            "visibility: %s: node %d returns offset %" PRId64
            ", but its high watermark is %" PRId64,
            sim_topic_name(topic), node, header.base_offset, result->high_watermark);

        if (c == &durable_consumers[topic])
            sim_history_add_durable_read(topic, node, batch, batch_bytes(&header));
        else
            sim_history_add_read(topic, node, batch, batch_bytes(&header));
        c->position = c->read_end = batch_next_offset(&header);
        c->read_epoch = header.leader_epoch;
    }
}

static void
on_response(struct consumer *c, int topic, const struct fetch_response_topic_partition *result)
{
    if (result->error_code == 0) {
        read_records(c, topic, result);
    } else if (result->error_code == BUS_ERR_OFFSET_OUT_OF_RANGE) {
        SIM_TRACE("%s: offset %" PRId64 " is out of range on node %d", sim_topic_name(topic),
            c->position, c->connection.node);
        c->position = sim_history_start_offset(topic);
    } else if (result->error_code == BUS_ERR_CORRUPT_MESSAGE) {
        SIM_MUST(sim_history_may_lose(topic) ||
                     sim_history_is_excused(topic, c->position, c->position + 1),
            "%s: node %d tells a consumer to skip offset %" PRId64 ", which a replica has",
            sim_topic_name(topic), c->connection.node, c->position);
        c->position++;
        return; /* a lost range can be long, and reconnecting for each offset is slow */
    }

    if (result->error_code != 0 || random_chance(5))
        sim_disconnect(&c->connection);
}

static void
step_consumer(struct consumer *c, int topic, int8_t isolation_level)
{
    const struct fetch_response *response = sim_receive(&c->connection);
    if (response)
        on_response(c, topic, response->responses->partitions);

    if (!sim_is_idle(&c->connection) || !random_chance(20))
        return;

    struct fetch_request_topic_partition partition = {.current_leader_epoch = -1,
        .fetch_offset = c->position,
        .partition_max_bytes = (int32_t)random_between(1, 20000)};
    struct fetch_request_topic data = {
        .topic = sim_topic_name(topic), .partitions = &partition, .partitions_count = 1};
    struct fetch_request request = {.replica_id = -1,
        .max_wait_ms = (int32_t)random_below(200),
        .min_bytes = 1,
        .max_bytes = INT32_MAX,
        .isolation_level = isolation_level,
        .session_epoch = -1,
        .topics = &data,
        .topics_count = 1};
    sim_send(&c->connection, API_FETCH, 11, &request);
}

void
sim_consumer_rewind(int topic)
{
    sim_disconnect(&consumers[topic].connection);
    consumers[topic].position = 0;
}

static void
step(int topic)
{
    step_consumer(&consumers[topic], topic, ISOLATION_READ_UNCOMMITTED);
}

static bool
has_recovered(int topic)
{
    return consumers[topic].position == sim_history_end_offset(topic);
}

const struct sim_client sim_consumer = {step, has_recovered, "a consumer is stuck"};

static void
step_durable(int topic)
{
    step_consumer(&durable_consumers[topic], topic, ISOLATION_READ_DURABLE);
}

static bool
has_durable_recovered(int topic)
{
    return durable_consumers[topic].position == sim_history_end_offset(topic);
}

const struct sim_client sim_durable_consumer = {
    step_durable, has_durable_recovered, "a consumer with read_durable is stuck"};
