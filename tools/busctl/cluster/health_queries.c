/* SPDX-License-Identifier: Apache-2.0
 * Runs each query on a thread of its own.
 */
#include "busctl/cluster/health_queries.h"

#include "busctl/cli/replicas.h"
#include "busctl/cluster/health.h"

#include <stdio.h>
#include <stdlib.h>

static void *
run_query(void *context)
{
    struct health_query *query = context;
    int rc = bus_health_fetch_broker(query->bus, query->broker.id, &query->health);
    if (rc < 0)
        snprintf(query->error, sizeof query->error, "%s%s", bus_error(), health_hint(rc));
    return NULL;
}

bool
health_queries_run(struct health_queries *queries, struct bus *bus,
    const struct bus_cluster *cluster, bool is_local)
{
    struct bus_cluster_state state;
    struct bus_broker_state broker;
    bus_cluster_summary(cluster, &state);
    *queries =
        (struct health_queries){calloc((size_t)state.brokers + 1, sizeof *queries->items), 0};
    if (!queries->items)
        return false;

    for (size_t i = 0; bus_cluster_get(cluster, i, &broker) == 0; i++) {
        bool is_relevant = broker.is_reachable && !broker.is_fenced && broker_has_roles(&broker);
        if (broker.id != state.node_id && (is_local || !is_relevant))
            continue;

        struct health_query *query = &queries->items[queries->count++];
        *query = (struct health_query){.broker = broker, .bus = bus};
        query->has_thread = pthread_create(&query->thread, NULL, run_query, query) == 0;
        if (!query->has_thread)
            run_query(query);
    }

    for (size_t i = 0; i < queries->count; i++)
        if (queries->items[i].has_thread)
            pthread_join(queries->items[i].thread, NULL);
    return true;
}

void
health_queries_fini(struct health_queries *queries)
{
    for (size_t i = 0; i < queries->count; i++)
        bus_health_free(&queries->items[i].health);
    free(queries->items);
}
