/* SPDX-License-Identifier: Apache-2.0
 * Calls that run the brokers until their response arrives; see blocking_calls.h.
 */
#include "sim/cluster/clients/blocking_calls.h"

#include "base/clock.h"
#include "sim/cluster/checks/metadata.h"
#include "sim/cluster/clients/connection.h"

struct sim_blocking_calls sim_blocking_calls;

const void *
sim_call_once(const char *topic, int16_t api_key, const void *request, int64_t deadline_ns)
{
    static struct sim_connection c;
    sim_disconnect(&c);
    c.session.uid = sim_blocking_calls.uid;
    if (!sim_connect(&c, topic ? sim_partition(topic)->leader : random_node()))
        return NULL;

    sim_send(&c, api_key, api_find(api_key)->max, request);
    const void *response;
    while (!(response = sim_receive(&c)) && !sim_is_idle(&c) && clock_mono_ns() < deadline_ns)
        sim_blocking_calls.step();
    return response;
}

bool
sim_has_leader(const char *topic)
{
    int32_t leader = sim_partition(topic)->leader;
    return leader > 0 && sim_broker(leader);
}
