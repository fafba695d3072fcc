/* SPDX-License-Identifier: Apache-2.0
 * Partition assignment for consumer groups: Kafka's four assignors as pure functions, and Kafka's
 * consumer protocol, in which members exchange subscriptions and assignments.
 *
 * All results are allocated from the caller's arena. Thread: any. Nothing blocks.
 */
#ifndef GROUP_ASSIGNOR_H
#define GROUP_ASSIGNOR_H

#include "base/buf.h"
#include "protocol/apis.h"
#include "protocol/arena.h"

enum assign_strategy {
    ASSIGN_RANGE,       /* contiguous ranges within each topic */
    ASSIGN_ROUNDROBIN,  /* round-robin over all partitions */
    ASSIGN_STICKY,      /* balanced, moving as few partitions as possible */
    ASSIGN_COOPERATIVE, /* sticky; a partition is revoked before it is reassigned */
    ASSIGN_STRATEGIES,
};

/** Returns Kafka's name, a static string: "range", "roundrobin", "sticky", "cooperative-sticky". */
const char *assign_name(enum assign_strategy strategy);

/** Returns the strategy with the `n`-byte name `name`, or -1. */
int assign_find(const char *name, size_t n);

/**
 * Parses partition.assignment.strategy, a comma-separated list of distinct names. Returns their
 * number, or INVALID_CONFIG.
 */
int assign_parse(const char *text, enum assign_strategy strategies[ASSIGN_STRATEGIES]);

struct assign_partition {
    const char *topic;
    int32_t partition;
};

struct assign_list {
    struct assign_partition *items;
    size_t count;
};

struct assign_topic {
    const char *name;
    int32_t partitions; /* < 1: the topic does not exist */
};

struct assign_member {
    const char *id;
    const char *instance_id; /* NULL: a dynamic member */
    const char **topics;     /* its subscription */
    size_t topic_count;
    struct assign_list owned;      /* previous assignment, for the sticky strategies */
    int32_t generation;            /* generation of `owned`; -1: unknown */
    struct assign_list assignment; /* the result */
};

/**
 * Computes each member's assignment. `topics` lists the subscribed topics in any order; a topic
 * that is not listed is treated as nonexistent. Returns 0 or NO_MEMORY.
 */
int assign_solve(enum assign_strategy strategy, struct assign_member *members, size_t member_count,
    const struct assign_topic *topics, size_t topic_count, struct arena *arena);

/**
 * Appends a ConsumerProtocolSubscription v3 to `out`. `owned` is what the member owns or, for
 * ASSIGN_STICKY, what it owned in `generation`. Returns 0 or NO_MEMORY.
 */
int assign_encode_subscription(enum assign_strategy strategy, const char *const *topics,
    size_t topic_count, const struct assign_list *owned, int32_t generation, struct buf *out);

/**
 * Decodes a subscription (v0 to v3) into the topics, owned and generation fields of `member`. Fails
 * with INVALID_REQUEST if it is malformed, or with NO_MEMORY.
 */
int assign_decode_subscription(enum assign_strategy strategy, struct bytes data,
    struct arena *arena, struct assign_member *member);

/** Appends a ConsumerProtocolAssignment v3 to `out`. Returns 0 or NO_MEMORY. */
int assign_encode_assignment(const struct assign_list *assignment, struct buf *out);

/**
 * Decodes an assignment (v0 to v3); empty input is an empty assignment. Fails as
 * assign_decode_subscription() does.
 */
int assign_decode_assignment(
    struct bytes data, struct arena *arena, struct assign_list *assignment);

#endif
