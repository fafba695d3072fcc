/* SPDX-License-Identifier: Apache-2.0
 * Clients that increment a counter with AppendIf, between the records of the other producers. Each
 * reads the topic with Fetch, and writes the number after the last one that it has read. The rules:
 *
 * - The numbers in a log are 1, 2, 3 and so on.
 * - A write that was reported as appended is in the log, and one that had a conflict is not.
 */
#include "base/array.h"
#include "base/check.h"
#include "metadata/image.h"
#include "protocol/conditional_append.h"
#include "record/batch_iter.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/client.h"
#include "sim/cluster/clients/connection.h"

#include <inttypes.h>
#include <string.h>

enum { CALLERS = 2 };

struct write {
    enum append_if_status status;
    bool is_in_log; /* as the caller has read it */
};

static struct caller {
    struct sim_connection connection;
    int32_t writer;
    struct write *writes; /* by sequence */
    size_t count, capacity;

    /* What it has read. */
    int64_t position, number;
    int32_t epoch;

    struct append_if_request request;
    int64_t new_number;
    bool is_writing, began_when_calm, has_recovered;
} callers[TOPICS][CALLERS];

static void
forget_log(struct caller *c)
{
    c->position = c->number = 0;
    for (size_t i = 0; i < c->count; i++)
        c->writes[i].is_in_log = false;
}

static void
read_batch(struct caller *c, int topic, const uint8_t *batch, const struct batch_header *header)
{
    c->position = batch_next_offset(header);
    c->epoch = header->leader_epoch;

    struct batch_iter iter;
    struct record record;
    MUST(batch_iter_init(&iter, batch, batch_bytes(header), header, NULL, 0) == 0);
    if (batch_iter_next(&iter, &record) != 1 || record.key_bytes <= 0)
        return;

    int64_t previous = c->number;
    memcpy(&c->number, record.value, sizeof c->number);
    SIM_MUST(c->number == previous + 1 || sim_history_may_lose(topic),
        "counter: %s: offset %" PRId64 " has the number %" PRId64 " after %" PRId64,
        sim_topic_name(topic), record.offset, c->number, previous);

    struct sim_value value = sim_batch_value(batch, batch_bytes(header));
    if (value.writer == c->writer)
        c->writes[value.sequence].is_in_log = true;
}

static void
on_fetched(struct caller *c, int topic, const struct fetch_response_topic_partition *result)
{
    if (result->error_code == BUS_ERR_OFFSET_OUT_OF_RANGE || result->diverging_epoch)
        forget_log(c);
    if (result->error_code != 0)
        sim_disconnect(&c->connection);

    struct batch_header header;
    for (int32_t at = 0; at < result->records.len; at += (int32_t)batch_bytes(&header)) {
        const uint8_t *batch = result->records.data + at;
        MUST(batch_header_read(batch, (size_t)(result->records.len - at), &header) == BATCH_OK);
        read_batch(c, topic, batch, &header);
    }
}

static void
send_fetch(struct caller *c, int topic)
{
    struct fetch_request_topic_partition partition = {.current_leader_epoch = -1,
        .fetch_offset = c->position,
        .last_fetched_epoch = c->position > 0 ? c->epoch : -1,
        .partition_max_bytes = INT32_MAX};
    struct fetch_request_topic data = {
        .topic = sim_topic_name(topic), .partitions = &partition, .partitions_count = 1};
    struct fetch_request request = {.replica_id = -1,
        .max_bytes = INT32_MAX,
        .session_epoch = -1,
        .topics = &data,
        .topics_count = 1};
    sim_send(&c->connection, API_FETCH, 12, &request);
}

static void
begin_write(struct caller *c, int topic)
{
    c->new_number = c->number + 1;
    c->request = (struct append_if_request){
        .topic_id = image_find_topic(sim_metadata(), sim_topic_name(topic))->id,
        .offset = c->position,
        .leader_epoch = c->position > 0 ? c->epoch : -1,
        .timestamp_ms = sim_now(),
        .key = {(const uint8_t *)"n", 1},
        .value = {(const uint8_t *)&c->new_number, sizeof c->new_number}};

    /* The batch ends with the write id, in which sim_batch_value() thus finds this. */
    struct sim_value value = {c->writer, (int32_t)c->count, (int32_t)sim_now()};
    memcpy(c->request.write_id.b + sizeof(struct uuid) - 1 - sizeof value, &value, sizeof value);

    MUST(ARRAY_RESERVE(c->writes, c->capacity, c->count + 1));
    c->writes[c->count++] = (struct write){.status = APPEND_IF_UNDECIDED};
    c->is_writing = true;
    c->began_when_calm = cluster.is_calm;
}

static void
on_written(struct caller *c, int topic, const struct append_if_response *response)
{
    /* Some responses get lost. */
    if (response->error_code != 0 || random_chance(10)) {
        sim_disconnect(&c->connection);
        return;
    }

    SIM_TRACE("%s: AppendIf of number %" PRId64 " has status %d at offset %" PRId64,
        sim_topic_name(topic), c->new_number, response->status, response->offset);
    c->writes[c->count - 1].status = (enum append_if_status)response->status;
    c->is_writing = false;
    c->has_recovered = c->began_when_calm && response->status == APPEND_IF_APPENDED;
    if (response->status == APPEND_IF_UNDECIDED)
        forget_log(c);
}

static void
step_caller(struct caller *c, int topic)
{
    const void *response = sim_receive(&c->connection);
    if (response && c->is_writing)
        on_written(c, topic, response);
    else if (response)
        on_fetched(c, topic, ((const struct fetch_response *)response)->responses->partitions);
    if (!sim_is_idle(&c->connection))
        return;

    if (!c->is_writing && !c->has_recovered && random_chance(10))
        begin_write(c, topic);
    if (c->is_writing)
        sim_send(&c->connection, API_APPEND_IF, 0, &c->request);
    else if (cluster.is_calm || random_chance(30))
        send_fetch(c, topic);
}

static void
step(void)
{
    for (int topic = 0; topic < TOPICS; topic++)
        for (int i = 0; i < CALLERS && sim_partition(sim_topic_name(topic)); i++) {
            callers[topic][i].writer = WRITER_COUNTER_1 + i;
            step_caller(&callers[topic][i], topic);
        }
}

static const char *
check_caller(const struct caller *c, int topic)
{
    /* After a loss, the log may lack its beginning, which these clients cannot skip. */
    if (sim_history_may_lose(topic))
        return NULL;
    if (!c->has_recovered || c->position != sim_history_end_offset(topic))
        return "a client of a counter is stuck";

    for (const struct write *w = c->writes; w < c->writes + c->count; w++)
        SIM_MUST(
            w->status == APPEND_IF_UNDECIDED || w->is_in_log == (w->status == APPEND_IF_APPENDED),
            "counter: %s: write %td of writer %d %s", sim_topic_name(topic), w - c->writes,
            c->writer, w->is_in_log ? "had a conflict, but took effect" : "succeeded, but is lost");
    return NULL;
}

static const char *
find_problem(void)
{
    const char *problem = NULL;
    for (int topic = 0; topic < TOPICS; topic++)
        for (int i = 0; i < CALLERS && !problem; i++)
            problem = check_caller(&callers[topic][i], topic);
    return problem;
}

const struct sim_workload sim_counter_workload = {step, find_problem};
