/* SPDX-License-Identifier: Apache-2.0
 * Changes of the membership. The operator proposes the record of a join in place of the broker that
 * joins, since the request for it needs TLS.
 */
#include "sim/cluster/operator/members.h"

#include "raft/quorum.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/machine/network.h"
#include "sim/cluster/operator/proposal.h"

#include <string.h>

enum { RECOVER_AFTER_MS = 5000 }; /* without faults and without a controller */

static struct member {
    int64_t raft_id;       /* of the last broker that was installed on the host, or 0 */
    int64_t applied_index; /* when it last ran */
    uint8_t omitted_roles;
    bool is_retiring; /* the operator wants to remove it */
} members[NODES];

static uint32_t retire_permille; /* how readily the operator drains a broker, or cancels that */
static int64_t join_index;       /* of the metadata when the last broker had joined */
static int64_t controller_ms;    /* when there last was a controller, or a fault could strike */

static const struct node_info *
find_node(int32_t node)
{
    return image_find_node(sim_metadata(), node);
}

static bool
is_wiped(int32_t node)
{
    return members[node].raft_id != 0 && sim_broker_identity(node)->raft_id == 0;
}

static int64_t
applied_index(int32_t node)
{
    return sim_broker(node) ? sim_broker(node)->controller->applied_index : 0;
}

/** Returns the addresses of the next broker on a host, which has a new key. */
static struct node_addresses
next_addresses(int32_t node)
{
    struct node_addresses addresses = {.key = {(uint8_t)node},
        .host = "host",
        .port = node,
        .omitted_roles = members[node].omitted_roles};
    memcpy(addresses.key + 1, &members[node].raft_id, sizeof members[node].raft_id);
    return addresses;
}

static void
install(int32_t node, int64_t raft_id)
{
    sim_broker_install(node, &(struct sim_identity){raft_id, next_addresses(node)});
    members[node].raft_id = raft_id;
    join_index = sim_metadata_index();
}

void
sim_members_init(void)
{
    retire_permille = random_chance(40) ? 0 : 8U << random_below(4);
    if (random_chance(30) && !cluster.has_one_bad_host && !cluster.is_mixed && cluster.size > 1) {
        struct member *special = &members[random_between(2, cluster.size)];
        special->omitted_roles = (uint8_t)random_between(1, NODE_ROLES_ALL);
    }
    install(1, 1);
}

bool
sim_members_have_joined(void)
{
    return members[cluster.size].raft_id != 0;
}

/* ---- lost disks ------------------------------------------------------------------------------ */

bool
sim_members_can_lose_disk(int32_t victim)
{
    struct quorum_status status;
    bool has_copy = false;
    /* The epochs of unregistered reboots would be lost with the disk, and used again. */
    const struct controller *controller =
        sim_broker(victim) ? sim_broker(victim)->controller : NULL;
    if (!controller || !find_node(victim) || !controller_is_registered(controller) ||
        find_node(victim)->boots != controller->image.local_boots)
        return false;

    controller_status(controller, &status);
    for (int32_t node = 1; node <= cluster.size; node++) {
        bool is_current = applied_index(node) >= sim_metadata_index();
        if (!find_node(node))
            continue;
        /* One disk at a time, and only if the others know each other, so that they can connect. */
        if (is_wiped(node) || members[node].applied_index < join_index ||
            (members[node].raft_id != node && !is_current))
            return false;

        has_copy |= node != victim && node_may_vote(find_node(node)) &&
                    !members[node].is_retiring && is_current &&
                    applied_index(node) >= status.commit_index;
    }
    return has_copy;
}

/*
 * Recovers the quorum through `via`, if all absent members have lost their disks or been removed.
 */
static void
recover_quorum(int32_t via)
{
    struct quorum_status status;
    int32_t lost[NODES];
    size_t count = 0;
    bool has_lost_disk = false;

    controller_status(sim_broker(via)->controller, &status);
    for (size_t i = 0; i < status.member_count; i++) {
        int32_t node = status.members[i].node;
        bool is_absent = !status.members[i].is_connected && node != via;
        if (is_absent && !is_wiped(node) && find_node(node))
            return;
        has_lost_disk |= is_wiped(node);
        if (is_absent)
            lost[count++] = node;
    }

    if (count == 0 || !has_lost_disk) /* nothing else may cost the quorum */
        return;

    /* The error of the command advises this. A broker that was cut off may not know of its removal,
     * but the operator does. */
    if (!find_node(via) || (status.may_be_removed && !status.has_quorum)) {
        SIM_TRACE("node %d is being removed, and is stopped permanently", via);
        sim_broker_wipe(via);
        return;
    }

    SIM_TRACE("node %d recovers the quorum without node %d", via, lost[0]);
    controller_recover(sim_broker_enter(via)->controller, lost, count);
    sim_broker_leave();
}

/** Returns true if a running broker knows the key of no other member, and so accepts none. */
static bool
knows_no_member(int32_t node)
{
    const struct metadata_image *image = sim_metadata();
    size_t others = 0;
    for (const struct node_info *n = image->nodes; n < image->nodes + image->node_count; n++) {
        if (n->id != node && sim_network_knows(node, n->id, n->addresses.key))
            return false;
        others += n->id != node;
    }

    /* One that had the keys from the metadata must have passed them to its transport. */
    return others > 0 && applied_index(node) < join_index;
}

