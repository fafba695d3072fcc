/* SPDX-License-Identifier: Apache-2.0
 * Leader election, and changes to the ISR and the eligible replicas (KIP-966).
 *
 * A replica is in sync, eligible, or no candidate at all:
 *
 *     in sync  -> eligible      it leaves an ISR that is then too small to commit, or leaves while
 *                               a candidate is recovering
 *     in sync  -> no candidate  it leaves an ISR that goes on committing, or gives up its log
 *     eligible -> no candidate  the ISR can commit again, or the replica gives up its log
 *     any      -> in sync       the leader adds it, or it is elected
 *
 * Invariants:
 * - The ISR is never empty, and includes the leader if there is one.
 * - Each change of the leader raises the leader epoch, and so does each event after which the same
 *   leader may reuse offsets.
 * - Only candidates are recovering, and only recovering ones are incomplete (comparison.h).
 *
 * The first half of the file has the rules for one partition, and the second half applies them to
 * the partitions that a record affects. See docs/design/replication.md.
 */
#include "metadata/election.h"

#include "base/array.h"
#include "base/check.h"
#include "base/err.h"
#include "metadata/comparison.h"
#include "metadata/image_internal.h"
#include "metadata/reassignment.h"
#include "metadata/replica_set.h"

#include <stdlib.h>
#include <string.h>

/** The state in which one topic's partitions are decided. */
struct election {
    const struct metadata_image *image;
    const struct node_info *node; /* the node that the record is about, in its new state, or NULL */
    struct settings settings;     /* a shallow copy of the topic's new settings */
    bool has_rebooted;            /* see election_register() */
    bool is_forced;               /* the operator has requested an unclean election */
    int32_t epochs;               /* see election_register() */
};

/** Stores a set as a list with a zeroed tail, so that partitions compare as bytes. */
static int32_t
store_set(const struct partition_info *p, replica_set set, int32_t nodes[CLUSTER_REPLICAS_MAX])
{
    int32_t count = 0;
    memset(nodes, 0, CLUSTER_REPLICAS_MAX * sizeof nodes[0]);
    for (int32_t i = 0; i < p->replica_count; i++)
        if (set & 1U << i)
            nodes[count++] = p->replicas[i];
    return count;
}

static const struct node_info *
find_node(const struct election *e, int32_t id)
{
    return e->node && e->node->id == id ? e->node : image_find_node(e->image, id);
}

static replica_set
unfenced_of(const struct election *e, const struct partition_info *p)
{
    replica_set set = 0;
    for (int32_t i = 0; i < p->replica_count; i++) {
        const struct node_info *node = find_node(e, p->replicas[i]);
        if (node && !node->is_fenced)
            set |= 1U << i;
    }
    return set;
}

/** Returns the replicas whose disks have not been given up. */
static replica_set
existing_of(const struct election *e, const struct partition_info *p)
{
    replica_set set = 0;
    for (int32_t i = 0; i < p->replica_count; i++)
        if (!find_node(e, p->replicas[i])->is_lost)
            set |= 1U << i;
    return set;
}

/** Records that the logs of `replicas` need no comparison any more. */
static void
end_recovery(struct partition_info *p, replica_set replicas)
{
    p->comparison.recovering &= (uint16_t)~replicas;
    p->comparison.incomplete &= (uint16_t)~replicas;
}

/** Records that the next leader may lack records below the high watermark of an earlier one. */
static void
expect_truncation(struct partition_info *p)
{
    p->truncation_epoch = p->leader_epoch + 1;
}

/**
 * Replaces the ISR. If it is too small to commit anything, its former members remain eligible,
 * except those in `lost`. Otherwise it will commit records that only its members have.
 *
 * While a candidate is recovering, the members of the ISR may have lost power too, and not have
 * registered yet. So all candidates stay, until a leader that runs goes on without them.
 */
static void
set_isr(const struct election *e, struct partition_info *p, replica_set isr, replica_set lost)
{
    MUST(isr != 0);

    /* Consumers may have read records that only the members of the old ISR have. */
    if (!(isr & isr_of(p)))
        expect_truncation(p);

    replica_set eligible = candidates_of(p) & ~isr & ~lost;
    end_recovery(p, ~(isr | eligible));
    p->isr_count = store_set(p, isr, p->isr);
    p->adding_count = store_set(p, set_of(p, p->adding, p->adding_count) & ~isr, p->adding);

    if (p->isr_count >= partition_min_isr(&e->settings, p) && !p->comparison.recovering)
        eligible = 0;
    p->eligible_count = store_set(p, eligible, p->eligible);
}

