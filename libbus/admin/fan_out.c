/* SPDX-License-Identifier: Apache-2.0
 * Splits a request by leader or coordinator, in passes over the items that have no result yet.
 *
 * Each item starts as NODE_UNKNOWN. In a pass, locate() gives it the id of its broker, and
 * send_chunk() sends it there. It then becomes NODE_DONE, or NODE_UNKNOWN again if a later pass may
 * succeed. `errors` always has the item's latest result, which stands if the time runs out.
 */
#include "admin/fan_out.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/err_class.h"
#include "client/router.h"

#include <stdlib.h>
#include <string.h>

enum {
    FAIL_OVER_MS = 2000,
    NODE_DONE = -1,    /* the item has its final result */
    NODE_UNKNOWN = -2, /* the item waits for the next pass */
};

struct progress {
    const struct fan_out *fan_out;
    int *errors;
    int32_t *nodes; /* for each item: its broker in this pass, or NODE_* */
    size_t *chunk;
};

/* Returns true if the error says that a broker was not reached, not that it rejected something. */
static bool
is_unreachable(int rc)
{
    return err_is_in(rc, ERRS_NOT_SENT | ERRS_DISCONNECTED);
}

/* Finds the broker of each item that waits for this pass. */
static int
locate(struct progress *progress, bool refresh)
{
    const struct fan_out *f = progress->fan_out;
    const char *refreshed = NULL;
    for (size_t i = 0; i < f->count; i++) {
        if (progress->nodes[i] != NODE_UNKNOWN)
            continue;

        /* A retry refreshes the metadata, but only once for consecutive items of one topic. */
        int32_t partition = 0;
        const char *key = f->key_of(f->context, i, &partition);
        struct partition_route route = {.leader = -1};
        int rc = f->by_group ? router_find_coordinator(f->bus, key, f->deadline_ns, &route.leader)
                             : router_find_leader(f->bus, key, partition,
                                   refresh && !(refreshed && strcmp(key, refreshed) == 0),
                                   f->deadline_ns, &route);
        refreshed = key;

        /* These errors concern the connection or the whole call, not this item. */
        if (is_unreachable(rc) || rc == -BUS_ERR_REQUEST_TIMED_OUT || rc == -BUS_ERR_NO_MEMORY ||
            rc == -BUS_ERR_WRONG_STATE)
            return rc;

        /* A look-up that fails with a routing error is repeated in the next pass. Any other failure
         * is final, and so is a successful look-up that finds no leader. */
        progress->errors[i] = rc == 0 && route.leader < 0 ? -BUS_ERR_LEADER_NOT_AVAILABLE : rc;
        if (progress->errors[i] == 0)
            progress->nodes[i] = route.leader;
        else if (!err_is_in(rc, ERRS_ROUTE))
            progress->nodes[i] = NODE_DONE;
    }
    return 0;
}

/* Sends one request for item `first` and the following ones that have the same broker. */
static int
send_chunk(struct progress *progress, size_t first)
{
    const struct fan_out *f = progress->fan_out;
    int32_t node = progress->nodes[first];
    size_t count = 0;
    for (size_t i = first; i < f->count && count < f->chunk_max; i++)
        if (progress->nodes[i] == node)
            progress->chunk[count++] = i;

    /* In a cluster, an unreachable broker fails only its own items, and another broker may take
     * them over. With a single broker, the whole call fails. */
    int rc = f->send(f->context, node, progress->chunk, count, progress->errors);
    bool is_cluster = router_is_cluster(f->bus);
    if (rc < 0 && !(is_cluster && is_unreachable(rc)))
        return rc;

    for (size_t i = 0; i < count; i++) {
        int *error = &progress->errors[progress->chunk[i]];
        if (rc < 0)
            *error =
                f->by_group ? -BUS_ERR_COORDINATOR_NOT_AVAILABLE : -BUS_ERR_LEADER_NOT_AVAILABLE;
        bool retry = is_cluster ? err_is_in(*error, ERRS_ROUTE)
                                : *error == -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
        progress->nodes[progress->chunk[i]] = retry ? NODE_UNKNOWN : NODE_DONE;
    }
    return 0;
}

