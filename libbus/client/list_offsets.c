/* SPDX-License-Identifier: Apache-2.0
 * Requests about the offsets of one partition: ListOffsets, partition state and DeleteRecords.
 */
#include "client/list_offsets.h"

#include "base/err.h"
#include "base/programs.h"
#include "client/attachment.h"
#include "client/local_broker.h"
#include "client/metadata.h"
#include "client/router.h"
#include "shm/flush.h"

#include <bus/admin.h>

static int
partition_error(const char *topic, int32_t partition, int16_t wire)
{
    if (wire == BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION,
            "topic %s does not exist or has no partition %d: see " BUSCTL " topic list", topic,
            partition);
    return err_prefix(conn_server_error(wire, NULL), "%s-%d", topic, partition);
}

static int16_t
list_offsets_error(const void *response)
{
    const struct list_offsets_response *body = response;
    if (body->topics_count != 1 || body->topics[0].partitions_count != 1)
        return 0;
    return body->topics[0].partitions[0].error_code;
}

int
list_offsets(struct bus *bus, const struct offset_query *query, int64_t deadline_ns,
    struct offset_result *found)
{
    struct list_offsets_request_topic_partition partition = {.partition_index = query->partition,
        .current_leader_epoch = -1,
        .timestamp = query->timestamp_ms};
    struct list_offsets_request_topic topic = {
        .name = query->topic, .partitions = &partition, .partitions_count = 1};
    struct list_offsets_request request = {.replica_id = -1,
        .isolation_level = (int8_t)query->isolation,
        .needs_lease = query->needs_lease,
        .topics = &topic,
        .topics_count = 1,
        .timeout_ms = (int32_t)bus->settings.request_timeout_ms};

    struct conn_response *response;
    struct routed_call call = {
        API_LIST_OFFSETS, &request, CONN_WAIT_RESTART | CONN_RETRY, list_offsets_error};
    int rc = router_call_leader(bus, query->topic, query->partition, &call, deadline_ns, &response);
    if (rc < 0)
        return err_prefix(rc, "%s-%d", query->topic, query->partition);

    const struct list_offsets_response *body = response->message;
    if (body->topics_count != 1 || body->topics[0].partitions_count != 1) {
        rc = err_set(BUS_ERR_UNKNOWN_SERVER_ERROR, "%s-%d: missing from busd's response",
            query->topic, query->partition);
    } else {
        const struct list_offsets_response_topic_partition *entry = &body->topics[0].partitions[0];
        rc = partition_error(query->topic, query->partition, entry->error_code);
        if (query->needs_lease && rc == -BUS_ERR_LEADER_NOT_AVAILABLE)
            err_set(BUS_ERR_LEADER_NOT_AVAILABLE,
                "%s-%d: the leader has no contact with the controller, and may have been replaced: "
                "see " BUSCTL " cluster status",
                query->topic, query->partition);
        *found = (struct offset_result){.offset = entry->offset,
            .timestamp_ms = entry->timestamp,
            .leader_epoch = entry->leader_epoch};
    }
    conn_response_free(&response);
    return rc;
}

int
bus_offset_find(struct bus *bus, const char *topic, int32_t partition, int64_t timestamp_ms,
    int64_t *offset, int64_t *found_ms)
{
    if (timestamp_ms < BUS_OFFSET_MAX_TIMESTAMP)
        return err_set(BUS_ERR_INVALID_ARGUMENT, "invalid timestamp %lld", (long long)timestamp_ms);

    struct offset_query query = {
        .topic = topic, .partition = partition, .timestamp_ms = timestamp_ms};
    struct offset_result found;
    int rc = list_offsets(bus, &query, bus_request_deadline_ns(bus), &found);
    if (rc < 0)
        return rc;

    *offset = found.offset;
    if (found_ms)
        *found_ms = found.timestamp_ms;
    return 0;
}

/* Reads the offsets from the control page. */
static int
state_from_page(struct attachment *attachment, struct bus_partition_state *state)
{
    const struct shm_control *control = attachment->mapping.control;
    struct shm_tail tail;
    int rc = shm_partition_tail(&attachment->mapping, &tail);
    if (rc < 0)
        return err_prefix(rc, "%s-%d", attachment->topic, attachment->partition);

    bool in_memory = atomic_load_explicit(&control->flags, memory_order_relaxed) & SHM_FLAG_MEMORY;
    state->log_start_offset =
        atomic_load_explicit(&control->log_start_offset, memory_order_relaxed);
    state->end_offset = tail.end_offset;
    state->durable_offset = in_memory ? tail.end_offset : shm_durable_offset(&attachment->mapping);
    state->leader_epoch = atomic_load_explicit(&control->leader_epoch, memory_order_relaxed);
    return 0;
}

