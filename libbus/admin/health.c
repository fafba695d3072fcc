/* SPDX-License-Identifier: Apache-2.0
 * Admin API: the problems that the local broker knows of (DescribeHealth).
 */
#include "base/err.h"
#include "client/bus.h"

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

int
bus_health_fetch(struct bus *bus, struct bus_health **health)
{
    struct describe_health_request request = {0};
    *health = NULL;
    struct bus_health *snapshot = calloc(1, sizeof *snapshot);
    if (!snapshot)
        return err_no_memory();
    int rc = conn_call(bus->conn, API_DESCRIBE_HEALTH, &request, CONN_WAIT_RESTART | CONN_RETRY,
        bus_request_deadline_ns(bus), &snapshot->response);
    if (rc == 0)
        rc = conn_server_error(body_of(snapshot)->error_code, body_of(snapshot)->error_message);
    if (rc == 0)
        *health = snapshot;
    else
        bus_health_free(&snapshot);
    return err_prefix(rc, "cannot get the health of busd");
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
        .remedy = found->remedy,
        .is_critical = found->severity >= 2};
    return 0;
}