static int
run_passes(struct progress *progress)
{
    const struct fan_out *f = progress->fan_out;
    /* A coordinator can take long to load its groups. Wait only for half of the remaining time,
     * since the caller may have more requests to send before the same deadline. */
    int64_t loading_until_ns = (clock_mono_ns() + f->deadline_ns) / 2, retry_until_ns = 0;

    for (bool refresh = false;; refresh = true) {
        /* If the look-up cannot reach the local busd, that may be restarting. Wait for it. */
        int rc = locate(progress, refresh);
        if (is_unreachable(rc)) {
            rc = conn_await(
                f->bus->conn, router_retry_deadline_ns(f->bus, CONN_WAIT_RESTART, f->deadline_ns));
            if (rc < 0)
                return rc;
        }

        for (size_t i = 0; rc == 0 && i < f->count; i++)
            if (progress->nodes[i] >= 0)
                rc = send_chunk(progress, i);
        if (rc < 0)
            return rc;

        /* The first pass may have lasted until a broker was fenced, so count from its end. */
        if (!refresh)
            retry_until_ns = clock_mono_ns() + FAIL_OVER_MS * NS_PER_MS;

        /* Continue while any unfinished item has time left. If all items are done, `until_ns` stays
         * 0, which ends the loop too. */
        int64_t until_ns = 0;
        for (size_t i = 0; i < f->count; i++) {
            bool is_loading = progress->errors[i] == -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS;
            int64_t item_ns = is_loading ? loading_until_ns : retry_until_ns;
            if (progress->nodes[i] == NODE_UNKNOWN && item_ns > until_ns)
                until_ns = item_ns;
        }
        if (!router_pause(until_ns < f->deadline_ns ? until_ns : f->deadline_ns))
            return 0;
    }
}

int
fan_out_run(const struct fan_out *fan_out, int *errors)
{
    struct progress progress = {.fan_out = fan_out,
        .errors = errors,
        .nodes = calloc(fan_out->count + 1, sizeof *progress.nodes),
        .chunk = calloc(fan_out->chunk_max, sizeof *progress.chunk)};
    int rc = progress.nodes && progress.chunk ? 0 : err_no_memory();
    for (size_t i = 0; rc == 0 && i < fan_out->count; i++) {
        progress.nodes[i] = NODE_UNKNOWN;
        errors[i] = -BUS_ERR_DAEMON_UNAVAILABLE;
    }

    if (rc == 0)
        rc = run_passes(&progress);
    free(progress.nodes);
    free(progress.chunk);
    return rc;
}

int
fan_out_brokers(struct bus *bus, fan_out_query *query, void *context, int64_t deadline_ns)
{
    int64_t loading_until_ns = (clock_mono_ns() + deadline_ns) / 2;
    int64_t retry_until_ns = router_retry_deadline_ns(bus, CONN_WAIT_RESTART, deadline_ns);
    int rc;
    bool retry;
    do {
        int32_t nodes[ROUTER_NODES_MAX];
        int count = router_list_nodes(bus, deadline_ns, nodes);
        if (count < 0)
            return count;

        rc = 0;
        for (int i = 0; rc == 0 && i < count; i++)
            rc = query(context, bus, nodes[i], i == 0, deadline_ns);

        if (rc == -BUS_ERR_COORDINATOR_LOAD_IN_PROGRESS)
            retry = router_pause(loading_until_ns);
        else
            retry = err_is_in(rc, ERRS_ROUTE | ERRS_DISCONNECTED) && router_is_cluster(bus) &&
                    router_pause(retry_until_ns);
    } while (retry);
    return rc;
}
