/* SPDX-License-Identifier: Apache-2.0
 * Ranks the logs that replicas report, and decides when enough of them have.
 * comparison.h defines the terms; see also "comparing logs" in docs/design/replication.md.
 */
#include "metadata/comparison.h"

#include "base/check.h"
#include "metadata/replica_set.h"

/** Returns the candidates that have no evidence of a loss. */
static replica_set
complete_of(const struct partition_info *p)
{
    return candidates_of(p) & ~(replica_set)p->comparison.incomplete;
}

bool
comparison_is_complete(const struct partition_info *p, int32_t node)
{
    return set_of(p, &node, 1) & complete_of(p);
}

bool
comparison_is_incomplete(const struct partition_info *p, int32_t node)
{
    return set_of(p, &node, 1) & p->comparison.incomplete;
}

enum comparison_need
comparison_need(const struct partition_info *p, int32_t node)
{
    const struct log_comparison *c = &p->comparison;
    if (!c->recovering && !c->reported)
        return COMPARISON_NEEDS_NOTHING;

    /* The metadata has no clock. While there is no leader, a replica that has reported therefore
     * measures the time limit, and reports again when it has passed. */
    replica_set replica = set_of(p, &node, 1);
    if (replica & c->reported)
        return p->leader < 0 && !c->waited ? COMPARISON_NEEDS_TIMEOUT : COMPARISON_NEEDS_NOTHING;

    /* The first report must come from a recovering candidate, because the log of any other replica
     * can only be ranked against a candidate's. After that, all established replicas report. Once
     * there is a leader, only those outside its ISR do, since they may overrule it. */
    replica_set needed = 0;
    if (c->reported)
        needed = established_of(p);
    else if (p->leader < 0)
        needed = c->recovering;
    if (p->leader >= 0)
        needed &= ~isr_of(p);
    return replica & needed ? COMPARISON_NEEDS_REPORT : COMPARISON_NEEDS_NOTHING;
}

int32_t
comparison_awaited_node(const struct partition_info *p)
{
    /* Of the replicas that have not reported, prefer a complete member of the ISR, then any
     * complete candidate. */
    replica_set silent = established_of(p) & ~(replica_set)p->comparison.reported;
    replica_set awaited = silent & complete_of(p) & isr_of(p);
    if (!awaited)
        awaited = silent & complete_of(p) ? silent & complete_of(p) : silent;
    return awaited ? p->replicas[__builtin_ctz(awaited)] : p->isr[0];
}

/* ---- ranking --------------------------------------------------------------------------------- */

/*
 * Returns true if `log`, of a replica that is no candidate, has all that a candidate's log has, and
 * more. A later epoch alone does not show that: its leader may have been replaced by one that
 * committed older records (figure 8 of the Raft paper).
 */
static bool
extends(const struct log_summary *log, const struct log_summary *candidate)
{
    if (log->end_offset <= candidate->end_offset || log->last_epoch < candidate->last_epoch ||
        log->start_offset > candidate->start_offset)
        return false;

    /* The longer log continues the candidate's if both end in the same epoch, or the candidate's is
     * empty. With a later epoch, its high watermark must have passed the candidate's end. */
    return log->last_epoch == candidate->last_epoch || candidate->end_offset == 0 ||
           log->high_watermark > candidate->end_offset;
}

/** Returns true if the replica with log `a` should lead rather than the one with log `b`. */
static bool
is_better(const struct partition_info *p, const struct log_summary *a, const struct log_summary *b)
{
    replica_set set_a = set_of(p, &a->node, 1), set_b = set_of(p, &b->node, 1);
    bool is_a_complete = set_a & complete_of(p), is_b_complete = set_b & complete_of(p);

    /* An incomplete candidate loses to a complete one of any length. It may lack old segments,
     * which the followers would then delete, or have got back batches that it had truncated. A
     * replica that is no candidate beats a complete one only if its log extends that one's. */
    if (is_a_complete && !is_b_complete)
        return (set_b & candidates_of(p)) || !extends(b, a);
    if (is_b_complete && !is_a_complete)
        return !(set_a & candidates_of(p)) && extends(a, b);

    /* A later leader epoch has superseded the tail of an earlier one, however long that is. Of logs
     * with the same end, the one that starts earlier has more records. */
    if (a->last_epoch != b->last_epoch)
        return a->last_epoch > b->last_epoch;
    if (a->end_offset != b->end_offset)
        return a->end_offset > b->end_offset;
    if (a->start_offset != b->start_offset)
        return a->start_offset < b->start_offset;

    /* Of equal logs, the preferred leader's wins: a lower bit is an earlier place in the list of
     * replicas. But a tie does not overrule an elected leader. */
    return p->leader < 0 && set_a < set_b;
}

