/* SPDX-License-Identifier: Apache-2.0
 * The option "store": selects the targets of a message, and decides what its sender learns.
 *
 * Thread: Mosquitto's.
 */
#ifndef MOSQUITTO_STORE_H
#define MOSQUITTO_STORE_H

#include "mosquitto/task.h"

struct mosquitto_evt_message;

struct store {
    struct report *report;
    struct route *routes;
    struct flush_waits {
        int64_t since_ns; /* the start of the current minute, on the monotonic clock */
        int64_t total_ns; /* for which Mosquitto has waited since then */
        struct notice notice;
    } flush_waits;
};

/**
 * Starts a target for each rule, and waits up to the option timeout_ms for them. Fails with
 * NO_MEMORY or SYSTEM.
 */
int store_start(struct store *store, struct tasks *tasks);

/** Frees the targets, whose tasks must have ended. */
void store_fini(struct store *store);

/** Stores a message in each topic whose rule matches. Returns the MOSQ_ERR_* for Mosquitto. */
int store_message(struct store *store, const struct mosquitto_evt_message *event);

#endif
