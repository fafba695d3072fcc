/* SPDX-License-Identifier: Apache-2.0
 * Starting, cancelling and completing the reassignment of a partition.
 * reassignment.h describes the steps; see also "moving replicas" in docs/design/replication.md.
 */
#include "metadata/reassignment.h"

#include "base/check.h"
#include "base/err.h"
#include "base/math.h"
#include "base/programs.h"
#include "metadata/comparison.h"
#include "metadata/image_internal.h"

#include <inttypes.h>
#include <string.h>

static struct replica_assignment
first_replicas(const struct partition_info *p, int32_t count)
{
    struct replica_assignment list = {.count = count};
    memcpy(list.nodes, p->replicas, (size_t)count * sizeof list.nodes[0]);
    return list;
}

struct replica_assignment
reassignment_result(const struct partition_info *p)
{
    return p->target.count > 0 ? p->target : first_replicas(p, p->replica_count);
}

struct replica_assignment
reassignment_origin(const struct partition_info *p)
{
    return first_replicas(p, p->target.count > 0 ? p->original_count : p->replica_count);
}

bool
assignments_equal(const struct replica_assignment *a, const struct replica_assignment *b)
{
    return a->count == b->count &&
           memcmp(a->nodes, b->nodes, (size_t)a->count * sizeof a->nodes[0]) == 0;
}

bool
reassignment_can_be_cancelled(const struct metadata_image *image, const struct topic_image *topic,
    const struct partition_info *p)
{
    for (int32_t i = 0; i < p->original_count; i++)
        if (!node_accepts_replicas(image_find_node(image, p->replicas[i])))
            return false;
    return p->target.count > 0 &&
           !(topic_name_is_internal(topic->name) && p->target.count > p->original_count);
}

/* ---- completion ------------------------------------------------------------------------------ */

int32_t
reassignment_next_leader(const struct partition_info *p, int32_t min_isr)
{
    int32_t leader = -1, in_target = 0, in_origin = 0;

    /* Every new replica must be in sync. An old one that stays may be down; otherwise a dead broker
     * could never be drained while another is down too. */
    for (int32_t i = 0; i < p->target.count; i++) {
        int32_t node = p->target.nodes[i];
        bool is_in_sync = nodes_contain(p->isr, p->isr_count, node);
        if (!is_in_sync && !nodes_contain(p->replicas, p->original_count, node))
            return -1;
        if (is_in_sync && in_target++ == 0)
            leader = node;
    }

    /* The move must not leave a smaller ISR than the old replicas have, or than min_isr, unless the
     * target itself is smaller. */
    for (int32_t i = 0; i < p->original_count; i++)
        in_origin += nodes_contain(p->isr, p->isr_count, p->replicas[i]);
    int32_t needed = min_i32(in_origin > min_isr ? in_origin : min_isr, p->target.count);
    return in_target >= needed ? leader : -1;
}

/** Keeps those of `nodes` that are in `replicas`, in that order. Returns their number. */
static int32_t
restrict_list(int32_t *nodes, int32_t count, const struct replica_assignment *replicas)
{
    struct replica_assignment kept = {0};
    for (int32_t i = 0; i < replicas->count; i++)
        if (nodes_contain(nodes, count, replicas->nodes[i]))
            kept.nodes[kept.count++] = replicas->nodes[i];
    memcpy(nodes, kept.nodes, sizeof kept.nodes);
    return kept.count;
}

/** Replaces the replicas, and adapts all lists and sets that refer to them. */
static void
set_replicas(struct partition_info *p, const struct replica_assignment *replicas)
{
    const struct partition_info old = *p;
    memset(p->replicas, 0, sizeof p->replicas);
    memcpy(p->replicas, replicas->nodes, (size_t)replicas->count * sizeof p->replicas[0]);
    p->replica_count = replicas->count;

    p->isr_count = restrict_list(p->isr, p->isr_count, replicas);
    p->eligible_count = restrict_list(p->eligible, p->eligible_count, replicas);
    p->adding_count = restrict_list(p->adding, p->adding_count, replicas);
    comparison_renumber(p, &old);
    MUST(p->isr_count > 0);
}

