/* SPDX-License-Identifier: Apache-2.0
 * Changes of the membership in the cluster model. Disks are lost, and an operator replaces those
 * brokers, drains and removes others, cancels drains, and recovers a lost quorum. The operator
 * proposes at random moments and checks nothing, so all safety must come from the rules.
 */
#include "sim/cluster/cluster.h"

#include <inttypes.h>

enum { RECOVER_AFTER_MS = 5000 }; /* without faults and without a controller */

bool
sim_is_revoked(const struct metadata_image *image, const struct sim_broker *b)
{
    for (int32_t i = 0; i < image->admission.revocation_count; i++)
        if (image->admission.revocations[i].raft_id == b->raft_id)
            return true;
    return false;
}

static bool
is_voter(const struct quorum_status *status, int32_t node)
{
    for (size_t i = 0; i < status->member_count; i++)
        if (status->members[i].node == node)
            return status->members[i].is_voter;
    return false;
}

static size_t
count_voters(const struct quorum_status *status)
{
    size_t count = 0;
    for (size_t i = 0; i < status->member_count; i++)
        count += status->members[i].is_voter;
    return count;
}

struct sim_broker *
sim_controller_changing_members(struct sim_cluster *c)
{
    struct quorum_status status;
    for (struct sim_broker *b = c->brokers + 1; b <= c->brokers + c->size; b++) {
        if (!b->process.quorum)
            continue;
        quorum_get_status(b->process.quorum, &status);
        if (status.controller != b->node)
            continue;
        uint32_t members = 0;
        for (size_t i = 0; i < status.member_count; i++)
            members |= (status.members[i].is_voter ? 2U : 1U) << 2 * status.members[i].node;
        bool has_changed = members != b->seen_members && b->seen_members != 0;
        b->seen_members = members;
        if (has_changed)
            return b;
    }
    return NULL;
}

/* ---- lost disks ------------------------------------------------------------------------------ */

/** Returns true if the loss of this disk would leave all committed metadata on a lasting broker. */
static bool
is_metadata_safe(const struct sim_broker *victim)
{
    const struct sim_cluster *c = victim->cluster;
    struct quorum_status status;
    bool has_copy = false;
    quorum_get_status(victim->process.quorum, &status);
    for (const struct sim_broker *b = c->brokers + 1; b <= c->brokers + c->size; b++) {
        const struct node_info *node = image_find_node(&c->image, b->node);
        if (!node)
            continue;
        /* One disk at a time: a replacement counts once it has caught up. */
        if (b->is_wiped || (b->raft_id != b->node && b->process.applied_index < c->index))
            return false;
        has_copy |= b != victim && node_may_vote(node) && !b->is_retiring &&
                    b->process.applied_index >= c->index &&
                    b->process.applied_index >= status.commit_index;
    }
    return has_copy;
}

void
sim_lose_disk(struct sim_broker *b)
{
    struct sim_cluster *c = b->cluster;
    const struct node_info *node = image_find_node(&c->image, b->node);
    /* The epochs of unregistered reboots would be lost with the disk, and used again. */
    if (!node || !b->process.is_registered || b->process.is_dying || node->boots != b->boots ||
        !is_metadata_safe(b))
        return;
    sim_trace(c->sim, "node %d loses its disk, with Raft id %" PRId64, b->node, b->raft_id);
    b->is_wiped = true;
    b->is_powered = false;
    sim_broker_kill(b, 0);
    b->page_lease_ms = b->last_applied_index = b->saved_index = 0;
    while (b->value_count > 0)
        buf_fini(&b->values[--b->value_count].value);
    for (int t = 0; t < TOPICS; t++) {
        const struct partition_info *p = sim_partition(c, t);
        sim_log_remove(&b->logs[t]);
        b->logs[t].has_loss = true; /* for the checks, until the controller knows */
        b->logs[t].is_damaged = p && nodes_contain(p->replicas, p->replica_count, b->node);
        c->topics[t].may_lose_consumed |= b->logs[t].is_damaged;
    }
}

bool
sim_may_start(struct sim_broker *b)
{
    const struct node_info *node = image_find_node(&b->cluster->image, b->node);
    if (b->is_wiped ? !node || node->raft_id == b->raft_id : b->raft_id == 0 && !node)
        return false;
    if (!b->is_wiped && b->raft_id != 0)
        return !b->knows_revocation; /* until then, a removed broker may disturb the others */
    for (int t = 0; t < TOPICS; t++)
        b->logs[t].has_loss = false;
    b->raft_id = node->raft_id;
    b->boots = 0;
    b->is_wiped = false;
    return true;
}

/* ---- the operator ---------------------------------------------------------------------------- */

static void
propose(struct sim_broker *via, struct metadata_record record)
{
    sim_broker_propose(via, &record, via->cluster->sim->now_ms + 1000);
}

static bool
needs_force(const struct sim_cluster *c, const struct node_info *node)
{
    for (int t = 0; t < TOPICS && !node->is_lost; t++)
        if (sim_partition(c, t) && partition_depends_on(sim_partition(c, t), node->id))
            return true;
    return false;
}

static void
replace(struct sim_broker *via, const struct node_info *node)
{
    uint8_t low = (uint8_t)node->raft_id, high = (uint8_t)(node->raft_id >> 8);
    const struct node_addresses addresses = {.key = {0, low, high},
        .host = "host",
        .port = node->id,
        .omitted_roles = node->addresses.omitted_roles};
    struct metadata_record record = {.type = METADATA_NODE_JOIN,
        .invitation = {2, low, high},
        .invite.uses = 1,
        .replicas = {{node->id}, 1},
        .addresses = &addresses};
    if (!image_find_invitation(&via->cluster->image, record.invitation))
        record.type = METADATA_NODE_INVITE;
    propose(via, record);
}

