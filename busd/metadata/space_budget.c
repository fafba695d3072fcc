/* SPDX-License-Identifier: Apache-2.0
 * Decides whether a new replica fits on a broker.
 * See "moving replicas" in docs/design/replication.md.
 */
#include "metadata/space_budget.h"

#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "base/programs.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MIB = 1 << 20 };

/*
 * What a broker keeps free, in multiples of its reserve. Below two, it is short of space: health
 * warns, and data.full.policy may delete records. A move that only balances is not worth coming
 * near that, since the partition may still grow.
 */
static const int64_t kept_reserves[] = {[MOVE_REQUESTED] = 2, [MOVE_BALANCES] = 4};

/* The limits of reported values, with which no sum over all partitions overflows. */
static const int64_t replica_bytes_max = INT64_C(1) << 42;
static const int64_t free_bytes_max = INT64_C(1) << 59;

enum storage_medium
topic_medium(const struct topic_image *topic)
{
    bool in_memory = settings_int(&topic->settings, TOPIC_STORAGE_TYPE) == TOPIC_STORAGE_MEMORY;
    return in_memory ? MEDIUM_MEMORY : MEDIUM_DISK;
}

/* ---- the reports ----------------------------------------------------------------------------- */

static int
compare_replicas(const void *left, const void *right)
{
    const struct broker_space_result_replica *a = left, *b = right;
    int order = memcmp(&a->topic_id, &b->topic_id, sizeof a->topic_id);
    return order ? order : (a->partition > b->partition) - (a->partition < b->partition);
}

static void
limit_bytes(int64_t *bytes, int64_t max)
{
    *bytes = min_i64(max_i64(*bytes, 0), max);
}

/** Returns the index of a broker that has reported, or -1. */
static int
find_broker(const struct space_budget *budget, int32_t node)
{
    for (size_t i = 0; i < budget->count; i++)
        if (budget->brokers[i].node == node)
            return (int)i;
    return -1;
}

void
space_budget_add_report(
    struct space_budget *budget, int32_t node, const struct broker_space_result *report)
{
    MUST(budget->count < CLUSTER_NODES_MAX && find_broker(budget, node) < 0);
    struct broker_budget *broker = &budget->brokers[budget->count++];
    *broker = (struct broker_budget){.node = node, .report = *report};

    limit_bytes(&broker->report.disk_free, free_bytes_max);
    limit_bytes(&broker->report.disk_reserve, free_bytes_max);
    limit_bytes(&broker->report.memory_free, free_bytes_max);
    limit_bytes(&broker->report.memory_reserve, free_bytes_max);
    for (int32_t i = 0; i < report->replicas_count; i++)
        limit_bytes(&report->replicas[i].bytes, replica_bytes_max);

    if (report->replicas_count > 0)
        qsort(report->replicas, (size_t)report->replicas_count, sizeof *report->replicas,
            compare_replicas);
}

bool
space_budget_has_report(const struct space_budget *budget, int32_t node)
{
    return find_broker(budget, node) >= 0;
}

/** Returns the size that a broker has reported for its replica, or -1. */
static int64_t
replica_bytes(const struct space_budget *budget, int32_t node, const struct topic_image *topic,
    int32_t partition)
{
    int index = find_broker(budget, node);
    const struct broker_space_result *report = index < 0 ? NULL : &budget->brokers[index].report;
    if (!report || report->replicas_count <= 0)
        return -1;

    const struct broker_space_result_replica key = {.topic_id = topic->id, .partition = partition};
    const struct broker_space_result_replica *found = bsearch(
        &key, report->replicas, (size_t)report->replicas_count, sizeof key, compare_replicas);
    return found ? found->bytes : -1;
}

int64_t
space_budget_partition_bytes(
    const struct space_budget *budget, const struct topic_image *topic, int32_t partition)
{
    /* Replicas compact and delete at different times, and any in-sync one may become the source. */
    const struct partition_info *p = &topic->partitions[partition];
    int64_t bytes = -1;
    for (int32_t i = 0; i < p->isr_count; i++)
        bytes = max_i64(bytes, replica_bytes(budget, p->isr[i], topic, partition));
    return bytes;
}