static void
adopt_target(struct partition_info *p)
{
    set_replicas(p, &p->target);
    p->target = (struct replica_assignment){0};
    p->original_count = 0;
}

void
reassignment_complete(struct partition_info *p)
{
    MUST(nodes_contain(p->target.nodes, p->target.count, p->leader));
    MUST(p->eligible_count == 0);
    adopt_target(p);
}

/* ---- starting and cancelling ----------------------------------------------------------------- */

/** A broker that takes no replicas may keep one that it has, but not get one. */
static int
check_target(const struct metadata_image *image, const struct partition_info *p,
    const struct replica_assignment *target)
{
    for (int32_t i = 0; i < target->count; i++) {
        const struct node_info *node = image_find_node(image, target->nodes[i]);
        if (!node)
            return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
                "broker %" PRId32 " is not part of the cluster", target->nodes[i]);
        if (nodes_contain(target->nodes, i, node->id))
            return err_set(
                BUS_ERR_INVALID_REPLICA_ASSIGNMENT, "broker %" PRId32 " is listed twice", node->id);
        if (!node_accepts_replicas(node) && !nodes_contain(p->replicas, p->replica_count, node->id))
            return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
                "broker %" PRId32 " is draining or has no replica role: choose another", node->id);
    }
    return 0;
}

/**
 * Lists the replicas for the time of the move. Those of an earlier target that have never been in
 * sync are dropped at once, since nothing depends on them.
 */
static int
combine(const struct partition_info *p, const struct replica_assignment *target,
    struct replica_assignment *all)
{
    *all = reassignment_origin(p);
    for (int32_t i = all->count; i < p->replica_count; i++)
        if (nodes_contain(target->nodes, target->count, p->replicas[i]) ||
            !nodes_contain(p->adding, p->adding_count, p->replicas[i]))
            all->nodes[all->count++] = p->replicas[i];

    for (int32_t i = 0; i < target->count; i++) {
        if (nodes_contain(all->nodes, all->count, target->nodes[i]))
            continue;
        if (all->count == CLUSTER_REPLICAS_MAX)
            return err_set(BUS_ERR_INVALID_REPLICA_ASSIGNMENT,
                "the old and the new replicas together must not exceed %d: move fewer at a time",
                CLUSTER_REPLICAS_MAX);
        all->nodes[all->count++] = target->nodes[i];
    }
    return 0;
}

/**
 * Starts a leader epoch if a replica is gone, so that the leader forgets it, or if the log becomes
 * replicated, so that its clients attach again.
 */
static void
update_leader(
    const struct metadata_image *image, const struct partition_info *old, struct partition_info *p)
{
    bool has_removed = false;
    for (int32_t i = 0; i < old->replica_count; i++)
        has_removed |= !nodes_contain(p->replicas, p->replica_count, old->replicas[i]);
    p->leader_epoch += has_removed || (old->replica_count == 1 && p->replica_count > 1);

    /* Only an unreplicated partition keeps a leader that is fenced. */
    if (p->replica_count == 1)
        p->leader = p->replicas[0];
    else if (p->leader >= 0 && image_find_node(image, p->leader)->is_fenced)
        p->leader = -1;
}

/**
 * Starts or redirects the reassignment of a partition. An empty `requested` cancels it, which is a
 * move back to the original replicas.
 */
