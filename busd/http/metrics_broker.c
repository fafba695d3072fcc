/* SPDX-License-Identifier: Apache-2.0
 * The metrics of the process, the broker and its view of the cluster.
 */
#include "http/metrics_page.h"

#include "api/request/placement.h"
#include "api/request/request.h"
#include "api/status/health.h"
#include "base/clock.h"
#include "base/math.h"
#include "controller/controller.h"
#include "coordinator/txn/txns.h"
#include "metastore/metastore.h"
#include "partition/log_cache.h"
#include "storage/manager/reclaim.h"
#include "storage/shm/shm_dir.h"

#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

void
metrics_put_header(struct buf *out, enum metric metric)
{
    const struct metric_def *def = &metric_defs[metric];
    buf_printf(
        out, "# HELP %s %s\n# TYPE %s %s\n", def->name, def->description, def->name, def->type);
}

/* These fill in `values`, which is indexed by enum metric. NAN means unknown. */

static void
read_process(const struct api *api, double *values)
{
    /* Computed once, because a start time that changes looks like a restart. */
    static int64_t start_wall_ms;
    if (start_wall_ms == 0)
        start_wall_ms = clock_wall_ms() - (clock_mono_ms() - api->started_ms);
    values[METRIC_START_TIME] = (double)start_wall_ms / 1e3;

    struct timespec cpu;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpu);
    values[METRIC_CPU_TIME] = (double)cpu.tv_sec + (double)cpu.tv_nsec / 1e9;

    long long size, resident;
    FILE *file = fopen("/proc/self/statm", "re");
    bool is_known = file && fscanf(file, "%lld %lld", &size, &resident) == 2;
    values[METRIC_RESIDENT_MEMORY] = is_known ? (double)(resident * sysconf(_SC_PAGESIZE)) : NAN;
    if (file)
        fclose(file);
}

static void
read_space(const char *path, double *size, double *available)
{
    struct statvfs fs;
    bool is_known = statvfs(path, &fs) == 0;
    *size = is_known ? (double)fs.f_blocks * (double)fs.f_frsize : NAN;
    *available = is_known ? (double)fs.f_bavail * (double)fs.f_frsize : NAN;
}

static void
read_data_space(struct log_manager *manager, double *values)
{
    struct disk_report report = log_manager_disk_report(manager);
    const struct space_status *space = &report.space;
    values[METRIC_DATA_USED] = (double)space->used;
    values[METRIC_DATA_CAPACITY] = (double)space->capacity;
    values[METRIC_DATA_AVAILABLE] = (double)max_i64(space->available, 0);
    values[METRIC_DATA_FULL_IN] = space->full_in_ms < 0 ? -1 : (double)space->full_in_ms / 1e3;
    values[METRIC_DATA_DELETED_EARLY] = (double)report.deleted_early_bytes;
}

/** Returns the largest difference between the wall clock of this broker and that of another. */
static int64_t
clock_skew_ms(const struct quorum_status *quorum, int32_t local_node)
{
    const struct quorum_member *members = quorum->members, *end = members + quorum->member_count;
    int64_t skew_ms = 0;
    for (const struct quorum_member *own = members; own < end; own++)
        for (const struct quorum_member *at = members; own->node == local_node && at < end; at++)
            if (own->has_wall && at->has_wall && !at->lacks_roles)
                skew_ms = max_i64(skew_ms, llabs(wall_offset_distance_ms(own->wall, at->wall)));
    return skew_ms;
}

static void
read_cluster(const struct api *api, double *values)
{
    const struct controller *controller = api->deps.controller;
    const struct metadata_image *image = &controller->image;
    struct quorum_status quorum;
    controller_status(controller, &quorum);
    values[METRIC_HAS_CONTROLLER] = quorum.controller >= 0;
    values[METRIC_IS_CONTROLLER] = quorum.controller == image->local_node;
    values[METRIC_CONTROLLER_ELECTIONS] = (double)quorum.term;
    values[METRIC_CLOCK_SKEW] = (double)clock_skew_ms(&quorum, image->local_node) / 1e3;

    values[METRIC_BROKERS] = (double)image->node_count;
    for (size_t i = 0; i < image->node_count; i++) {
        values[METRIC_FENCED_BROKERS] += image->nodes[i].is_fenced;
        values[METRIC_ABSENT_WITHOUT_ROLES] +=
            placement_is_absent_without_roles(api, &image->nodes[i]);
    }

    values[METRIC_PARTITIONS] = (double)image->partition_total;
    for (size_t i = 0; i < image->topic_count; i++) {
        const struct topic_image *topic = image_topic_at(image, i);
        for (int32_t k = 0; k < topic->partition_count; k++) {
            const struct partition_info *partition = &topic->partitions[k];
            bool has_leader = image_leader(image, partition) >= 0;
            values[METRIC_OFFLINE] += !has_leader;
            values[METRIC_UNDER_MIN_ISR] += has_leader && !image_has_min_isr(topic, partition);
            values[METRIC_UNDER_REPLICATED] +=
                partition->isr_count < partition->replica_count - partition->adding_count;
        }
    }
}

