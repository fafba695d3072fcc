/* SPDX-License-Identifier: Apache-2.0
 * The local side of --to: a member of the link's group, and the progress of its partitions.
 *
 * Thread: the main thread.
 */
#ifndef FORWARD_SOURCE_H
#define FORWARD_SOURCE_H

#include "base/hash.h"
#include "forward/link.h"

enum partition_state {
    PARTITION_READING,
    PARTITION_HELD,   /* paused until `retry_ms`; its position is valid */
    PARTITION_FAILED, /* paused; it must return to `acked` */
};

struct partition {
    UT_hash_handle hh; /* by `index` and `topic`, which are adjacent */
    int32_t index;
    char topic[250];
    uint32_t id; /* unique in the process, and not 0 */
    enum partition_state state;
    int64_t retry_ms, backoff_ms;
    int64_t restore_ms;             /* it stays PARTITION_FAILED until this time */
    int64_t rejected_offset;        /* of the record that failed last, or -1 */
    int64_t suspect_end_offset;     /* of the rejected batch; its records are retried one by one */
    int64_t sent_offset;            /* of the last record of this round, or -1 */
    int64_t acked_offset;           /* the target has all earlier records */
    char acked[BUS_POSITION_BYTES]; /* that position, from bus_position_save() */
    bool is_committed;              /* the local group has that position */
    /* Valid for one producer. */
    struct target_partition {
        struct rd_kafka_topic_s *topic; /* holds a reference; NULL before the first record */
        int32_t index;
        bool has_accepted; /* a record of this producer */
    } target;
};

struct source {
    const struct link *link;
    struct bus_consumer *consumer;
    struct partition *partitions;
    uint32_t last_id;
    bool has_lost_sent; /* a partition with records in this round was revoked */
};

/**
 * Joins the group. Blocks: while the group has another member or busd is down, unless a stop is
 * requested. Call source_close() also after an error.
 */
int source_open(struct source *source, const struct link *link);

/** Leaves the group without a commit. */
void source_close(struct source *source);

/** Returns the number of members in the link's group, or an error. Blocks: for busd. */
int source_count_members(const struct link *link);

/** Returns an assigned partition, or NULL. */
struct partition *source_find(struct source *source, const char *topic, int32_t index);

/** Pauses a partition at the record with `offset`, until source_resume(). */
void source_hold(struct source *source, struct partition *p, int64_t offset);

/** Resumes the failed partitions, and the held ones that are due. Blocks: for busd. */
void source_resume(struct source *source);

/**
 * Ends a round that the target has acknowledged, and commits the positions, except that of
 * `excluded`, which may be NULL. A commit that fails is logged, and repeated by the next call.
 */
void source_acknowledge(struct source *source, const struct partition *excluded);

/** Ends a round that has failed, so that its records are read again, and resets each `target`. */
void source_abort(struct source *source);

#endif