/** Returns true if the topic's committed records are on stable storage, and so survive a reboot. */
static bool
flushes(const struct election *e)
{
    int64_t storage = settings_int(&e->settings, TOPIC_STORAGE_TYPE);
    return settings_bool(&e->settings, TOPIC_FLUSH_ON_ACK) && storage == TOPIC_STORAGE_DISK;
}

static bool
allows_unclean(const struct election *e)
{
    return e->is_forced || settings_bool(&e->settings, TOPIC_UNCLEAN_LEADER_ELECTION_ENABLE);
}

/** Makes `leader` the only candidate, although it may lack committed records. */
static void
elect_unclean(const struct election *e, struct partition_info *p, replica_set leader)
{
    p->comparison = (struct log_comparison){0};
    set_isr(e, p, leader, ~leader);
}

/** Makes the replica with the best log the ISR and returns it, or the empty set if it must wait. */
static replica_set
elect_best_log(const struct election *e, struct partition_info *p)
{
    /* If there is a leader, a better report overrules it at once. Otherwise the reports must
     * suffice. An operator's request skips that wait, and unclean.leader.election.enable ends it at
     * the time limit. */
    const struct log_comparison *c = &p->comparison;
    bool is_decided = p->leader >= 0 ||
                      comparison_is_decided(p, unfenced_of(e, p), existing_of(e, p), flushes(e));
    if (!c->reported || !(is_decided || e->is_forced || (c->waited && allows_unclean(e))))
        return 0;

    /* If no complete candidate has reported, even the best log may lack committed records. A log
     * that overrules a leader is better than that leader's, so it causes no new loss of that
     * kind. */
    replica_set leader = set_of(p, &c->best.node, 1);
    replica_set witnesses = c->reported & candidates_of(p);
    if (p->leader < 0 && !(witnesses & ~(replica_set)c->incomplete)) {
        elect_unclean(e, p, leader);
        return leader;
    }

    /* A leader that is overruled must not be elected again without a comparison. */
    if (p->leader >= 0)
        p->comparison.recovering |= (uint16_t)isr_of(p);
    if (c->best.node != p->leader)
        expect_truncation(p);
    end_recovery(p, leader);
    set_isr(e, p, leader, 0);

    /* The reports of two candidates make the result final. Otherwise the comparison stays open, so
     * that a later report can overrule this leader. */
    if (p->leader < 0 && __builtin_popcount(witnesses) >= 2)
        comparison_end(p);
    return leader;
}

/** Returns the leader that a partition should have, or the empty set. Puts it into the ISR. */
static replica_set
choose_leader(const struct election *e, struct partition_info *p)
{
    replica_set unfenced = unfenced_of(e, p);
    replica_set continuous = unfenced & ~(replica_set)p->comparison.recovering;
    replica_set leader = set_of(p, &p->leader, 1) & isr_of(p) & continuous;
    comparison_withdraw(p, ~unfenced);

    /* The current leader stays, unless another replica has since reported a better log. */
    if (leader)
        return p->comparison.reported && p->comparison.best.node != p->leader ? elect_best_log(e, p)
                                                                              : leader;

    /* A candidate that has run continuously has every committed record, and needs no comparison.
     * Members of the ISR come first. */
    leader = first_of(isr_of(p) & continuous);
    if (!leader && (leader = first_of(eligible_of(p) & continuous)))
        set_isr(e, p, leader, 0);

    /* The reports are obsolete if such a candidate takes over, or if they date from the election of
     * the leader that has just failed. */
    if (leader || p->leader >= 0)
        comparison_end(p);
    if (leader || (leader = elect_best_log(e, p)))
        return leader;

    /* Only an unclean election is left. An unfenced candidate is about to report, which may allow a
     * clean one, so wait for it unless the operator forces the election. Such a candidate is then
     * the best choice, since it once had every committed record. A replica that is still being
     * added has never been in sync, and is not elected. */
    replica_set running = candidates_of(p) & unfenced;
    if (allows_unclean(e) && (!running || e->is_forced) &&
        (leader = first_of(running ? running : unfenced & established_of(p))))
        elect_unclean(e, p, leader);
    return leader;
}

