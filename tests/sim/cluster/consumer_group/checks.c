/* SPDX-License-Identifier: Apache-2.0
 * The history of each partition of each group, and the last description of the groups.
 */
#include "sim/cluster/consumer_group/checks.h"

#include "coordinator/state_log/state_log.h"
#include "sim/cluster/checks/history.h"
#include "sim/cluster/checks/metadata.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static struct partition_history {
    int32_t process; /* its last valid owner */
    int32_t handovers;
    int64_t accepted; /* the highest number of an accepted commit */
    int64_t fetched;  /* the number at which that owner began, or -1 */
} histories[GROUPS][PARTITIONS];

static struct sim_connection describer;
static int64_t describe_step; /* in which the last request was dispatched */
static const struct consumer_group_describe_response_group
    *described; /* by group; NULL unless it has arrived in this step */

#define EACH_PARTITION(p, set)                                                                     \
    for (int p = 0; p < PARTITIONS && (set) >> p != 0; p++)                                        \
        if ((set) >> p & 1)

static bool
may_have_lost_state(void)
{
    return sim_history_may_lose(TOPIC_OFFSETS);
}

/** Returns those of `partitions` to which the first three rules of checks.h apply. */
static partition_set
checked(const struct sim_member *m, partition_set partitions)
{
    if (!sim_member_is_valid(m) || may_have_lost_state())
        return 0;
    return m->protocol->is_classic ? partitions & ~partitions_ambiguous() : partitions;
}

/* ---- ownership ------------------------------------------------------------------------------- */

void
check_owners(int group)
{
    EACH_MEMBER(m, group)
    {
        partition_set owned = checked(m, m->owned);
        for (struct sim_member *other = &sim_members[group * GROUP_MEMBERS]; other < m; other++)
            SIM_MUST(!(owned & checked(other, other->owned)),
                "ownership: members %d and %d both own partitions %" PRIx64, other->index, m->index,
                owned & other->owned);

        EACH_PARTITION(p, owned)
        {
            struct partition_history *h = &histories[group][p];
            if (h->process != m->process)
                *h = (struct partition_history){m->process, h->handovers + 1, h->accepted, -1};
        }
    }
}

void
check_stale_heartbeat(
    const struct sim_member *m, const struct consumer_group_heartbeat_response *response)
{
    SIM_MUST(response->error_code != 0 || may_have_lost_state(),
        "ownership: member %d is accepted with an old epoch and the partitions of another member",
        m->index);
}

/* ---- stored assignment ----------------------------------------------------------------------- */

void
check_new_epoch(const struct sim_member *m, int32_t epoch)
{
    SIM_MUST(epoch >= m->epoch || may_have_lost_state(),
        "stored assignment: the epoch of member %d falls from %d to %d", m->index, m->epoch, epoch);
}

static const struct consumer_group_describe_response_group_member *
find_described(const struct sim_member *m)
{
    const struct consumer_group_describe_response_group *group = &described[sim_member_group(m)];
    for (int32_t i = 0; i < group->members_count; i++)
        if (strcmp(group->members[i].member_id, m->id) == 0)
            return &group->members[i];
    return NULL;
}

static partition_set
assignment_of(const struct consumer_group_describe_response_group_member *d)
{
    partition_set set = 0;
    for (int32_t i = 0; i < d->assignment->topic_partitions_count; i++)
        set |= partitions_by_id(&d->assignment->topic_partitions[i].topic_id,
            d->assignment->topic_partitions[i].partitions,
            d->assignment->topic_partitions[i].partitions_count);
    return set;
}

/** The coordinator knows at least what the member had received before the request. */
static void
check_described(const struct sim_member *m)
{
    const struct consumer_group_describe_response_group *group = &described[sim_member_group(m)];
    const struct consumer_group_describe_response_group_member *d = find_described(m);
    /* ConsumerGroupDescribe does not find a classic group. For a member of the new protocol, a
     * group that is not found is lost state. */
    if (group->error_code != 0 &&
        (group->error_code != BUS_ERR_GROUP_ID_NOT_FOUND || m->protocol->is_classic))
        return;

    SIM_MUST(d || !sim_member_is_valid(m),
        "stored assignment: node %d does not know member %d, of epoch %d", describer.node, m->index,
        m->epoch);
    if (!d)
        return;

    SIM_MUST(d->member_epoch >= m->epoch,
        "stored assignment: member %d has epoch %d, but node %d says %d", m->index, m->epoch,
        describer.node, d->member_epoch);

    partition_set missing = checked(m, m->assigned) & ~assignment_of(d);
    SIM_MUST(missing == 0 || group->group_epoch > m->epoch,
        "stored assignment: member %d has partitions %" PRIx64
        " in the group's epoch %d, but not at node %d",
        m->index, missing, m->epoch, describer.node);
}

static void
send_describe(void)
{
    const struct partition_info *p = sim_partition(OFFSETS_TOPIC);
    const char *ids[GROUPS];
    for (int group = 0; group < GROUPS; group++)
        ids[group] = sim_group_id(group);

    if (!p || p->leader != describer.node)
        sim_disconnect(&describer);
    describe_step = cluster.sim->step;

    /* This creates __consumer_offsets, if the operator has begun with the other topics. */
    if (!p && sim_partition(sim_topic_name(0)))
        sim_send(
            &describer, API_FIND_COORDINATOR, 3, &(struct find_coordinator_request){.key = ids[0]});
    else if (p && sim_is_coordinator(p->leader) && sim_connect(&describer, p->leader))
        sim_send(&describer, API_CONSUMER_GROUP_DESCRIBE, 1,
            &(struct consumer_group_describe_request){.group_ids = ids, .group_ids_count = GROUPS});
}

