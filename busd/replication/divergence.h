/* SPDX-License-Identifier: Apache-2.0
 * Finds where a follower's log departs from its leader's, by leader epochs (KIP-101, KIP-279).
 *
 * The follower names the end of its log and the epoch of its last batch. The leader accepts that
 * log, or answers with the end of that epoch in its own. The follower then truncates and asks
 * again; each round removes at least one batch. The high watermark never decides what is truncated:
 * a follower learns it late, so committed records may lie above it. No function does I/O.
 */
#ifndef REPLICATION_DIVERGENCE_H
#define REPLICATION_DIVERGENCE_H

#include <stdbool.h>
#include <stdint.h>

/** The largest epoch of a log that is at most a given one, and the offset at which it ends. */
struct epoch_end {
    int32_t epoch;
    int64_t end_offset;
};

/** What a follower says about its log when it starts to fetch. */
struct follower_log {
    int64_t end_offset;
    int32_t last_epoch; /* -1 if it has no batches */
    bool is_stale;      /* it may hold records whose tombstones or markers the leader has purged */
    bool is_corrupt;    /* it cannot be repaired in place, and the leader's log is intact */
};

/** What the leader knows when it checks a follower. */
struct leader_log {
    int64_t start_offset, high_watermark, end_offset;
    struct epoch_end epoch_end; /* for the follower's last_epoch, if it has one */
    bool is_electable;          /* the follower is; see isr_is_electable() */
};

enum divergence {
    DIVERGENCE_NONE,     /* the follower's log is a prefix of the leader's */
    DIVERGENCE_TRUNCATE, /* it must truncate; send it epoch_end */
    DIVERGENCE_RESTART,  /* it must start again, empty, at the leader's start offset */
};

/** Decides, on the leader, how a follower continues. */
enum divergence divergence_check(
    const struct follower_log *follower, const struct leader_log *leader);

/**
 * Returns the offset to which a follower truncates. `leader` is the leader's answer, and `own` is
 * the result of looking up leader.epoch in the follower's log.
 */
int64_t divergence_offset(struct epoch_end leader, struct epoch_end own);

#endif