/** Elects a leader unless the current one is unfenced, in sync and not overruled by a report. */
static void
elect(const struct election *e, struct partition_info *p)
{
    /* An unreplicated partition keeps its leader, even a fenced one. */
    if (p->replica_count == 1)
        return;

    replica_set leader = choose_leader(e, p);
    int32_t node = leader ? p->replicas[__builtin_ctz(leader)] : -1;
    p->leader_epoch += node != p->leader;
    p->leader = node;

    /* Once the ISR can commit new records, no report may overrule the leader any more. */
    if (leader && p->isr_count >= partition_min_isr(&e->settings, p))
        comparison_end(p);
}

/**
 * Re-evaluates the eligible replicas and the leader, after an unfencing or a change of settings.
 */
static void
settle(const struct election *e, struct partition_info *p)
{
    set_isr(e, p, isr_of(p), 0); /* min.insync.replicas may have changed */
    elect(e, p);
}

/**
 * Takes e->node out of the ISR. The last member stays, so that it can be elected when it returns.
 */
static void
fence(const struct election *e, struct partition_info *p)
{
    replica_set others = isr_of(p) & ~set_of(p, &e->node->id, 1);
    if (others)
        set_isr(e, p, others, 0);
    elect(e, p);
}

/** Returns the replicas whose brokers are neither fenced nor faulty. */
static replica_set
healthy_of(const struct election *e, const struct partition_info *p)
{
    replica_set set = unfenced_of(e, p);
    for (int32_t i = 0; i < p->replica_count; i++)
        if ((set & 1U << i) && image_find_node(e->image, p->replicas[i])->fault != FAULT_NONE)
            set &= ~(1U << i);
    return set;
}

/** Handles a replica of e->node that may have lost records. A candidate remains one. */
static void
start_recovery(const struct election *e, struct partition_info *p, bool has_evidence)
{
    replica_set node = set_of(p, &e->node->id, 1);
    comparison_withdraw(p, node);
    p->comparison.recovering |= (uint16_t)(node & candidates_of(p));
    p->comparison.incomplete |= (uint16_t)(has_evidence ? node & candidates_of(p) : 0);

    /* The replica leaves the ISR unless it is the last member. In that case, no replica is known to
     * have all that consumers have read. */
    if (isr_of(p) & ~node)
        set_isr(e, p, isr_of(p) & ~node, 0);
    else
        expect_truncation(p);
    elect(e, p);
}

/**
 * Returns true if healthy eligible replicas can take over from a leader that is alone in the ISR,
 * as it is after a comparison. Without flushes, a single one may have lost records in a reboot.
 */
static bool
has_eligible_successor(const struct election *e, const struct partition_info *p)
{
    replica_set healthy = healthy_of(e, p);
    replica_set complete = eligible_of(p) & ~(replica_set)p->comparison.incomplete;
    return __builtin_popcount(healthy & complete) >= (flushes(e) ? 1 : 2) &&
           __builtin_popcount(healthy) >= partition_min_isr(&e->settings, p);
}

/**
 * Moves a partition from the faulty e->node to healthy replicas. A faulty broker is better than
 * none, so it stays wherever the healthy ones do not suffice.
 */
static void
depose(const struct election *e, struct partition_info *p)
{
    replica_set node = set_of(p, &e->node->id, 1) & isr_of(p);
    replica_set healthy = node ? isr_of(p) & healthy_of(e, p) : 0;
    bool leads = p->leader == e->node->id;

    /* The broker may have recovered since the record was proposed. */
    if (e->node->fault == FAULT_NONE)
        return;

    /* A leader that is alone in the ISR can only be replaced by an eligible replica. Rank its log
     * like one that has lost records, or it would win the comparison again. */
    if (leads && p->isr_count == 1 && has_eligible_successor(e, p))
        start_recovery(e, p, true);
    if (!healthy)
        return;

    /* The kind of fault decides which ISRs the broker leaves. It stays in one that could not commit
     * without it. */
    enum fault_isr_rule rule = fault_info(e->node->fault)->isr_rule;
    if ((rule == FAULT_LEAVES_ALL || (rule == FAULT_LEAVES_LED && leads)) &&
        __builtin_popcount(healthy) >= partition_min_isr(&e->settings, p))
        set_isr(e, p, isr_of(p) & ~node, 0);

    if (leads) {
        p->leader = p->replicas[__builtin_ctz(healthy)];
        p->leader_epoch++;
        comparison_end(p);
    }
}

/**
 * Handles a replica of e->node that gives up its place. It stays in the ISR only if it is the last
 * candidate, and then leads in a new epoch, because it may reuse offsets.
 */
