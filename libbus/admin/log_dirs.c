/* SPDX-License-Identifier: Apache-2.0
 * Admin API: partition sizes and disk space (DescribeLogDirs).
 */
#include "base/err.h"
#include "client/bus.h"

#include <bus/admin.h>
#include <stdlib.h>

struct bus_sizes {
    struct conn_response *response; /* owned; the names point into it */
    struct bus_size *items;         /* owned */
    size_t count;
    int64_t total_bytes;
    int64_t usable_bytes;
};

static size_t
count_items(const struct describe_log_dirs_response *response)
{
    size_t count = 0;
    for (int32_t i = 0; i < response->results_count; i++)
        for (int32_t j = 0; j < response->results[i].topics_count; j++)
            count += (size_t)response->results[i].topics[j].partitions_count;
    return count;
}

static void
add_topic(struct bus_sizes *sizes, const struct describe_log_dirs_response_result_topic *topic)
{
    for (int32_t i = 0; i < topic->partitions_count; i++)
        sizes->items[sizes->count++] = (struct bus_size){.topic = topic->name,
            .partition = topic->partitions[i].partition_index,
            .bytes = topic->partitions[i].partition_size};
}

/* busd has a single data directory, so an error for it fails the call. */
static int
parse_response(struct bus_sizes *sizes)
{
    const struct describe_log_dirs_response *response = sizes->response->message;
    int rc = conn_server_error(response->error_code, NULL);
    sizes->items = calloc(count_items(response) + 1, sizeof *sizes->items);
    if (!sizes->items)
        return err_no_memory();
    for (int32_t i = 0; i < response->results_count && rc == 0; i++) {
        rc = conn_server_error(response->results[i].error_code, NULL);
        sizes->total_bytes = response->results[i].total_bytes;
        sizes->usable_bytes = response->results[i].usable_bytes;
        for (int32_t j = 0; j < response->results[i].topics_count; j++)
            add_topic(sizes, &response->results[i].topics[j]);
    }
    return rc;
}

int
bus_sizes_fetch(struct bus *bus, struct bus_sizes **sizes)
{
    /* A null list means all topics. */
    struct describe_log_dirs_request request = {.topics_count = -1};
    *sizes = NULL;
    struct bus_sizes *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();
    snapshot->total_bytes = snapshot->usable_bytes = -1;
    int rc = conn_call(bus->conn, API_DESCRIBE_LOG_DIRS, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &snapshot->response);
    if (rc == 0)
        rc = parse_response(snapshot);
    if (rc == 0)
        *sizes = snapshot;
    else
        bus_sizes_free(&snapshot);
    return err_prefix(rc, "cannot get partition sizes");
}

void
bus_sizes_free(struct bus_sizes **sizes)
{
    struct bus_sizes *old = *sizes;
    *sizes = NULL;
    if (!old)
        return;
    conn_response_free(&old->response);
    free(old->items);
    free(old);
}

int
bus_sizes_get(const struct bus_sizes *sizes, size_t index, struct bus_size *size)
{
    if (index >= sizes->count)
        return err_set(
            BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %zu partitions", sizes->count);
    *size = sizes->items[index];
    return 0;
}

void
bus_sizes_disk(const struct bus_sizes *sizes, int64_t *total_bytes, int64_t *usable_bytes)
{
    *total_bytes = sizes->total_bytes;
    *usable_bytes = sizes->usable_bytes;
}