/* Gets the offsets with ListOffsets, for a caller that may not map the partition. */
static int
state_from_list_offsets(struct bus *bus, const char *topic, int32_t partition, int64_t deadline_ns,
    struct bus_partition_state *state)
{
    struct offset_query query = {
        .topic = topic, .partition = partition, .timestamp_ms = BUS_OFFSET_BEGINNING};
    struct offset_result found;
    int rc = list_offsets(bus, &query, deadline_ns, &found);
    if (rc < 0)
        return rc;
    state->log_start_offset = found.offset;

    query.timestamp_ms = BUS_OFFSET_END;
    rc = list_offsets(bus, &query, deadline_ns, &found);
    if (rc < 0)
        return rc;
    state->end_offset = found.offset;
    state->leader_epoch = found.leader_epoch;
    return 0;
}

/* Gets the offsets in a cluster, where only the leader knows the end that consumers see. */
static int
state_from_leader(struct bus *bus, const char *topic, int32_t partition, int64_t deadline_ns,
    struct bus_partition_state *state)
{
    if (state->leader < 0)
        return partition_error(topic, partition, BUS_ERR_LEADER_NOT_AVAILABLE);

    struct offset_query query = {.topic = topic,
        .partition = partition,
        .timestamp_ms = BUS_OFFSET_END,
        .isolation = ISOLATION_LEVEL_DURABLE};
    struct offset_result found;
    int rc = list_offsets(bus, &query, deadline_ns, &found);
    if (rc < 0)
        return rc;
    state->durable_offset = found.offset;
    return state_from_list_offsets(bus, topic, partition, deadline_ns, state);
}

static int
find_leader(struct bus *bus, const char *topic, int32_t partition, int64_t deadline_ns,
    struct bus_partition_state *state)
{
    struct metadata_request_topic request_topic = {.name = topic};
    struct metadata_request request = {.topics = &request_topic, .topics_count = 1};
    struct conn_response *response;
    int rc = conn_call(
        bus->conn, API_METADATA, &request, CONN_WAIT_RESTART | CONN_RETRY, deadline_ns, &response);
    if (rc < 0)
        return err_prefix(rc, "topic %s", topic);

    const struct metadata_response *body = response->message;
    rc = partition_error(topic, partition, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    if (body->topics_count == 1 && body->topics[0].error_code != 0)
        rc = partition_error(topic, partition, body->topics[0].error_code);
    for (int32_t i = 0; body->topics_count == 1 && i < body->topics[0].partitions_count; i++) {
        const struct metadata_response_topic_partition *entry = &body->topics[0].partitions[i];
        if (entry->partition_index != partition)
            continue;
        state->leader = entry->leader_id;
        state->leader_epoch = entry->leader_epoch;
        rc = 0;
    }
    conn_response_free(&response);
    return rc;
}

/*
 * Gets the offsets in a cluster. Tries the router's cache first, because a Metadata response lists
 * all partitions of the topic.
 */
static int
state_from_cluster(struct bus *bus, const char *topic, int32_t partition, int64_t deadline_ns,
    struct bus_partition_state *state)
{
    struct partition_route route;
    if (local_broker_attach(bus, deadline_ns) < 0 ||
        router_find_leader(bus, topic, partition, false, deadline_ns, &route) < 0) {
        int rc = find_leader(bus, topic, partition, deadline_ns, state);
        return rc < 0 ? rc : state_from_leader(bus, topic, partition, deadline_ns, state);
    }

    state->leader = route.leader;
    state->leader_epoch = route.leader_epoch;
    int rc = state_from_leader(bus, topic, partition, deadline_ns, state);
    /* The call has followed a change of leader, so the cached one may be wrong. */
    if (rc == 0 && state->leader_epoch != route.leader_epoch)
        rc = find_leader(bus, topic, partition, deadline_ns, state);
    return rc;
}

static int
state_from_attachment(struct bus *bus, const char *topic, int32_t partition, int64_t deadline_ns,
    struct bus_partition_state *state)
{
    struct attachment attachment;
    attachment_init(&attachment, bus, topic, partition, ATTACH_READ);
    int rc = attachment_attach(&attachment, CONN_WAIT_RESTART | CONN_RETRY, deadline_ns);
    if (rc == ATTACH_DONE)
        rc = state_from_page(&attachment, state);
    attachment_fini(&attachment);
    return rc;
}

static int
state_from_local_broker(struct bus *bus, const char *topic, int32_t partition, int64_t deadline_ns,
    struct bus_partition_state *state)
{
    if (partition < 0)
        return partition_error(topic, partition, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);

