/* SPDX-License-Identifier: Apache-2.0
 * Lets the simulator run code of libbus that blocks for responses. The linker replaces libbus's
 * connection and its router with the functions in libbus_wrappers.c. Those call the functions here,
 * which run the brokers until the response arrives. The other clients are paused meanwhile.
 *
 * No file can include the headers of both busd and libbus's client, so this one has neither.
 */
#ifndef SIM_CLUSTER_CLIENTS_BLOCKING_CALLS_H
#define SIM_CLUSTER_CLIENTS_BLOCKING_CALLS_H

#include <stdint.h>

struct reader_context;

/** Set the first two fields before any call. */
struct sim_blocking_calls {
    uint32_t uid;       /* of the client */
    void (*step)(void); /* advances the clock, and runs the brokers */
    int64_t failures;   /* counts the calls that have got no response from a leader in time */
};

extern struct sim_blocking_calls sim_blocking_calls;

/**
 * Calls the leader of a topic once, or any broker if `topic` is NULL. Returns the response, which
 * is valid until the next call, or NULL.
 */
const void *sim_call_once(
    const char *topic, int16_t api_key, const void *request, int64_t deadline_ns);

/** Returns true if a topic has a leader that is running. */
bool sim_has_leader(const char *topic);

/** Returns a context for libbus's readers, whose calls reach the simulated brokers. */
const struct reader_context *sim_reader_context(void);

#endif
