/* SPDX-License-Identifier: Apache-2.0
 * Queries the health of several brokers at once, so that those that hang cost only one timeout.
 */
#ifndef BUSCTL_CLUSTER_HEALTH_QUERIES_H
#define BUSCTL_CLUSTER_HEALTH_QUERIES_H

#include <bus/cluster.h>
#include <pthread.h>

/** The query of one broker. */
struct health_query {
    struct bus_broker_state broker; /* borrows from the snapshot of the cluster */
    struct bus_health *health;      /* NULL after an error */
    char error[512];                /* its message, with a hint */
    /* Private. */
    struct bus *bus;
    pthread_t thread;
    bool has_thread;
};

/** Empty when zeroed. */
struct health_queries {
    struct health_query *items; /* in the order of the cluster's brokers */
    size_t count;
};

/**
 * Queries the local broker and, unless `is_local`, all others that have a role, respond and are
 * not fenced.
 * Returns false if memory is short. Blocks: up to request.timeout.ms.
 */
bool health_queries_run(struct health_queries *queries, struct bus *bus,
    const struct bus_cluster *cluster, bool is_local);

/** Frees the results. */
void health_queries_fini(struct health_queries *queries);

#endif
