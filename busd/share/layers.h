/* SPDX-License-Identifier: Apache-2.0
 * The stored state of a share-partition: a stack of layers, each a SharePartitionState. The first
 * lists all unfinished records. Each further layer lists the ranges that have changed, and inherits
 * the spans between them from the layers below. Every prefix of the stack is an earlier state.
 *
 * A Store replaces the upper layers with one that has under half the ranges of the layer below. A
 * change is therefore written O(log n) times, and an unchanged range only with as many changes.
 *
 * Functions that return an int return 0 or a negative error. Thread: any. No function blocks.
 */
#ifndef SHARE_LAYERS_H
#define SHARE_LAYERS_H

#include "protocol/schema.h"
#include "runtime/clock_source.h"
#include "share/partition.h"
#include "storage/log/data_dir.h"

struct buf;

enum { SHARE_LAYERS_MAX = 16 };

/** Encoded layers, the lowest first. There are none if the share-partition has not started. */
struct share_layers {
    int32_t count;
    struct bytes items[SHARE_LAYERS_MAX];
};

/** One moment on all clocks. */
struct share_time {
    int64_t mono_ms;
    struct age_time age;
    struct wall_range wall; /* of the cluster; from 0 to INT64_MAX if it is unknown */
    int32_t boot;           /* see struct share_deps */
};

/**
 * Appends a layer to `out`, and counts it in p->layer_count: it replaces the stored layers from its
 * position on. Acquired records are described as they were before. Unless the last layer is known
 * to be stored, the caller must first set p->layer_count to 0. Fails with NO_MEMORY.
 */
int share_layers_encode(
    struct share_partition *p, struct share_time now, int32_t leader_epoch, struct buf *out);

/**
 * Restores a zeroed share-partition from at least one layer, and sets `*leader_epoch` to that of
 * the last. Delays are reduced by the time that has certainly passed. Fails with CORRUPT_MESSAGE or
 * NO_MEMORY, and leaves the share-partition zeroed.
 */
int share_layers_decode(struct share_partition *p, struct share_time now,
    const struct share_layers *layers, int32_t *leader_epoch);

/**
 * Call this when the age clock can no longer leap. If it has added the downtime of the host since
 * share_layers_decode(), reduces the restored delays by that.
 */
void share_layers_add_downtime(struct share_partition *p, struct share_time now);

#endif