    /* A monitor needs no right to read, but busd would log its attach as a denial. */
    int rc = metadata_check_access(
        bus, topic, partition, BUS_ACL_READ, CONN_WAIT_RESTART | CONN_RETRY, deadline_ns);
    if (rc == 0)
        rc = state_from_attachment(bus, topic, partition, deadline_ns, state);

    /* A client that cannot map the partition may still be able to query its offsets. */
    if (rc == -BUS_ERR_TOPIC_AUTHORIZATION_FAILED)
        rc = state_from_list_offsets(bus, topic, partition, deadline_ns, state);
    else if (rc == -BUS_ERR_LAYOUT_VERSION)
        rc = state_from_cluster(bus, topic, partition, deadline_ns, state);
    else if (rc == -BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION)
        rc = partition_error(topic, partition, BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION);
    if (rc == 0)
        state->leader = router_local_node(bus);
    return rc;
}

int
bus_partition_state_fetch(
    struct bus *bus, const char *topic, int32_t partition, struct bus_partition_state *state)
{
    int64_t deadline_ns = bus_request_deadline_ns(bus);
    *state = (struct bus_partition_state){.log_start_offset = -1,
        .end_offset = -1,
        .durable_offset = -1,
        .leader = -1,
        .leader_epoch = -1};
    if (router_is_routed(bus, topic))
        return state_from_cluster(bus, topic, partition, deadline_ns, state);
    return state_from_local_broker(bus, topic, partition, deadline_ns, state);
}

/*
 * The response has only an error code, so build a message. For an offset that is out of range, the
 * message includes the valid range if that can be fetched.
 */
static int
delete_records_error(struct bus *bus, const char *topic, int32_t partition, int64_t offset,
    int16_t wire, int64_t deadline_ns)
{
    struct bus_partition_state state;
    if (wire == BUS_ERR_POLICY_VIOLATION)
        return err_set(BUS_ERR_POLICY_VIOLATION,
            "%s-%d: cannot delete records: the topic's cleanup.policy does not include delete",
            topic, partition);
    if (wire == BUS_ERR_INVALID_TOPIC_EXCEPTION)
        return err_set(BUS_ERR_INVALID_TOPIC_EXCEPTION,
            "topic %s is internal to busd: clients cannot delete its records", topic);

    bool outside = wire == BUS_ERR_OFFSET_OUT_OF_RANGE;
    if (!outside || state_from_list_offsets(bus, topic, partition, deadline_ns, &state) < 0)
        return partition_error(topic, partition, wire);
    return err_set(BUS_ERR_OFFSET_OUT_OF_RANGE,
        "%s-%d has offsets %lld to %lld, so %lld is out of range: use an offset in that range, or "
        "BUS_OFFSET_END (-1) to delete all records",
        topic, partition, (long long)state.log_start_offset, (long long)state.end_offset,
        (long long)offset);
}

static int16_t
delete_records_code(const void *response)
{
    const struct delete_records_response *body = response;
    if (body->topics_count != 1 || body->topics[0].partitions_count != 1)
        return 0;
    return body->topics[0].partitions[0].error_code;
}

int
bus_records_delete(struct bus *bus, const char *topic, int32_t partition, int64_t offset,
    int64_t *log_start_offset)
{
    struct delete_records_request_topic_partition entry = {
        .partition_index = partition, .offset = offset};
    struct delete_records_request_topic request_topic = {
        .name = topic, .partitions = &entry, .partitions_count = 1};
    struct delete_records_request request = {.topics = &request_topic,
        .topics_count = 1,
        .timeout_ms = (int32_t)bus->settings.request_timeout_ms};
    struct conn_response *response;

    /* Retrying BUS_OFFSET_END would also delete the records appended in the meantime. */
    unsigned flags =
        CONN_WAIT_RESTART | (offset == BUS_OFFSET_END ? CONN_NOT_IDEMPOTENT : CONN_RETRY);
    int64_t deadline_ns = bus_request_deadline_ns(bus);
    struct routed_call call = {API_DELETE_RECORDS, &request, flags, delete_records_code};
    int rc = router_call_leader(bus, topic, partition, &call, deadline_ns, &response);
    if (rc < 0)
        return err_prefix(rc, "%s-%d", topic, partition);

    const struct delete_records_response *body = response->message;
    if (body->topics_count != 1 || body->topics[0].partitions_count != 1) {
        rc = err_set(
            BUS_ERR_UNKNOWN_SERVER_ERROR, "%s-%d: missing from busd's response", topic, partition);
    } else {
        const struct delete_records_response_topic_partition *result =
            &body->topics[0].partitions[0];
        rc = delete_records_error(bus, topic, partition, offset, result->error_code, deadline_ns);
        if (rc == 0 && log_start_offset)
            *log_start_offset = result->low_watermark;
    }
    conn_response_free(&response);
    return rc;
}