static void
withdraw(const struct election *e, struct partition_info *p)
{
    replica_set node = set_of(p, &e->node->id, 1);
    replica_set isr = isr_of(p) & ~node;
    replica_set eligible = eligible_of(p) & ~node;
    /* If the replica was alone in the ISR, an eligible one takes its place, preferably an unfenced
     * one. */
    if (!isr)
        isr = first_of(eligible & unfenced_of(e, p) ? eligible & unfenced_of(e, p) : eligible);

    comparison_withdraw(p, node);
    if (isr)
        set_isr(e, p, isr, node);
    else
        expect_truncation(p);

    bool was_leader = p->leader == e->node->id;
    elect(e, p);
    if (was_leader && p->leader == e->node->id) /* possibly after an unclean election */
        p->leader_epoch++;
}

/** Applies the registration of e->node to one partition; see election_register(). */
static void
register_node(const struct election *e, struct partition_info *p)
{
    if (!nodes_contain(p->replicas, p->replica_count, e->node->id))
        return;

    /* A broker that is alone in the ISR may have lost the end of the log. For an unreplicated
     * partition, it has already used these epochs; see image_leader_epoch(). */
    if (p->isr_count == 1 && p->isr[0] == e->node->id)
        p->truncation_epoch = p->leader_epoch += e->epochs;

    if (e->has_rebooted && p->replica_count > 1)
        start_recovery(e, p, false);
}

/** Returns the first unfenced member of a set, or else its first member, or the empty set. */
static replica_set
best_of(const struct election *e, const struct partition_info *p, replica_set set)
{
    return first_of(set & unfenced_of(e, p) ? set & unfenced_of(e, p) : set);
}

/** Gives e->node's place in a partition without survivors to another broker, if there is one. */
static void
start_elsewhere(const struct election *e, struct partition_info *p)
{
    const struct node_info *best = NULL;
    for (size_t i = 0; i < e->image->node_count; i++) {
        const struct node_info *node = &e->image->nodes[i];
        if (!node_accepts_replicas(node) || node->is_lost || node->id == e->node->id)
            continue;
        if (!best || (best->is_fenced && !node->is_fenced))
            best = node;
    }
    if (!best)
        return;

    /* The partition starts empty, so a reassignment in progress has nothing left to move. */
    p->replicas[__builtin_ctz(set_of(p, &e->node->id, 1))] = p->isr[0] = best->id;
    p->leader = p->replica_count == 1 ? best->id : -1;
    p->target = (struct replica_assignment){0};
    p->original_count = 0;
}

/** Handles the loss of e->node's whole log. Any other replica is better than an empty one. */
static void
discard(const struct election *e, struct partition_info *p)
{
    replica_set node = set_of(p, &e->node->id, 1);
    if (!node)
        return;

    replica_set isr = isr_of(p) & ~node, survivors = existing_of(e, p) & ~node;
    end_recovery(p, node);

    /* If the node was alone in the ISR, take the replica that is likely to have the most records:
     * an eligible one, then one that was once in sync, then one that is still being added. */
    if (!isr)
        isr = best_of(e, p, eligible_of(p));
    if (!isr)
        isr = best_of(e, p, survivors & established_of(p));
    if (!isr)
        isr = best_of(e, p, survivors);

    /* Without a survivor, the partition starts again, empty. It waits for the node's replacement,
     * unless the node is draining. */
    if (isr)
        set_isr(e, p, isr, node);
    else if (e->node->is_draining)
        start_elsewhere(e, p);
    if (!isr)
        p->truncation_epoch = ++p->leader_epoch; /* offsets will be used again */
    elect(e, p);
}

/** Returns false if a leader's change would add or elect a replica that must not be. */
static bool
is_valid_isr_change(
    const struct election *e, const struct partition_info *p, const struct partition_change *c)
{
    /* The new ISR must consist of distinct, unfenced replicas, and include the current leader and
     * its successor. The successor must already be in sync. */
    replica_set isr = set_of(p, c->isr.nodes, c->isr.count);
    replica_set leaders = set_of(p, &p->leader, 1) | set_of(p, &c->leader, 1);
    if (__builtin_popcount(isr) != c->isr.count || (isr & ~unfenced_of(e, p)) ||
        !nodes_contain(p->isr, p->isr_count, c->leader) || (leaders & ~isr))
        return false;

    /* A follower may have lost records since the leader saw it catch up. Its node epoch has then
     * changed, and it must not join (KIP-903). */
    for (int32_t i = 0; i < c->isr.count; i++)
        if (!nodes_contain(p->isr, p->isr_count, c->isr.nodes[i]) &&
            image_find_node(e->image, c->isr.nodes[i])->epoch != c->node_epochs[i])
            return false;
    return true;
}

