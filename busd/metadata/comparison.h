/* SPDX-License-Identifier: Apache-2.0
 * The comparison of logs, which elects a leader when no candidate has run continuously (the unclean
 * recovery of KIP-966). These are the rules for a struct log_comparison; election.c applies them.
 *
 * The *candidates* are the in-sync and the eligible replicas. Each has had every committed record.
 * After a restart without its shared memory, a candidate cannot know that it still has them, so it
 * is *recovering* and leads only by a comparison. One that has evidence of a loss is *incomplete*.
 * If one host is faulty, the greater log of any two candidates has every committed record.
 *
 * A leader that was elected on a single report is not trusted yet. Until its ISR can commit, every
 * other replica reports before it truncates, and takes over if its log is better.
 *
 * Thread: any. No function blocks.
 */
#ifndef METADATA_COMPARISON_H
#define METADATA_COMPARISON_H

#include "metadata/image.h"

/** How long a replica that has reported waits for the others. */
enum { COMPARISON_WAIT_MS = 5000 };

/** What a comparison still needs from one replica. */
enum comparison_need {
    COMPARISON_NEEDS_NOTHING,
    COMPARISON_NEEDS_REPORT,  /* the replica must not change its log until that is applied */
    COMPARISON_NEEDS_TIMEOUT, /* another report, with has_waited, after COMPARISON_WAIT_MS */
};

/** Returns what the comparison of a partition needs from the replica on `node`. */
enum comparison_need comparison_need(const struct partition_info *p, int32_t node);

/** Returns true if `node` is a candidate that has not reported evidence of a loss. */
bool comparison_is_complete(const struct partition_info *p, int32_t node);

/** Returns true if `node` is a candidate that has reported evidence of a loss. */
bool comparison_is_incomplete(const struct partition_info *p, int32_t node);

/**
 * Returns true if a change of a partition may lose committed records: it has complete candidates
 * `now`, and none of them was one before.
 */
bool comparison_is_unclean(const struct partition_info *old, const struct partition_info *now);

/** Returns a broker for which a partition without a leader waits. */
int32_t comparison_awaited_node(const struct partition_info *p);

/* ---- internal to metadata/. The sets are those of replica_set.h. ----------------------------- */

/** Adds the report of a replica of which the comparison needs one. */
void comparison_add(struct partition_info *p, const struct replica_report *report);

/** Withdraws the reports of replicas that are down, or whose logs may have changed. */
void comparison_withdraw(struct partition_info *p, unsigned replicas);

/** Forgets all reports. */
void comparison_end(struct partition_info *p);

/**
 * Returns true if the reports suffice to elect the best log. `unfenced` are the replicas that are
 * about to report, and `existing` those whose disks have not been given up.
 */
bool comparison_is_decided(
    const struct partition_info *p, unsigned unfenced, unsigned existing, bool flushes);

/** Rewrites the sets of a partition whose `replicas` have changed from those in `old`. */
void comparison_renumber(struct partition_info *p, const struct partition_info *old);

#endif
