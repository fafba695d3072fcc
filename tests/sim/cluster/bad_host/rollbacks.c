/* SPDX-License-Identifier: Apache-2.0
 * The faults in which a host starts from an earlier copy of its data directory.
 */
#include "sim/cluster/bad_host/fault.h"
#include "sim/cluster/busd.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/machine/disk.h"
#include "sim/cluster/operator/proposal.h"

static const char replace[] = "cluster invite --replace";

static void
copy_disk(int32_t node)
{
    sim_disk_copy(sim_host(node));
}

/** The record changes nothing in the image, so that only the metadata log shows the rollback. */
static void
copy_disk_and_propose(int32_t node)
{
    copy_disk(node);
    sim_propose(node, &(struct metadata_record){.type = METADATA_NODE_BALANCED, .node = node});
}

static void
copy_disk_at_any_time(int32_t node)
{
    (random_chance(50) ? copy_disk : copy_disk_and_propose)(node);
}

/** The host has rebooted, or has at least lost its shared memory and its programs. */
static void
roll_back(int32_t node, const char *part)
{
    SIM_TRACE("node %d is rolled back: data/%s", node, part);
    sim_disk_roll_back(sim_host(node), part);
    sim_disk_remove_shm(sim_host(node));
    sim_host(node)->client_epoch++;
    for (int topic = 0; topic <= TOPIC_OFFSETS; topic++)
        sim_history_add_loss(topic, node);
}

static void
roll_back_all(int32_t node)
{
    roll_back(node, "");
}

static void
roll_back_some(int32_t node)
{
    static const char *const parts[] = {"topics", "meta", "raft"};
    /* One bit for each part; neither none nor all of them. */
    int64_t chosen = random_between(1, 6);
    for (int i = 0; i < 3; i++)
        if (chosen & 1 << i)
            roll_back(node, parts[i]);

    /* Recovery trusts a checkpoint that is newer than its segment, so the log then has a hole. */
    for (int topic = 0; (chosen & 3) == 1 && topic <= TOPIC_OFFSETS; topic++)
        sim_history_add_corruption(topic, node);
}

HOST_FAULT(old_copy, .name = "rollback", .prepare = copy_disk_and_propose, .begin = roll_back_all,
    .strikes_while_down = true, .health_words = "was rolled back", .command = replace,
    .run_command = bad_host_replace)
/* Unless all hosts have restarted in between, only the partitions of this copy are outdated. */
HOST_FAULT(recent_copy, .name = "recent-rollback", .prepare = copy_disk, .begin = roll_back_all,
    .strikes_while_down = true, .command = replace, .run_command = bad_host_replace)
HOST_FAULT(partial_copy, .name = "partial-rollback", .prepare = copy_disk_at_any_time,
    .begin = roll_back_some, .strikes_while_down = true, .command = replace,
    .run_command = bad_host_replace)