/**
 * Applies a leader's change, if it is valid. One that keeps the ISR and drops no eligible replica
 * is a handover, for which appends have stopped, so it may complete a reassignment.
 */
static void
change_isr(const struct election *e, struct partition_info *p, const struct partition_change *c)
{
    if (!is_valid_isr_change(e, p, c))
        return;

    replica_set isr = set_of(p, c->isr.nodes, c->isr.count);
    int32_t min_isr = partition_min_isr(&e->settings, p);
    /* Eligible replicas are dropped only by an ISR of at least min_isr. A leader proposes its
     * unchanged ISR for that purpose too, without stopping appends, so that is no handover. */
    bool completes = isr == isr_of(p) && (p->eligible_count == 0 || p->isr_count < min_isr) &&
                     c->leader == reassignment_next_leader(p, min_isr);

    /* The leader has seen these replicas catch up, so their logs need no comparison. */
    end_recovery(p, isr);
    set_isr(e, p, isr, 0);

    /* The proposal shows that the leader runs. If its ISR can commit, all other replicas stop being
     * candidates, even those that set_isr() keeps during a recovery. */
    bool commits = completes || p->isr_count >= partition_min_isr(&e->settings, p);
    if (commits)
        set_isr(e, p, isr, ~isr);
    /* The reports could only overrule this leader until its ISR commits, or it hands over. */
    if (commits || c->leader != p->leader)
        comparison_end(p);

    /* A completed reassignment starts a leader epoch even if the leader stays. */
    p->leader_epoch += completes || c->leader != p->leader;
    p->leader = c->leader;
    if (completes)
        reassignment_complete(p);
}

/* ---- records --------------------------------------------------------------------------------- */

struct partition_info *
election_edit(struct metadata_delta *delta, struct topic_image *topic)
{
    /* Search backwards, because callers usually work through one topic at a time. */
    for (size_t i = delta->change_count; i-- > 0;)
        if (delta->changes[i].topic == topic)
            return delta->changes[i].partitions;

    size_t bytes = (size_t)topic->partition_count * sizeof *topic->partitions;
    if (!ARRAY_RESERVE(delta->changes, delta->change_capacity, delta->change_count + 1))
        return NULL;
    struct partition_info *copy = malloc(bytes);
    if (!copy)
        return NULL;
    memcpy(copy, topic->partitions, bytes);
    delta->changes[delta->change_count++] = (struct topic_change){topic, copy};
    return copy;
}

/**
 * Runs `decide` on a copy of each partition, or only of those of delta->topic if that is set. The
 * partitions that change go into the delta, with a new partition epoch.
 */
static int
decide_all(struct metadata_image *image, struct metadata_delta *delta, struct election *e,
    void (*decide)(const struct election *e, struct partition_info *p))
{
    for (size_t t = 0; t < image->topic_count; t++) {
        struct topic_image *topic = image->by_name[t];
        if (delta->topic && delta->topic != topic)
            continue;

        /* Decide with the settings that will apply once the delta is committed. */
        e->settings = delta->next ? delta->next->settings : topic->settings;
        if (delta->type == METADATA_BROKER_ALTER)
            e->settings.parent = &delta->settings;

        struct partition_info *edited = NULL;
        for (int32_t i = 0; i < topic->partition_count; i++) {
            struct partition_info p = topic->partitions[i];
            decide(e, &p);
            if (memcmp(&p, &topic->partitions[i], sizeof p) == 0)
                continue;

            if (!edited && !(edited = election_edit(delta, topic)))
                return err_no_memory();
            p.partition_epoch++;
            edited[i] = p;
        }
    }
    return 0;
}

int
election_fence(struct metadata_image *image, struct metadata_delta *delta)
{
    MUST(delta->node && delta->node->is_fenced);
    struct election e = {.image = image, .node = delta->node};
    return decide_all(image, delta, &e, fence);
}

int
election_depose(struct metadata_image *image, struct metadata_delta *delta)
{
    struct election e = {.image = image, .node = delta->node};
    return decide_all(image, delta, &e, depose);
}

