/* SPDX-License-Identifier: Apache-2.0
 * Admin API: ListOffsets for many partitions. A request may name each partition only once, so
 * repeated queries for a partition go into later rounds.
 */
#include "client/list_offsets.h"
#include "admin/fan_out.h"
#include "admin/group_request.h"
#include "base/err.h"
#include "client/reserved.h"

#include <bus/groups.h>
#include <stdlib.h>
#include <string.h>

struct lookup {
    struct bus_offset_query *query;
    size_t round;
};

static int
by_partition(const void *a, const void *b)
{
    const struct lookup *left = a, *right = b;
    int order = strcmp(left->query->topic, right->query->topic);
    if (order != 0)
        return order;
    int32_t one = left->query->partition, other = right->query->partition;
    return (one > other) - (one < other);
}

static int
by_partition_stable(const void *a, const void *b)
{
    const struct lookup *left = a, *right = b;
    int order = by_partition(a, b);
    return order != 0 ? order : (left->query > right->query) - (left->query < right->query);
}

static int
by_round(const void *a, const void *b)
{
    const struct lookup *left = a, *right = b;
    if (left->round != right->round)
        return left->round < right->round ? -1 : 1;
    return by_partition(a, b);
}

/* Assigns each lookup to a round, then sorts by round, topic and partition. */
static void
assign_rounds(struct lookup *lookups, size_t count)
{
    qsort(lookups, count, sizeof *lookups, by_partition_stable);
    for (size_t i = 1; i < count; i++)
        if (by_partition(&lookups[i - 1], &lookups[i]) == 0)
            lookups[i].round = lookups[i - 1].round + 1;
    qsort(lookups, count, sizeof *lookups, by_round);
}

/* The lookups of one round. */
struct round {
    struct bus *bus;
    const struct lookup *lookups;
    int64_t deadline_ns;
};

static const char *
partition_of(void *context, size_t item, int32_t *partition)
{
    const struct round *round = context;
    *partition = round->lookups[item].query->partition;
    return round->lookups[item].query->topic;
}

/* Stores a result in its query. Returns false if the result is for another partition. */
static bool
record_result(struct bus_offset_query *query, const char *topic,
    const struct list_offsets_response_topic_partition *result, int *error)
{
    *error = err_from_wire(result->error_code);
    query->offset = result->offset;
    query->found_ms = result->timestamp;
    return result->partition_index == query->partition && topic && strcmp(topic, query->topic) == 0;
}

static int
parse_response(const struct round *round, const size_t *items, size_t count,
    const struct list_offsets_response *response, int *errors)
{
    size_t at = 0;
    bool ok = true;
    for (int32_t i = 0; ok && i < response->topics_count; i++) {
        const struct list_offsets_response_topic *topic = &response->topics[i];
        for (int32_t j = 0; ok && j < topic->partitions_count; j++, at++)
            ok = at < count && record_result(round->lookups[items[at]].query, topic->name,
                                   &topic->partitions[j], &errors[items[at]]);
    }

    if (ok && at == count)
        return 0;
    return err_set(BUS_ERR_UNKNOWN_SERVER_ERROR,
        "the response from busd does not match the requested partitions");
}

static int
query_chunk(void *context, int32_t node, const size_t *items, size_t count, int *errors)
{
    const struct round *round = context;
    struct list_offsets_request_topic topics[PARTITIONS_PER_REQUEST];
    struct list_offsets_request_topic_partition partitions[PARTITIONS_PER_REQUEST];
    int32_t topic_count = 0;
    bool is_optional = true;
    for (size_t i = 0; i < count; i++) {
        const struct bus_offset_query *query = round->lookups[items[i]].query;
        partitions[i] =
            (struct list_offsets_request_topic_partition){.partition_index = query->partition,
                .current_leader_epoch = -1,
                .timestamp = query->timestamp_ms};
        if (i == 0 || strcmp(query->topic, topics[topic_count - 1].name) != 0)
            topics[topic_count++] = (struct list_offsets_request_topic){
                .name = query->topic, .partitions = &partitions[i]};
        topics[topic_count - 1].partitions_count++;
        is_optional &= query->is_optional;
    }

    struct list_offsets_request request = {.replica_id = -1,
        .topics = topics,
        .topics_count = topic_count,
        .is_optional = is_optional,
        .timeout_ms = (int32_t)round->bus->settings.request_timeout_ms};
    const struct routed_call call = {
        .api_key = API_LIST_OFFSETS, .request = &request, .flags = CONN_WAIT_RESTART | CONN_RETRY};
    struct conn_response *response;
    int rc = router_call_node(round->bus, node, &call, round->deadline_ns, &response);
    if (rc < 0)
        return err_prefix(rc, "cannot list the offsets of %zu partitions", count);

    rc = parse_response(round, items, count, response->message, errors);
    conn_response_free(&response);
    return rc;
}

int
list_offsets_many(
    struct bus *bus, struct bus_offset_query *queries, size_t count, int64_t deadline_ns)
{
    struct lookup *lookups = calloc(count + 1, sizeof *lookups);
    int *errors = calloc(count + 1, sizeof *errors);
    if (!lookups || !errors) {
        free(lookups);
        free(errors);
        return err_no_memory();
    }

    for (size_t i = 0; i < count; i++)
        lookups[i].query = &queries[i];
    assign_rounds(lookups, count);

    int rc = 0;
    for (size_t at = 0, n; rc == 0 && at < count; at += n) {
        for (n = 1; at + n < count && lookups[at + n].round == lookups[at].round;)
            n++;
        struct round round = {bus, lookups + at, deadline_ns};
        const struct fan_out fan_out = {.bus = bus,
            .deadline_ns = deadline_ns,
            .count = n,
            .chunk_max = PARTITIONS_PER_REQUEST,
            .context = &round,
            .key_of = partition_of,
            .send = query_chunk};
        rc = fan_out_run(&fan_out, errors + at);
    }

    for (size_t i = 0; rc == 0 && i < count; i++) {
        struct bus_offset_query *query = lookups[i].query;
        query->error = errors[i];
        if (query->error)
            query->offset = query->found_ms = -1;
    }

    free(lookups);
    free(errors);
    return rc;
}

int
bus_offsets_find(struct bus *bus, struct bus_offset_query *queries, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        int rc = CHECK_RESERVED(&queries[i]);
        if (rc < 0)
            return rc;
        if (!queries[i].topic)
            return err_set(BUS_ERR_INVALID_ARGUMENT, "query %zu has no topic", i);
        if (queries[i].timestamp_ms < BUS_OFFSET_MAX_TIMESTAMP)
            return err_set(BUS_ERR_INVALID_ARGUMENT, "invalid timestamp %lld",
                (long long)queries[i].timestamp_ms);
    }
    return list_offsets_many(bus, queries, count, bus_request_deadline_ns(bus));
}