void
sim_members_step(void)
{
    struct quorum_status status = {.controller = -1};
    for (int32_t node = 1; node <= cluster.size; node++) {
        const struct node_info *info = find_node(node);
        if (info && info->raft_id != members[node].raft_id)
            install(node, info->raft_id);
        if (sim_broker(node))
            members[node].applied_index = applied_index(node);
        if (cluster.is_calm && sim_broker(node))
            controller_status(sim_broker(node)->controller, &status);
        if (status.controller >= 0 || !cluster.is_calm)
            controller_ms = sim_now();
    }

    int32_t via = random_node();
    if (sim_now() - controller_ms >= RECOVER_AFTER_MS && sim_broker_is_serving(via))
        recover_quorum(via);

    bool is_absent = !find_node(via) || find_node(via)->is_fenced;
    if (cluster.is_calm && sim_broker(via) && is_absent && knows_no_member(via)) {
        SIM_TRACE("node %d knows no member, and is stopped or replaced, as busd(8) advises", via);
        sim_broker_wipe(via);
    }
}

/* ---- joining and leaving --------------------------------------------------------------------- */

/* Takes the next step of a join: first the invitation, and in a later call the join itself. */
static void
admit(int32_t via, int32_t node)
{
    const struct node_addresses addresses = next_addresses(node);
    struct metadata_record record = {.type = METADATA_NODE_JOIN,
        .invite.uses = 1,
        .replicas = {{node}, is_wiped(node)},
        .addresses = &addresses};
    memcpy(record.invitation, addresses.key, sizeof record.invitation);

    if (!image_find_invitation(sim_metadata(), record.invitation))
        record.type = METADATA_NODE_INVITE;
    sim_propose(via, &record);
}

static bool
needs_force(const struct node_info *node)
{
    const struct topic_image *topic;
    for (size_t t = 0; !node->is_lost && (topic = image_topic_at(sim_metadata(), t)); t++)
        for (int32_t i = 0; i < topic->partition_count; i++)
            if (partition_depends_on(&topic->partitions[i], node->id))
                return true;
    return false;
}

static void
retire(int32_t via, const struct node_info *node)
{
    struct metadata_record record = {.type = METADATA_NODE_REMOVE, .node = node->id};
    /* A drain is repeated once the broker is lost, so that its partitions start elsewhere. */
    if (!node->is_draining || (node->is_lost && random_chance(50))) {
        record.type = METADATA_NODE_DRAIN;
        record.drain.mode = DRAIN_START_REDUCING;
    }
    sim_propose(via, &record);
}

static bool
is_last_voter(const struct node_info *node)
{
    const struct metadata_image *image = sim_metadata();
    for (size_t i = 0; i < image->node_count; i++)
        if (&image->nodes[i] != node && node_may_vote(&image->nodes[i]))
            return false;
    return true;
}

void
sim_members_operate(int32_t via)
{
    if (!sim_members_have_joined() && sim_metadata()->node_count < (size_t)cluster.size &&
        random_chance(60)) {
        admit(via, (int32_t)sim_metadata()->node_count + 1);
        return;
    }

    const struct node_info *node = find_node(random_node());
    struct member *m = node ? &members[node->id] : NULL;
    if (!node || node->is_removing || node->raft_id != m->raft_id)
        return;

    bool has_no_disk = is_wiped(node->id);
    /* The last broker that can take replicas, and the last voter, cannot be removed. */
    if (cluster.is_calm && (!node->is_draining || is_last_voter(node) || random_below(100) == 0))
        m->is_retiring = false;
    else if (!cluster.is_calm && random_below(1000) < retire_permille * (has_no_disk ? 20 : 1))
        m->is_retiring = !m->is_retiring && sim_members_have_joined();

    /* A broker without a disk is declared lost if a partition depends on it. It is then removed or
     * replaced. A drain that the operator no longer wants is cancelled. */
    if (has_no_disk && needs_force(node))
        sim_propose(via, &(struct metadata_record){.type = METADATA_NODE_LOST,
                             .node = node->id,
                             .loss.raft_id = (int32_t)node->raft_id});
    else if (m->is_retiring && !(cluster.is_calm && has_no_disk && random_chance(10)))
        retire(via, node);
    else if (has_no_disk)
        admit(via, node->id);
    else if (node->is_draining)
        sim_propose(
            via, &(struct metadata_record){
                     .type = METADATA_NODE_DRAIN, .node = node->id, .drain.mode = DRAIN_CANCEL});
}

/* ---- the end of a run ------------------------------------------------------------------------ */

static const char *
member_problem(int32_t node)
{
    const struct node_info *info = find_node(node);
    const struct controller *controller = sim_broker(node) ? sim_broker(node)->controller : NULL;
    if (members[node].raft_id == 0 || (info && (is_wiped(node) || info->is_draining)))
        return "a broker has not joined, or has not been replaced or removed";
    if (!info)
        return controller ? "a removed broker still runs" : NULL;
    if (!controller || info->is_fenced || !controller_is_registered(controller) ||
        sim_broker_is_stopping(node) || controller->applied_index < sim_metadata_index() ||
        controller_lease_ms(controller) <= sim_now())
        return "a broker is absent, fenced, behind or without a lease";
    return NULL;
}

const char *
sim_members_problem(void)
{
    struct quorum_status status;
    int64_t possible = 0, voters = 0;
    int64_t limit = settings_int(&sim_metadata()->settings, BROKER_CLUSTER_VOTERS);
    for (int32_t node = 1; node <= cluster.size; node++)
        if (member_problem(node))
            return member_problem(node);

    controller_status(sim_broker(sim_metadata()->nodes[0].id)->controller, &status);
    for (size_t i = 0; i < status.member_count; i++) {
        bool may_vote = node_may_vote(find_node(status.members[i].node));
        if (status.members[i].is_voter && !may_vote)
            return "a broker votes without that role";
        voters += status.members[i].is_voter;
        possible += may_vote && possible < limit;
    }

    /* Four voters would tolerate no more failures than three. */
    return voters == (possible == 4 ? 3 : possible) ? NULL : "voters are missing";
}
