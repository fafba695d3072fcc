/* SPDX-License-Identifier: Apache-2.0
 * The time budget: limits the handler time that one quota entity may use per loop iteration,
 * however many connections it has. Connections that exceed it are deferred to later iterations, in
 * FIFO order. Internal to network/.
 */
#ifndef NETWORK_TIME_SLICE_H
#define NETWORK_TIME_SLICE_H

#include <stdbool.h>
#include <stdint.h>

struct connection;

/** Returns the entity's remaining budget for this iteration, in milliseconds; may be negative. */
int64_t time_slice_remaining_ms(const struct connection *connection);

/** Charges `ms` to the budget of the connection's entity. */
void time_slice_charge(const struct connection *connection, int64_t ms);

/**
 * Returns true if the connection's requests may be handled now. Otherwise defers the connection,
 * which is resumed in order.
 */
bool time_slice_begin(struct connection *connection);

/** Moves a connection that ran out of time to the end of the resume queue. */
void time_slice_defer(struct connection *connection);

/**
 * Returns true if a connection at the head of the resume queue must stay there because its entity
 * has no budget left.
 */
bool time_slice_stays_deferred(struct connection *connection);

/** Clears the deferred state of a connection that is closing or has nothing left to wait for. */
void time_slice_clear_deferred(struct connection *connection);

#endif
