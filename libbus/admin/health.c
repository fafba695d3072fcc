/* SPDX-License-Identifier: Apache-2.0
 * Admin API: the problems that a broker knows of (DescribeHealth).
 */
#include "base/err.h"
#include "client/router.h"

#include <bus/admin.h>
#include <stdlib.h>

struct bus_health {
    struct conn_response *response; /* owned */
};

static const struct describe_health_response *
body_of(const struct bus_health *health)
{
    return health->response->message;
}

/** Queries broker `node`, or with -1 the local one, which may be restarting. */
static int
fetch_health(struct bus *bus, int32_t node, bool acknowledge, struct bus_health **health)
{
    const struct routed_call call = {.api_key = API_DESCRIBE_HEALTH,
        .request = &(struct describe_health_request){.acknowledge = acknowledge},
        .flags = CONN_WAIT_RESTART | CONN_RETRY};
    int64_t deadline_ns = bus_request_deadline_ns(bus);

    *health = NULL;
    struct bus_health *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();

    int rc = node < 0 ? conn_call(bus->conn, call.api_key, call.request, call.flags, deadline_ns,
                            &snapshot->response)
                      : router_call_node(bus, node, &call, deadline_ns, &snapshot->response);
    if (rc == 0)
        rc = conn_server_error(body_of(snapshot)->error_code, body_of(snapshot)->error_message);

    if (rc == 0)
        *health = snapshot;
    else
        bus_health_free(&snapshot);
    return rc;
}

int
bus_health_fetch(struct bus *bus, struct bus_health **health)
{
    return err_prefix(fetch_health(bus, -1, false, health), "cannot get the health of busd");
}

static int
check_node(struct bus *bus, int32_t node)
{
    if (node < 0 || (!router_is_cluster(bus) && node != router_local_node(bus)))
        return err_set(BUS_ERR_INVALID_ARGUMENT, "the cluster has no such broker");
    return 0;
}

int
bus_health_fetch_broker(struct bus *bus, int32_t node, struct bus_health **health)
{
    *health = NULL;
    int rc = check_node(bus, node);
    if (rc == 0)
        rc = fetch_health(bus, node, false, health);
    return err_prefix(rc, "cannot get the health of broker %d", node);
}

int
bus_health_acknowledge(struct bus *bus, int32_t node)
{
    struct bus_health *health = NULL;
    int rc = check_node(bus, node);
    if (rc == 0)
        rc = fetch_health(bus, node, true, &health);
    bus_health_free(&health);
    return err_prefix(rc, "cannot acknowledge the losses of broker %d", node);
}

void
bus_health_free(struct bus_health **health)
{
    struct bus_health *old = *health;
    *health = NULL;
    if (old)
        conn_response_free(&old->response);
    free(old);
}

size_t
bus_health_count(const struct bus_health *health)
{
    return (size_t)body_of(health)->problems_count;
}

bool
bus_health_is_partial(const struct bus_health *health)
{
    return body_of(health)->is_partial;
}

int
bus_health_get(const struct bus_health *health, size_t index, struct bus_problem *problem)
{
    if (index >= bus_health_count(health))
        return err_set(BUS_ERR_INVALID_ARGUMENT, "index out of range: there are %zu problems",
            bus_health_count(health));

    const struct describe_health_response_problem *found = &body_of(health)->problems[index];
    *problem = (struct bus_problem){.check = found->check,
        .message = found->message,
        .hint = found->hint,
        .is_critical = found->severity >= 2,
        .is_unsafe_to_stop = found->is_unsafe_to_stop};
    if (found->problem_class >= 0 && found->problem_class <= BUS_PROBLEM_LOSS)
        problem->problem_class = (enum bus_problem_class)found->problem_class;
    return 0;
}