bool
node_can_be_deposed(const struct metadata_image *image, const struct node_info *node)
{
    struct election e = {.image = image, .node = node};
    for (size_t t = 0; node->fault != FAULT_NONE && t < image->topic_count; t++) {
        const struct topic_image *topic = image->by_name[t];
        e.settings = topic->settings;
        for (int32_t i = 0; i < topic->partition_count; i++) {
            struct partition_info p = topic->partitions[i];
            depose(&e, &p);
            if (memcmp(&p, &topic->partitions[i], sizeof p) != 0)
                return true;
        }
    }
    return false;
}

int
election_settle(struct metadata_image *image, struct metadata_delta *delta)
{
    struct election e = {.image = image, .node = delta->node};
    return decide_all(image, delta, &e, settle);
}

int
election_register(
    struct metadata_image *image, struct metadata_delta *delta, bool has_rebooted, int32_t epochs)
{
    struct election e = {
        .image = image, .node = delta->node, .has_rebooted = has_rebooted, .epochs = epochs};
    return decide_all(image, delta, &e, register_node);
}

int
election_discard(struct metadata_image *image, struct metadata_delta *delta)
{
    MUST(delta->node && delta->node->is_fenced);
    struct election e = {.image = image, .node = delta->node};
    return decide_all(image, delta, &e, discard);
}

int
election_force(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    struct election e = {.image = image, .settings = delta->topic->settings, .is_forced = true};
    struct partition_info *partitions = election_edit(delta, delta->topic);
    if (!partitions)
        return err_no_memory();

    for (size_t i = 0; i < record->partition_count; i++) {
        int32_t index = record->partitions[i].partition;
        if (!image_find_partition(delta->topic, index))
            continue;
        elect(&e, &partitions[index]);
        partitions[index].partition_epoch++;
    }
    return 0;
}

int
election_change(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    for (size_t i = 0; i < record->partition_count; i++) {
        const struct partition_change *change = &record->partitions[i];
        struct topic_image *topic = image_find_topic_by_id(image, &change->topic_id);
        const struct partition_info *old =
            topic ? image_find_partition(topic, change->partition) : NULL;

        /* The topic may have been deleted, or the replica moved, since the broker proposed this. */
        if (!old || !nodes_contain(old->replicas, old->replica_count, record->node))
            continue;

        struct partition_info *partitions = election_edit(delta, topic);
        if (!partitions)
            return err_no_memory();
        struct partition_info *p = &partitions[change->partition];
        struct election e = {.image = image, .node = delta->node, .settings = topic->settings};

        /* If the partition has become unreplicated meanwhile, its broker counts the loss itself. A
         * change of the ISR counts only from the current leader, and only for the partition epoch
         * on which it was based. Otherwise it could undo an election or a fence that came in
         * between. */
        bool is_loss = record->type == METADATA_REPLICA_LOST && p->replica_count > 1;
        if (is_loss && record->replica_loss.kind == REPLICA_WITHDRAWS)
            withdraw(&e, p);
        else if (is_loss)
            start_recovery(&e, p, record->replica_loss.kind != REPLICA_MAY_HAVE_LOST);
        else if (record->type == METADATA_PARTITION_CHANGE && p->leader == record->node &&
                 p->partition_epoch == change->partition_epoch)
            change_isr(&e, p, change);
        else
            continue;

        /* The epoch also rises if change_isr() has rejected the change. The leader learns from it
         * that its proposal is no longer pending. */
        p->partition_epoch++;
    }
    return 0;
}

int
election_report(struct metadata_image *image, const struct metadata_record *record,
    struct metadata_delta *delta)
{
    /* A fenced broker cannot be elected. One whose node epoch has changed may have lost records
     * since it described its logs. */
    const struct node_info *node = image_find_node(image, record->node);
    if (node->is_fenced || node->epoch != record->report.node_epoch)
        return 0;

    for (size_t i = 0; i < record->report_count; i++) {
        struct replica_report report = record->reports[i];
        struct topic_image *topic = image_find_topic_by_id(image, &report.topic_id);
        if (!topic || !image_find_partition(topic, report.partition))
            continue;

        struct partition_info *partitions = election_edit(delta, topic);
        if (!partitions)
            return err_no_memory();
        struct partition_info *p = &partitions[report.partition];
        if (p->leader_epoch != report.leader_epoch ||
            comparison_need(p, node->id) == COMPARISON_NEEDS_NOTHING)
            continue;

        report.log.node = node->id;
        comparison_add(p, &report);
        elect(&(struct election){.image = image, .settings = topic->settings}, p);
        p->partition_epoch++;
    }
    return 0;
}