/* ---- claims ---------------------------------------------------------------------------------- */

static void
claim(struct space_budget *budget, int32_t node, const struct topic_image *topic, int64_t bytes)
{
    int index = find_broker(budget, node);
    if (index >= 0 && bytes > 0)
        budget->brokers[index].claimed[topic_medium(topic)] += bytes;
}

static void
claim_copies_of_partition(
    struct space_budget *budget, const struct topic_image *topic, int32_t partition)
{
    const struct partition_info *p = &topic->partitions[partition];
    int64_t bytes = space_budget_partition_bytes(budget, topic, partition);

    /* A replica outside the ISR is about to get what it lacks. It may be part of a move, or belong
     * to a broker that was down or has been replaced. */
    for (int32_t i = 0; i < p->replica_count; i++) {
        int32_t node = p->replicas[i];
        if (!nodes_contain(p->isr, p->isr_count, node))
            claim(budget, node, topic,
                bytes - max_i64(replica_bytes(budget, node, topic, partition), 0));
    }
}

void
space_budget_claim_copies(struct space_budget *budget, const struct metadata_image *image)
{
    const struct topic_image *topic;
    for (size_t t = 0; (topic = image_topic_at(image, t)); t++)
        for (int32_t i = 0; i < topic->partition_count; i++)
            claim_copies_of_partition(budget, topic, i);
}

int64_t
space_budget_room(const struct space_budget *budget, int32_t node, enum storage_medium medium,
    enum move_reason reason)
{
    int index = find_broker(budget, node);
    if (index < 0)
        return -1;

    /* The replicas that leave a broker free nothing yet: the new ones may arrive first. */
    const struct broker_budget *broker = &budget->brokers[index];
    const struct broker_space_result *report = &broker->report;
    int64_t free_bytes = medium == MEDIUM_DISK ? report->disk_free : report->memory_free;
    int64_t reserve = medium == MEDIUM_DISK ? report->disk_reserve : report->memory_reserve;
    return free_bytes - kept_reserves[reason] * reserve - broker->claimed[medium];
}

int
space_budget_check(
    const struct space_budget *budget, int32_t node, enum storage_medium medium, int64_t bytes)
{
    int64_t room = space_budget_room(budget, node, medium, MOVE_REQUESTED);
    if (bytes <= 0 || bytes <= room)
        return 0;

    if (!space_budget_has_report(budget, node))
        return err_set(BUS_ERR_DISK_FULL,
            "broker %" PRId32 " would need space for new replicas, but is down or has not reported "
            "how much it has: try again when '" BUSCTL " cluster status' shows no error",
            node);

    char copies[80] = "";
    int64_t claimed = budget->brokers[find_broker(budget, node)].claimed[medium];
    if (claimed >= MIB)
        snprintf(copies, sizeof copies, " besides the %" PRId64 " MiB of its other moves",
            claimed / MIB);
    return err_set(BUS_ERR_DISK_FULL,
        "broker %" PRId32 " would need %" PRId64 " MiB of %s for new replicas, but can spare only "
        "%" PRId64 " MiB%s: add space or a broker, or lower the retention of topics",
        node, (bytes + MIB - 1) / MIB, medium == MEDIUM_DISK ? "disk space" : "shared memory",
        max_i64(room, 0) / MIB, copies);
}

int
space_budget_claim_move(struct space_budget *budget, const struct topic_image *topic,
    int32_t partition, const struct replica_assignment *target)
{
    const struct partition_info *p = &topic->partitions[partition];
    int64_t bytes = space_budget_partition_bytes(budget, topic, partition);

    int rc = 0;
    for (int32_t i = 0; rc == 0 && i < target->count; i++)
        if (!nodes_contain(p->replicas, p->replica_count, target->nodes[i]) &&
            space_budget_has_report(budget, target->nodes[i]))
            rc = space_budget_check(budget, target->nodes[i], topic_medium(topic), bytes);

    for (int32_t i = 0; rc == 0 && i < target->count; i++)
        if (!nodes_contain(p->replicas, p->replica_count, target->nodes[i]))
            claim(budget, target->nodes[i], topic, bytes);
    return rc;
}