void
check_stored(void)
{
    if (sim_is_idle(&describer) && (!cluster.is_mixed || random_chance(20)))
        send_describe();
    const struct consumer_group_describe_response *response = sim_receive(&describer);
    described = response && describer.key == API_CONSUMER_GROUP_DESCRIBE ? response->groups : NULL;

    for (const struct sim_member *m = sim_members; described && m < sim_members + MEMBERS; m++)
        if (m->protocol && m->epoch > 0 && m->assigned_step < describe_step &&
            !may_have_lost_state())
            check_described(m);
}

/* ---- commit fencing -------------------------------------------------------------------------- */

struct sim_claim
check_claim(const struct sim_member *m, partition_set partitions)
{
    struct sim_claim claim = {.partitions = checked(m, partitions)};
    if (claim.partitions != 0)
        claim.partitions &= partitions_existing(ALL_TOPIC_NAMES);
    EACH_PARTITION(p, claim.partitions)
    {
        claim.handovers[p] = histories[sim_member_group(m)][p].handovers;
        claim.accepted[p] = histories[sim_member_group(m)][p].accepted;
    }
    return claim;
}

void
check_commit(const struct sim_member *m, const struct sim_claim *claim, partition_set accepted)
{
    EACH_PARTITION(p, accepted)
    {
        struct partition_history *h = &histories[sim_member_group(m)][p];
        /* After a handover, a commit is wrong if the next owner has begun without it. */
        SIM_MUST(h->handovers == claim->handovers[p] || h->fetched < 0 ||
                     h->fetched >= claim->number || may_have_lost_state(),
            "commit fencing: commit %" PRId64
            " of member %d is accepted for partition %d, whose next owner has "
            "begun at commit %" PRId64,
            claim->number, m->index, p, h->fetched);
        if (h->accepted < claim->number)
            h->accepted = claim->number;
    }
}

bool
check_fetch(
    const struct sim_member *m, const struct sim_claim *claim, partition_set bit, int64_t number)
{
    int p = __builtin_ctzll(bit);
    struct partition_history *h = &histories[sim_member_group(m)][p];
    if (h->handovers != claim->handovers[p])
        return false;

    SIM_MUST(number >= claim->accepted[p] || may_have_lost_state(),
        "commit fencing: member %d begins partition %d at commit %" PRId64 ", although %" PRId64
        " was accepted",
        m->index, p, number, claim->accepted[p]);
    if (h->fetched < 0)
        h->fetched = number;
    return true;
}

/* ---- convergence and stickiness -------------------------------------------------------------- */

static const char *
member_problem(const struct sim_member *m)
{
    const struct consumer_group_describe_response_group_member *d = find_described(m);
    if (!d || m->is_closing || !sim_member_is_valid(m))
        return "a member is still joining or leaving";
    if (d->member_epoch != m->epoch || assignment_of(d) != m->assigned || m->owned != m->assigned)
        return "a member does not have its epoch or its partitions";
    return m->owned & ~partitions_existing(m->subscription)
               ? "a member owns partitions outside its subscription"
               : NULL;
}

static const char *
group_problem(int group)
{
    partition_set unowned = 0;
    int32_t count = 0;
    if (!described || described[group].error_code != 0)
        return "it cannot be described";

    EACH_MEMBER(m, group)
    {
        if (m->protocol && member_problem(m))
            return member_problem(m);
        count += m->protocol != NULL;
        unowned |= m->protocol ? partitions_existing(m->subscription) : 0;
    }
    EACH_MEMBER(m, group)
    unowned &= ~m->owned;

    if (count != described[group].members_count)
        return "it keeps a member that has ended";
    if (unowned != 0)
        return "a partition has no owner";
    return strcmp(described[group].group_state, "Stable") != 0 ? "its state is not Stable" : NULL;
}

const char *
check_stable(void)
{
    static char text[128];
    for (int group = 0; group < GROUPS; group++) {
        const char *problem = group_problem(group);
        if (problem) {
            snprintf(text, sizeof text, "group %s: %s", sim_group_id(group), problem);
            return text;
        }
    }
    return NULL;
}

void
check_balance(void)
{
    for (int group = 0; group < GROUPS; group++) {
        unsigned of_any = 0, of_all = ALL_TOPIC_NAMES;
        int min = PARTITIONS, max = 0;
        EACH_MEMBER(m, group)
        {
            int count = __builtin_popcountll(m->owned);
            if (!m->protocol)
                continue;
            of_any |= m->subscription;
            of_all &= m->subscription;
            min = count < min ? count : min;
            max = count > max ? count : max;
        }

        SIM_MUST(max - min <= 1 || of_any != of_all ||
                     strcmp(described[group].assignor_name, "uniform") != 0,
            "convergence: members of group %s own %d and %d partitions", sim_group_id(group), min,
            max);
    }
}

void
check_withdrawn(bool moves_nothing)
{
    for (const struct sim_member *m = sim_members; m < sim_members + MEMBERS; m++) {
        partition_set needless = moves_nothing ? m->withdrawn : m->withdrawn & m->owned;
        SIM_MUST(!m->protocol || needless == 0,
            "stickiness: member %d has had to give up partitions %" PRIx64, m->index, needless);
    }
}
