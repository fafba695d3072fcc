/* SPDX-License-Identifier: Apache-2.0
 * Admin API: partition sizes (DescribeLogDirs) and disk space.
 */
#include "admin/group_request.h"
#include "base/array.h"
#include "base/disk.h"
#include "base/err.h"
#include "base/lag.h"
#include "base/math.h"

#include <bus/admin.h>
#include <bus/cluster.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

/*
 * With less than two reserves free, busd reports that space is short, and with less than one and a
 * half, data.full.policy=delete takes effect. The third is for what producers write between two
 * checks of the free space.
 */
enum { HEADROOM_RESERVES = 3 };

enum { TOLERANCE_BYTES = 256 << 10 }; /* for a file that comes and goes between two readings */

struct bus_sizes {
    struct response_list responses; /* the names point into these */
    struct bus_size *items;         /* owned */
    size_t count, capacity;
    int64_t total_bytes;
    int64_t usable_bytes;
};

static int
add_topic(struct bus_sizes *sizes, const struct describe_log_dirs_response_result_topic *topic)
{
    for (int32_t i = 0; i < topic->partitions_count; i++) {
        if (!ARRAY_RESERVE(sizes->items, sizes->capacity, sizes->count + 1))
            return -BUS_ERR_NO_MEMORY;
        sizes->items[sizes->count++] = (struct bus_size){.topic = topic->name,
            .partition = topic->partitions[i].partition_index,
            .bytes = topic->partitions[i].partition_size,
            .newest_age_ms = topic->partitions[i].newest_age_ms};
    }
    return 0;
}

/*
 * Adds the replicas of one broker, and records the disk space if it is the local one. A broker has
 * a single data directory, so an error for a directory fails the call.
 */
static int
add_broker(struct bus *bus, int32_t node, int64_t deadline_ns, struct bus_sizes *sizes)
{
    /* A null list means all topics. */
    struct describe_log_dirs_request request = {.topics_count = -1, .wants_ages = true};
    void *message;
    int rc = response_list_call(
        &sizes->responses, bus, node, API_DESCRIBE_LOG_DIRS, &request, deadline_ns, &message);
    if (rc < 0)
        return rc;

    const struct describe_log_dirs_response *response = message;
    rc = conn_server_error(response->error_code, NULL);
    for (int32_t i = 0; i < response->results_count && rc == 0; i++) {
        rc = conn_server_error(response->results[i].error_code, NULL);
        if (node == router_local_node(bus) || !router_is_cluster(bus)) {
            sizes->total_bytes = response->results[i].total_bytes;
            sizes->usable_bytes = response->results[i].usable_bytes;
        }
        for (int32_t j = 0; j < response->results[i].topics_count && rc == 0; j++)
            rc = add_topic(sizes, &response->results[i].topics[j]);
    }
    return rc;
}

static int
by_partition(const void *a, const void *b)
{
    const struct bus_size *left = a, *right = b;
    int order = strcmp(left->topic, right->topic);
    if (order != 0)
        return order;
    return (left->partition > right->partition) - (left->partition < right->partition);
}

/* Keeps one entry for each partition: the size of its largest replica, and the newest record of
 * any. */
static void
merge_replicas(struct bus_sizes *sizes)
{
    qsort(sizes->items, sizes->count, sizeof *sizes->items, by_partition);
    struct bus_size *last = sizes->items;
    for (size_t i = 1; i < sizes->count; i++) {
        const struct bus_size *replica = &sizes->items[i];
        if (by_partition(last, replica) != 0)
            *++last = *replica;
        last->bytes = max_i64(last->bytes, replica->bytes);
        last->newest_age_ms = age_of_newer(last->newest_age_ms, replica->newest_age_ms);
    }
    sizes->count = (size_t)(last - sizes->items) + 1;
}

int
bus_sizes_fetch(struct bus *bus, struct bus_sizes **sizes)
{
    int64_t deadline_ns = bus_request_deadline_ns(bus);
    *sizes = NULL;
    struct bus_sizes *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();
    snapshot->total_bytes = snapshot->usable_bytes = -1;

    int32_t nodes[ROUTER_NODES_MAX];
    int count = router_list_nodes(bus, deadline_ns, nodes);
    int rc = count < 0 ? count : add_broker(bus, nodes[0], deadline_ns, snapshot);

    /* If a broker other than the local one fails, the list only lacks its replicas. */
    for (int i = 1; i < count && rc == 0; i++)
        if (add_broker(bus, nodes[i], deadline_ns, snapshot) == -BUS_ERR_NO_MEMORY)
            rc = -BUS_ERR_NO_MEMORY;

    if (rc == 0 && count > 1 && snapshot->count > 0)
        merge_replicas(snapshot);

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
    response_list_fini(&old->responses);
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

/*
 * Returns true if `path`, which is on `device`, shares its space with the data directory. It had
 * `free_before` bytes free just before the broker took its reading.
 */
static bool
shares_space(const struct daemon_status_response *broker, const char *path, dev_t device,
    int64_t free_before)
{
    if ((int64_t)device == broker->disk_device)
        return true;

    /* Subvolumes of Btrfs, datasets of ZFS and the overlay of a container have device numbers of
     * their own, but report the free space of the pool that they share. The broker's reading then
     * lies between ours. If another disk happens to match, it merely keeps a needless margin. */
    int64_t free_after = disk_free_bytes(path);
    return broker->disk_free_bytes >= min_i64(free_before, free_after) - TOLERANCE_BYTES &&
           broker->disk_free_bytes <= max_i64(free_before, free_after) + TOLERANCE_BYTES;
}

int64_t
bus_disk_headroom(struct bus *bus, const char *path)
{
    struct stat status;
    if (stat(path, &status) < 0)
        return err_sys(errno, "cannot access %s", path);

    int64_t free_before = disk_free_bytes(path);
    struct conn_response *response;
    int rc = conn_call(bus->conn, API_DAEMON_STATUS, &(struct daemon_status_request){0},
        CONN_WAIT_RESTART | CONN_RETRY, bus_request_deadline_ns(bus), &response);
    if (rc < 0)
        return err_prefix(rc, "cannot get the disk space of the broker");

    const struct daemon_status_response *broker = response->message;
    rc = conn_server_error(broker->error_code, broker->error_message);
    int64_t reserve = 0;
    if (rc == 0 && shares_space(broker, path, status.st_dev, free_before))
        reserve = broker->disk_reserve_bytes;
    conn_response_free(&response);

    return rc < 0 ? rc : HEADROOM_RESERVES * reserve;
}