static void
retire(struct sim_broker *via, const struct node_info *node)
{
    struct metadata_record record = {.type = METADATA_NODE_REMOVE, .node = node->id};
    /* A drain is repeated once the broker is lost, so that its partitions start elsewhere. */
    if (!node->is_draining || (node->is_lost && sim_chance(via->cluster->sim, 50))) {
        record.type = METADATA_NODE_DRAIN;
        record.drain.mode = DRAIN_START_REDUCING;
    }
    propose(via, record);
}

/** Does what the handler of a drain does before it, and after a race with the operator. */
static void
lower_min_isr(struct sim_broker *via, const struct topic_image *topic)
{
    int32_t brokers = image_replica_node_count(&via->cluster->image);
    const char text[] = {(char)('0' + brokers), '\0'};
    const struct setting_change setting = {"min.insync.replicas", text, SETTING_OP_SET};
    if (topic && settings_int(&topic->settings, TOPIC_MIN_INSYNC_REPLICAS) > brokers)
        propose(via, (struct metadata_record){.type = METADATA_TOPIC_ALTER,
                         .id = topic->id,
                         .settings = &setting,
                         .setting_count = 1});
}

static bool
is_last_voter(const struct sim_cluster *c, const struct node_info *node)
{
    for (size_t i = 0; i < c->image.node_count; i++)
        if (&c->image.nodes[i] != node && node_may_vote(&c->image.nodes[i]))
            return false;
    return true;
}

void
sim_operate_members(struct sim_broker *via)
{
    struct sim_cluster *c = via->cluster;
    lower_min_isr(via, image_topic_at(&c->image, sim_pick(c->sim, TOPICS)));
    struct sim_broker *b = &c->brokers[sim_between(c->sim, 1, c->size)];
    const struct node_info *node = image_find_node(&c->image, b->node);
    if (!node || node->is_removing || node->raft_id != b->raft_id)
        return;
    if (c->is_calm && !node->is_draining) /* it may be the last broker that can take replicas */
        b->is_retiring = false;
    else if (!c->is_calm && sim_pick(c->sim, 1000) < c->retire_permille * (b->is_wiped ? 20 : 1))
        b->is_retiring = !b->is_retiring && c->brokers[c->size].raft_id != 0;
    if (b->is_wiped && needs_force(c, node))
        propose(via, (struct metadata_record){.type = METADATA_NODE_LOST, .node = node->id});
    else if (b->is_retiring && !(c->is_calm && b->is_wiped && sim_chance(c->sim, 10)))
        retire(via, node);
    else if (b->is_wiped)
        replace(via, node);
    else if (node->is_draining)
        propose(
            via, (struct metadata_record){
                     .type = METADATA_NODE_DRAIN, .node = node->id, .drain.mode = DRAIN_CANCEL});
    /* The last voter cannot be removed. */
    if (c->is_calm && b->is_retiring && (is_last_voter(c, node) || sim_pick(c->sim, 100) == 0))
        b->is_retiring = false;
}

void
sim_recover_quorum(struct sim_cluster *c)
{
    struct sim_broker *via = &c->brokers[sim_between(c->sim, 1, c->size)];
    struct quorum_status status;
    int32_t lost[NODES];
    size_t count = 0;
    bool has_lost_disk = false;
    for (int32_t node = 1; node <= c->size; node++) {
        if (!c->brokers[node].process.quorum)
            continue;
        quorum_get_status(c->brokers[node].process.quorum, &status);
        if (status.controller >= 0 || !c->is_calm)
            c->controller_ms = c->sim->now_ms;
    }
    if (c->sim->now_ms - c->controller_ms < RECOVER_AFTER_MS || !sim_broker_is_serving(via))
        return;
    quorum_get_status(via->process.quorum, &status);
    for (size_t i = 0; i < status.member_count; i++) {
        const struct quorum_member *member = &status.members[i];
        const struct sim_broker *b = &c->brokers[member->node];
        if (!member->is_connected && !b->is_wiped && image_find_node(&c->image, b->node))
            return;
        has_lost_disk |= b->is_wiped;
        if (!member->is_connected)
            lost[count++] = member->node;
    }
    if (count == 0 || !has_lost_disk) /* nothing else may cost the quorum */
        return;
    sim_trace(c->sim, "node %d recovers the quorum without node %d", via->node, lost[0]);
    quorum_recover(via->process.quorum, c->sim->now_ms, lost, count);
    via->process.tick_ms = 0;
}

/* ---- the end of a run ------------------------------------------------------------------------ */

const char *
sim_members_problem(const struct sim_cluster *c)
{
    struct quorum_status status;
    size_t wanted = 0, limit = (size_t)settings_int(&c->image.settings, BROKER_CLUSTER_VOTERS);
    for (const struct sim_broker *b = c->brokers + 1; b <= c->brokers + c->size; b++) {
        const struct node_info *node = image_find_node(&c->image, b->node);
        if (b->raft_id == 0 || (node && (b->is_wiped || node->is_draining)))
            return "a broker has not joined, or has not been replaced or removed";
        if (!node && b->process.quorum)
            return "a removed broker still runs";
        if (!node)
            continue;
        quorum_get_status(b->process.quorum, &status);
        if (!node_may_vote(node) && is_voter(&status, b->node))
            return "a broker votes without that role";
        wanted += node_may_vote(node) && wanted < limit;
    }
    return count_voters(&status) == (wanted == 4 ? 3 : wanted) ? NULL : "voters are missing";
}