static int
reassign(const struct metadata_delta *delta, struct partition_info *p,
    const struct replica_assignment *requested)
{
    const struct partition_info old = *p;
    struct replica_assignment origin = reassignment_origin(p), all;
    bool is_cancel = requested->count == 0;
    const struct replica_assignment *target = is_cancel ? &origin : requested;
    if (is_cancel && p->target.count == 0)
        return 0; /* it has just ended */

    int rc = check_target(delta->image, p, target);
    if (rc == 0)
        rc = combine(p, target, &all);
    if (rc < 0)
        return rc;

    set_replicas(p, &all);
    for (int32_t i = 0; i < all.count; i++)
        if (!nodes_contain(old.replicas, old.replica_count, all.nodes[i]))
            p->adding[p->adding_count++] = all.nodes[i];

    p->target = *target;
    p->target.count = restrict_list(p->target.nodes, target->count, target); /* zeroes the tail */
    p->original_count = origin.count;
    update_leader(delta->image, &old, p);

    /* The leader completes a move that adds or removes a replica, or that needs a handover. A move
     * that only reorders the replicas and keeps the leader is complete at once. The leader is also
     * kept by a cancellation, and if too few replicas are in sync for a handover (-1). */
    int32_t leader = reassignment_next_leader(p, partition_min_isr(&delta->topic->settings, p));
    if (all.count == origin.count && all.count == target->count &&
        (is_cancel || leader < 0 || leader == p->leader))
        adopt_target(p);

    p->partition_epoch++;
    return 0;
}

static int32_t
lowest_factor(const struct partition_info *partitions, int32_t count)
{
    int32_t factor = CLUSTER_REPLICAS_MAX;
    for (int32_t i = 0; i < count; i++)
        factor = min_i32(factor, reassignment_result(&partitions[i]).count);
    return factor;
}

/** Lowers the minimum of an internal topic, which follows the size of the cluster. */
static int
adjust_min_isr(struct metadata_delta *delta, int32_t old_factor, int32_t factor)
{
    if (factor >= old_factor || !topic_name_is_internal(delta->next->name))
        return 0;

    struct settings *settings = &delta->next->settings;
    int64_t min_isr = settings_int(settings, TOPIC_MIN_INSYNC_REPLICAS);
    if (min_isr <= 1 || min_isr < factor)
        return 0;

    bool restores_default = min_isr == 2 && settings_is_set(settings, TOPIC_MIN_INSYNC_REPLICAS);
    return settings_alter(settings, TOPIC_MIN_INSYNC_REPLICAS,
        restores_default ? SETTING_OP_DELETE : SETTING_OP_SET, "1");
}

int
reassignment_prepare(const struct metadata_record *record, struct metadata_delta *delta,
    struct partition_info *partitions)
{
    const struct topic_image *topic = delta->topic;
    for (size_t i = 0; i < record->partition_count; i++) {
        const struct partition_change *change = &record->partitions[i];
        if (!image_find_partition(topic, change->partition))
            return err_set(BUS_ERR_UNKNOWN_TOPIC_OR_PARTITION, "topic %s has no partition %" PRId32,
                topic->name, change->partition);

        /* Skip a move that was planned for an older state of the partition. */
        struct partition_info *p = &partitions[change->partition];
        if (change->partition_epoch >= 0 && change->partition_epoch != p->partition_epoch)
            continue;
        int rc = reassign(delta, p, &change->isr);
        if (rc < 0)
            return err_prefix(rc, "topic %s partition %" PRId32, topic->name, change->partition);
    }

    int rc = adjust_min_isr(delta, lowest_factor(topic->partitions, topic->partition_count),
        lowest_factor(partitions, topic->partition_count));

    /* A lower factor can lower the minimum ISR. An ISR that now suffices will commit records that
     * the eligible replicas lack, so they stop being candidates. During a recovery they stay; see
     * set_isr() in election.c. */
    for (struct partition_info *p = partitions; p < partitions + topic->partition_count; p++) {
        if (p->eligible_count == 0 || p->comparison.recovering ||
            p->isr_count < partition_min_isr(&delta->next->settings, p))
            continue;

        comparison_end(p);
        memset(p->eligible, 0, sizeof p->eligible);
        p->eligible_count = 0;
        p->partition_epoch++;
    }

    return rc;
}
