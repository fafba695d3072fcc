/* SPDX-License-Identifier: Apache-2.0
 * Admin API: starting log compaction and querying its progress.
 */
#include "admin/fan_out.h"
#include "admin/group_request.h"
#include "base/err.h"
#include "base/err_class.h"
#include "base/programs.h"
#include "client/metadata.h"

#include <bus/admin.h>
#include <stdlib.h>

struct bus_compactions {
    struct response_list responses;
    struct compact_topic_response *merged; /* the local broker's, with the entries of the others */
};

/* A start fails if any partition fails. A status query still reports the healthy partitions. */
static int
check_partition(const char *topic, const struct compact_topic_response_partition *item, bool start)
{
    if (item->error_code == BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "topic %.100s has no partition %d: see " BUSCTL " topic list", topic, item->partition);
    if (!start)
        return 0;
    return err_prefix(
        conn_server_error(item->error_code, NULL), "%.100s-%d", topic, item->partition);
}

/* Returns the first error in the response, or 0. */
static int
check_response(const char *topic, const struct compact_topic_response *response, bool start)
{
    if (response->error_code == BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return metadata_unknown_topic_error(topic);
    int rc = conn_server_error(response->error_code, response->error_message);
    if (rc < 0)
        return err_prefix(rc, "topic %.100s", topic);
    for (int32_t i = 0; rc == 0 && i < response->partitions_count; i++)
        rc = check_partition(topic, &response->partitions[i], start);
    return rc;
}

/* The partitions of which the local broker has no replica in sync. */
struct elsewhere {
    struct bus *bus;
    struct bus_compactions *compactions;
    struct compact_topic_request request;
    struct compact_topic_response_partition **entries; /* in compactions->merged */
    int64_t deadline_ns;
};

static const char *
partition_of(void *context, size_t item, int32_t *partition)
{
    const struct elsewhere *elsewhere = context;
    *partition = elsewhere->entries[item]->partition;
    return elsewhere->request.topic;
}

static int
send_chunk(void *context, int32_t node, const size_t *items, size_t count, int *errors)
{
    const struct elsewhere *elsewhere = context;
    int32_t partitions[PARTITIONS_PER_REQUEST];
    for (size_t i = 0; i < count; i++)
        partitions[i] = elsewhere->entries[items[i]]->partition;
    struct compact_topic_request request = elsewhere->request;
    request.partitions = partitions;
    request.partitions_count = (int32_t)count;

    void *message;
    int rc = response_list_call(&elsewhere->compactions->responses, elsewhere->bus, node,
        API_COMPACT_TOPIC, &request, elsewhere->deadline_ns, &message);
    if (rc < 0)
        return rc;

    const struct compact_topic_response *response = message;
    if (response->error_code != 0)
        return check_response(request.topic, response, request.start);

    for (size_t i = 0; i < count; i++) {
        if (i >= (size_t)response->partitions_count ||
            response->partitions[i].partition != partitions[i])
            return err_set(BUS_ERR_UNKNOWN_SERVER_ERROR,
                "the response from busd does not match the requested partitions");
        *elsewhere->entries[items[i]] = response->partitions[i];
        errors[items[i]] = err_from_wire(response->partitions[i].error_code);
    }
    return 0;
}

/*
 * Sends the request to the leaders of the partitions that the local broker has rejected with a
 * routing error, and replaces their entries in the merged response.
 */
static int
ask_other_leaders(struct elsewhere *elsewhere)
{
    struct compact_topic_response *merged = elsewhere->compactions->merged;
    struct fan_out fan_out = {.bus = elsewhere->bus,
        .deadline_ns = elsewhere->deadline_ns,
        .chunk_max = PARTITIONS_PER_REQUEST,
        .context = elsewhere,
        .key_of = partition_of,
        .send = send_chunk};
    elsewhere->entries = calloc((size_t)merged->partitions_count + 1, sizeof *elsewhere->entries);
    int *errors = calloc((size_t)merged->partitions_count + 1, sizeof *errors);
    int rc = elsewhere->entries && errors ? 0 : err_no_memory();

    for (int32_t i = 0; rc == 0 && i < merged->partitions_count; i++)
        if (err_is_in(err_from_wire(merged->partitions[i].error_code), ERRS_ROUTE))
            elsewhere->entries[fan_out.count++] = &merged->partitions[i];

    if (rc == 0)
        rc = fan_out_run(&fan_out, errors);
    for (size_t i = 0; rc == 0 && i < fan_out.count; i++)
        elsewhere->entries[i]->error_code = err_to_wire(errors[i]);

    free(elsewhere->entries);
    free(errors);
    return rc;
}

/*
 * Starts compaction on the remaining replicas, because consumers read there too. Errors are
 * ignored: a replica that misses the request is compacted in the background.
 */
static void
start_on_other_brokers(struct bus *bus, struct compact_topic_request *request, int64_t deadline_ns,
    struct response_list *responses)
{
    int32_t nodes[ROUTER_NODES_MAX];
    int count = router_list_nodes(bus, deadline_ns, nodes);
    void *message;
    for (int i = 1; i < count; i++)
        (void)response_list_call(
            responses, bus, nodes[i], API_COMPACT_TOPIC, request, deadline_ns, &message);
}

/* Sends CompactTopic to the local broker, and then to the leaders of the remaining partitions. */
static int
send_requests(struct bus *bus, const char *topic, int32_t partition, bool start,
    struct bus_compactions *compactions)
{
    struct compact_topic_request request = {.topic = topic,
        .start = start,
        .partitions = &partition,
        .partitions_count = partition == BUS_PARTITION_ANY ? 0 : 1};
    int64_t deadline_ns = bus_request_deadline_ns(bus);
    struct conn_response *response;

    /* The request is idempotent: data that is already compacted is skipped. */
    int rc = conn_call(bus->conn, API_COMPACT_TOPIC, &request, CONN_WAIT_RESTART | CONN_RETRY,
        deadline_ns, &response);
    if (rc == 0) {
        compactions->merged = response->message;
        rc = response_list_add(&compactions->responses, response);
    }

    if (rc == 0 && router_is_cluster(bus))
        rc = ask_other_leaders(&(struct elsewhere){bus, compactions, request, NULL, deadline_ns});
    if (rc < 0)
        return err_prefix(rc, "topic %.100s", topic);

    rc = check_response(topic, compactions->merged, start);
    if (rc == 0 && start && router_is_cluster(bus))
        start_on_other_brokers(bus, &request, deadline_ns, &compactions->responses);
    return rc;
}

int
bus_topic_compact(struct bus *bus, const char *topic, int32_t partition)
{
    struct bus_compactions compactions = {0};
    int rc = send_requests(bus, topic, partition, true, &compactions);
    response_list_fini(&compactions.responses);
    return rc;
}

int
bus_compactions_fetch(
    struct bus *bus, const char *topic, int32_t partition, struct bus_compactions **compactions)
{
    *compactions = calloc(1, sizeof **compactions);
    if (!*compactions)
        return err_no_memory();
    int rc = send_requests(bus, topic, partition, false, *compactions);
    if (rc < 0)
        bus_compactions_free(compactions);
    return rc;
}

void
bus_compactions_free(struct bus_compactions **compactions)
{
    struct bus_compactions *old = *compactions;
    *compactions = NULL;
    if (old)
        response_list_fini(&old->responses);
    free(old);
}

int
bus_compactions_get(
    const struct bus_compactions *compactions, size_t index, struct bus_compaction *compaction)
{
    const struct compact_topic_response *response = compactions->merged;
    if (index >= (size_t)response->partitions_count)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %d partitions",
            response->partitions_count);

    const struct compact_topic_response_partition *info = &response->partitions[index];
    if (info->error_code != 0) {
        *compaction = (struct bus_compaction){.partition = info->partition,
            .phase = BUS_COMPACTION_UNKNOWN,
            .clean_offset = -1,
            .failure = bus_err_text(err_from_wire(info->error_code))};
        return 0;
    }

    *compaction = (struct bus_compaction){.partition = info->partition,
        .phase = (enum bus_compaction_phase)info->state,
        .clean_offset = info->clean_offset,
        .bytes_done = info->bytes_done,
        .bytes_total = info->bytes_total,
        .runs = info->runs,
        .ended_ms = info->ended_ms,
        .bytes_before = info->bytes_before,
        .bytes_after = info->bytes_after,
        .records_removed = info->records_removed,
        .failure = info->failure};
    return 0;
}
