/* SPDX-License-Identifier: Apache-2.0
 * Fetches from busd everything that `top` shows.
 */
#ifndef BUSCTL_TOP_SAMPLE_H
#define BUSCTL_TOP_SAMPLE_H

#include "busctl/top/rates.h"

#include <bus/bus.h>
#include <bus/cluster.h>

struct top_sample {
    struct top_snapshot snapshot;
    int64_t time_ms; /* Unix time of the snapshot */
    struct bus_status status;
    struct bus_cluster_state cluster_state; /* all zeros if unknown */
    int64_t disk_bytes;                     /* free disk space */
    /* Owned. The snapshot borrows its names from these. */
    struct bus_topics *topics;
    struct bus_groups *groups;
    struct bus_cluster *cluster; /* NULL if unknown */
    struct bus_health *health;   /* likewise */
    struct bus_clients *clients; /* likewise */
    struct top_reader *readers;  /* the largest lag first */
    size_t reader_count;
};

/**
 * Takes a sample, which the caller frees. Returns NULL on failure; see bus_error(). Blocks: up to
 * the request timeout.
 */
struct top_sample *top_sample_take(struct bus *bus);

/**
 * Takes a sample of only the topics, whose offsets and sizes are -1. The caller frees it. Returns 0
 * or the error of bus_topics_fetch(). Blocks: for the local busd.
 */
int top_sample_take_topics(struct bus *bus, struct top_sample **sample);

/**
 * Adds the offsets and sizes to a sample of the topics. It stops at the first request that fails,
 * which leaves the remaining figures at -1. Blocks: for all brokers.
 */
void top_sample_add_figures(struct bus *bus, struct top_sample *sample);

/** Frees *sample, which may be NULL, and sets it to NULL. */
void top_sample_free(struct top_sample **sample);

#endif