static void
read_transactions(const struct txns *txns, double *values)
{
    int64_t now_ms = txn_now_ms(&txns->deps), oldest_ms = now_ms;
    for (const struct txn_entry *e = txns->coordinator.active; e; e = e->next) {
        if (!txn_is_unfinished(&e->txn))
            continue;
        values[METRIC_TXN_OPEN]++;
        oldest_ms = min_i64(oldest_ms, e->opened_ms);
    }
    values[METRIC_TXN_OLDEST_AGE] = (double)(now_ms - oldest_ms) / 1e3;
}

static void
put_samples(
    struct http_request *r, enum metric metric, double value, const struct health_report *health)
{
    const struct api_deps *deps = &r->api->deps;
    const char *name = metric_defs[metric].name;
    switch (metric) {
    case METRIC_BUILD_INFO:
        buf_printf(&r->body, "%s{version=\"%s\"} 1\n", name, deps->version);
        return;
    case METRIC_BROKER_INFO:
        buf_printf(&r->body, "%s{broker=\"%" PRId32 "\",cluster_id=\"%s\"} 1\n", name,
            controller_node_id(deps->controller),
            metastore_identity(deps->controller->metastore)->cluster_id);
        return;
    case METRIC_HEALTH_PROBLEM:
        for (size_t i = 0; i < health->count; i++)
            buf_printf(&r->body, "%s{check=\"%s\",class=\"%s\",severity=\"%s\"} 1\n", name,
                health->problems[i].check, health_class_name(health->problems[i].problem_class),
                health_severity_name(health->problems[i].severity));
        return;
    case METRIC_REQUEST_DURATION:
    case METRIC_REQUEST_ERRORS:
    case METRIC_FLUSH_DURATION:
        metrics_put_recorded(&r->body, metric);
        return;
    default:
        if (!isnan(value))
            buf_printf(&r->body, "%s %.15g\n", name, value);
    }
}

int
metrics_put_broker(struct http_request *r)
{
    const struct api_deps *deps = &r->api->deps;
    struct health_report health;
    struct arena arena;
    arena_init(&arena, HTTP_BODY_BYTES_MAX);
    int rc = health_check(r->api, r->session, &arena, &health);
    if (rc < 0) {
        arena_fini(&arena);
        return rc;
    }

    double values[METRIC_COUNT];
    for (int i = 0; i < METRIC_COUNT; i++)
        values[i] = (double)metrics_get((enum metric)i);
    values[METRIC_HEALTH_STATUS] = health.severity;
    values[METRIC_CONNECTIONS] = deps->ops->connections(deps->context);
    values[METRIC_OPEN_PARTITIONS] = deps->cache->count;

    read_process(r->api, values);
    read_space(deps->data_dir, &values[METRIC_DISK_SIZE], &values[METRIC_DISK_AVAILABLE]);
    read_data_space(deps->manager, values);
    read_space(SHM_DIR_PARENT, &values[METRIC_SHM_SIZE], &values[METRIC_SHM_AVAILABLE]);
    read_cluster(r->api, values);
    read_transactions(deps->txns, values);

    /* metrics.def lists the metrics of the whole broker first. */
    bool sees_broker = http_may_describe(r, ACL_CLUSTER, ACL_CLUSTER_NAME);
    enum metric metric = 0;
    for (; metric_defs[metric].scope <= METRIC_OF_BROKER; metric++) {
        metrics_put_header(&r->body, metric);
        if (sees_broker || metric_defs[metric].scope == METRIC_OF_ANY)
            put_samples(r, metric, values[metric], &health);
    }

    arena_fini(&arena);
    return (int)metric;
}
