/* SPDX-License-Identifier: Apache-2.0
 * The replacements for libbus's connection and router; see blocking_calls.h.
 */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/err_class.h"
#include "client/local_broker.h"
#include "client/router.h"
#include "reader/context.h"
#include "service/leader.h"
#include "sim/cluster/clients/blocking_calls.h"
#include "sim/cluster/run.h"

#include <stdlib.h>

typeof(client_log) __wrap_client_log;
typeof(conn_call) __wrap_conn_call;
typeof(conn_is_connected) __wrap_conn_is_connected;
typeof(local_broker_is_full) __wrap_local_broker_is_full;
typeof(router_call_leader) __wrap_router_call_leader;
typeof(router_check_leader) __wrap_router_check_leader;
typeof(router_wait_ms) __wrap_router_wait_ms;
typeof(service_measure_skew) __wrap_service_measure_skew;

const struct reader_context *
sim_reader_context(void)
{
    static struct bus bus = {.settings = {.request_timeout_ms = 3000,
                                 .max_partition_fetch_bytes = 1 << 20,
                                 .max_unpacked_batch_bytes = 1 << 20}};
    static struct reader_context context = {.bus = &bus, .settings = &bus.settings};
    return &context;
}

static int
fail_call(void)
{
    sim_blocking_calls.failures++;
    return err_set(BUS_ERR_LEADER_NOT_AVAILABLE, "the simulated call has failed");
}

/* Without a `topic`, calls any broker. */
int
__wrap_router_call_leader(struct bus *, const char *topic, int32_t, const struct routed_call *call,
    int64_t deadline_ns, struct conn_response **response)
{
    for (; clock_mono_ns() < deadline_ns; sim_blocking_calls.step()) {
        const void *message = sim_call_once(topic, call->api_key, call->request, deadline_ns);
        if (!message || (topic && err_is_in(-call->error_of(message), ERRS_TRANSIENT)))
            continue;

        MUST(*response = calloc(1, sizeof **response));
        (*response)->message = (void *)message;
        return 0;
    }
    return fail_call();
}

int
__wrap_conn_call(struct conn *, int16_t api_key, const void *request, unsigned flags,
    int64_t deadline_ns, struct conn_response **response)
{
    const struct routed_call call = {api_key, request, flags, NULL};
    return __wrap_router_call_leader(NULL, NULL, 0, &call, deadline_ns, response);
}

int
__wrap_router_check_leader(struct bus *, const char *topic, int32_t, int64_t)
{
    return sim_has_leader(topic) ? 0 : fail_call();
}

bool
__wrap_conn_is_connected(const struct conn *)
{
    return true;
}

int64_t
__wrap_router_wait_ms(const struct bus *, int64_t usual_ms)
{
    return usual_ms;
}

bool
__wrap_local_broker_is_full(const struct bus *)
{
    return false;
}

void
__wrap_service_measure_skew(struct bus *, const char *, int64_t, int64_t *skew_ms)
{
    *skew_ms = 0;
}

void
__wrap_client_log(struct bus *, enum bus_log_level, const char *format, ...)
{
    SIM_TRACE("libbus logs \"%s\" after: %s", format, err_text());
}
