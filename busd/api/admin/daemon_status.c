/* SPDX-License-Identifier: Apache-2.0
 * DaemonStatus: reports busd's version, uptime and resource usage.
 */
#include "api/request/handlers.h"
#include "controller/controller.h"
#include "metastore/metastore.h"
#include "partition/log_cache.h"
#include "storage/manager/reclaim.h"

#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

/**
 * Returns busd's private resident memory, or -1 if unavailable. This excludes mapped logs, which
 * belong to the page cache, and shared memory.
 */
static int64_t
memory_bytes(void)
{
    char text[128];
    long long all, resident, shared;
    int fd = open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return -1;
    ssize_t length = read(fd, text, sizeof text - 1);
    close(fd);

    text[length > 0 ? length : 0] = '\0';
    if (sscanf(text, "%lld %lld %lld", &all, &resident, &shared) != 3 || shared > resident)
        return -1;
    return (int64_t)(resident - shared) * sysconf(_SC_PAGESIZE);
}

/** Adds the figures from which a client computes bus_disk_headroom(). */
static void
describe_disk(const struct api_deps *deps, struct daemon_status_response *out)
{
    struct stat status;
    if (stat(deps->data_dir, &status) == 0)
        out->disk_device = (int64_t)status.st_dev;

    struct space_status space = log_manager_disk_report(deps->manager).space;
    out->disk_free_bytes = space.free;
    out->disk_reserve_bytes = space.reserve;
}

int
handle_daemon_status(struct api_request *r)
{
    const struct api_deps *w = &r->api->deps;
    struct daemon_status_response *out = r->response;
    out->version = w->version;
    out->data_dir = w->data_dir;
    out->cluster_id = metastore_identity(w->controller->metastore)->cluster_id;
    out->node_id = controller_node_id(w->controller);
    out->uptime_ms = request_now_ms(r) - r->api->started_ms;
    out->partitions = (int32_t)request_cluster(r)->partition_total;
    out->open_partitions = r->api->deps.cache->count;
    out->connections = w->ops->connections(w->context);
    out->listeners = w->ops->listeners(w->context);
    out->memory_bytes = memory_bytes();
    describe_disk(w, out);
    return HANDLED_DONE;
}