void
comparison_add(struct partition_info *p, const struct replica_report *report)
{
    struct log_comparison *c = &p->comparison;
    struct log_summary log = report->log;
    replica_set replica = set_of(p, &log.node, 1);
    MUST(comparison_need(p, log.node) != COMPARISON_NEEDS_NOTHING);

    /* A replica's second report only says that the time limit has passed. */
    if (replica & c->reported) {
        c->waited = (uint16_t)(report->has_waited ? replica : 0);
        return;
    }

    /* The log cannot have a batch of the current epoch yet. No CRC covers the epoch of a batch, so
     * a corrupt one could win the comparison. Rank the log last, and take this as evidence of a
     * loss. */
    if (log.last_epoch >= p->leader_epoch) {
        log.last_epoch = -1;
        c->recovering |= (uint16_t)(replica & candidates_of(p));
        c->incomplete |= (uint16_t)(replica & candidates_of(p));
    }

    if (!c->reported || is_better(p, &log, &c->best))
        c->best = log;
    c->reported |= (uint16_t)replica;
}

void
comparison_end(struct partition_info *p)
{
    p->comparison = (struct log_comparison){
        .recovering = p->comparison.recovering, .incomplete = p->comparison.incomplete};
}

/* Only the best report is kept, so all replicas report again if that one is withdrawn. */
void
comparison_withdraw(struct partition_info *p, unsigned replicas)
{
    struct log_comparison *c = &p->comparison;
    if (c->reported && (replicas & set_of(p, &c->best.node, 1)))
        comparison_end(p);
    else if (p->leader < 0)
        c->reported &= (uint16_t)~replicas;
}

/* ---- deciding -------------------------------------------------------------------------------- */

bool
comparison_is_decided(
    const struct partition_info *p, unsigned unfenced, unsigned existing, bool flushes)
{
    const struct log_comparison *c = &p->comparison;
    replica_set candidates = candidates_of(p), complete = complete_of(p);
    replica_set reported = c->reported, silent = established_of(p) & existing & ~reported;
    bool has_two = __builtin_popcount(reported & candidates) >= 2;

    /* Until the time limit, wait for the unfenced replicas, which are about to report. Once two
     * candidates have reported, wait only for those that may win. An incomplete candidate would
     * lose to a complete one, and may have been deposed as slow. */
    replica_set may_win = reported & complete ? complete : candidates;
    if (!reported || (!c->waited && (silent & unfenced & (has_two ? may_win : ~0U))))
        return false;

    /* If the topic flushes, the better log of two candidates has every committed record. Without
     * flushes, every reboot can lose records that a silent candidate may have. In that case, and
     * with a single candidate's report, wait for all candidates or for the time limit. */
    bool has_waited = !(silent & candidates) || c->waited;
    if (reported & complete)
        return (has_two && flushes) || has_waited;

    /* No complete candidate has reported, so records will be lost unless a silent replica has them.
     * Without flushes such a loss is expected, and the time limit applies. */
    if (has_two && !flushes)
        return has_waited;

    /* Otherwise wait for every replica. The time limit ends that wait only if no complete candidate
     * can return, and there are at least two logs to choose from. */
    return !silent || (!complete && __builtin_popcount(reported) >= 2 && c->waited);
}

/** Converts a set of positions in old->replicas to the positions in p->replicas. */
static uint16_t
renumber(const struct partition_info *p, const struct partition_info *old, replica_set set)
{
    replica_set renumbered = 0;
    for (int32_t i = 0; i < old->replica_count; i++)
        if (set & 1U << i)
            renumbered |= set_of(p, &old->replicas[i], 1);
    return (uint16_t)renumbered;
}

bool
comparison_is_unclean(const struct partition_info *old, const struct partition_info *now)
{
    replica_set complete = complete_of(now);
    return complete && !(complete & renumber(now, old, complete_of(old)));
}

void
comparison_renumber(struct partition_info *p, const struct partition_info *old)
{
    struct log_comparison *c = &p->comparison;
    c->recovering = renumber(p, old, c->recovering);
    c->incomplete = renumber(p, old, c->incomplete);
    c->reported = renumber(p, old, c->reported);
    c->waited = renumber(p, old, c->waited);

    /* An unreplicated partition has nothing to compare. In any other, the comparison starts again
     * if the replica with the best report was removed. */
    if (p->replica_count == 1)
        *c = (struct log_comparison){0};
    else if (!(c->reported & set_of(p, &c->best.node, 1)))
        comparison_end(p);
}
