/* SPDX-License-Identifier: Apache-2.0
 * Admin API: starting log compaction and querying its progress.
 */
#include "base/err.h"
#include "base/programs.h"
#include "client/bus.h"
#include "client/metadata.h"

#include <bus/admin.h>
#include <stdlib.h>

struct bus_compactions {
    struct conn_response *response; /* owned */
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

/* Sends CompactTopic. On success the caller owns the response. */
static int
send_request(struct bus *bus, const char *topic, int32_t partition, bool start,
    struct conn_response **response)
{
    struct compact_topic_request request = {.topic = topic,
        .start = start,
        .partitions = &partition,
        .partitions_count = partition == BUS_PARTITION_ANY ? 0 : 1};
    /* The request is idempotent: data that is already compacted is skipped. */
    int rc = conn_call(bus->conn, API_COMPACT_TOPIC, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), response);
    if (rc < 0)
        return err_prefix(rc, "topic %.100s", topic);
    rc = check_response(topic, (*response)->message, start);
    if (rc < 0)
        conn_response_free(response);
    return rc;
}

int
bus_topic_compact(struct bus *bus, const char *topic, int32_t partition)
{
    struct conn_response *response;
    int rc = send_request(bus, topic, partition, true, &response);
    if (rc == 0)
        conn_response_free(&response);
    return rc;
}

int
bus_compactions_fetch(
    struct bus *bus, const char *topic, int32_t partition, struct bus_compactions **compactions)
{
    *compactions = NULL;
    struct bus_compactions *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();
    int rc = send_request(bus, topic, partition, false, &snapshot->response);
    if (rc == 0)
        *compactions = snapshot;
    else
        free(snapshot);
    return rc;
}

void
bus_compactions_free(struct bus_compactions **compactions)
{
    struct bus_compactions *old = *compactions;
    *compactions = NULL;
    if (old)
        conn_response_free(&old->response);
    free(old);
}

int
bus_compactions_get(
    const struct bus_compactions *compactions, size_t index, struct bus_compaction *compaction)
{
    const struct compact_topic_response *response = compactions->response->message;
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
