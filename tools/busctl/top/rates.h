/* SPDX-License-Identifier: Apache-2.0
 * Computes the rows that `top` shows from two snapshots: sums, rates and sort order. Does no I/O
 * and reads no clock.
 */
#ifndef BUSCTL_TOP_RATES_H
#define BUSCTL_TOP_RATES_H

#include "busctl/cli/replicas.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { TOP_ID_BYTES = 16 };

#define TOP_UNKNOWN (-1.0) /* a rate that is not known yet */

/** The state of one partition; -1 means unknown. */
struct top_partition {
    int64_t start; /* log start offset */
    int64_t end;   /* log end offset */
    int64_t bytes; /* of its records */
};

struct top_topic {
    const char *name;         /* borrowed */
    uint8_t id[TOP_ID_BYTES]; /* changes if the topic is recreated */
    size_t first;             /* index of its partition 0 in the snapshot */
    size_t partitions;
    struct replica_summary replicas;
    int64_t newest_age_ms; /* of its newest record; -1 if there is none, or if unknown */
};

struct top_group {
    const char *name;  /* borrowed */
    const char *state; /* borrowed */
    int32_t members;
    size_t partitions; /* with a committed offset */
    int64_t committed; /* sum of the committed offsets */
    int64_t lag;       /* sum over the partitions with a known end; -1 if none */
};

/** The state of busd at one moment. Topics and groups are sorted by name. */
struct top_snapshot {
    int64_t at_ns; /* monotonic */
    struct top_partition *partitions;
    struct top_topic *topics;
    size_t topic_count;
    struct top_group *groups;
    size_t group_count;
};

struct top_topic_row {
    const char *name;
    size_t partitions;
    int64_t records;
    int64_t bytes;
    double records_per_s; /* this and the next may be TOP_UNKNOWN */
    double bytes_per_s;
    const struct replica_summary *replicas; /* borrowed */
    int64_t newest_age_ms;
};

struct top_group_row {
    const char *name;
    const char *state;
    int32_t members;
    size_t partitions;
    int64_t lag;
    double records_per_s; /* commit rate */
};

/** A client that reads a topic, with or without a group. The strings are borrowed. */
struct top_reader {
    const char *client_id, *topic;
    int32_t pid; /* -1 if unknown */
    int64_t lag;
};

enum top_sort {
    TOP_BY_NAME, /* ascending; the others are descending, then by name */
    TOP_BY_RECORDS_PER_S,
    TOP_BY_BYTES_PER_S,
    TOP_BY_BYTES,
    TOP_BY_PARTITIONS,
    TOP_BY_LAG, /* groups only; topics are sorted by name */
};

struct top_view {
    struct top_topic_row *topics; /* owned */
    size_t topic_count;
    struct top_group_row *groups; /* owned */
    size_t group_count;
    int64_t bytes; /* this and the rates are totals over all topics */
    double records_per_s;
    double bytes_per_s;
    int64_t lag; /* total over all groups */
};

/**
 * Builds a view of `now`, with rates since `before` (NULL: the rates are unknown). The view borrows
 * from `now`. Returns false if memory runs out. Call top_view_fini() even on failure.
 */
bool top_view_init(struct top_view *view, const struct top_snapshot *now,
    const struct top_snapshot *before, enum top_sort sort, bool reversed);

/** Frees the rows. */
void top_view_fini(struct top_view *view);

#endif
