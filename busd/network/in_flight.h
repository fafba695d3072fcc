/* SPDX-License-Identifier: Apache-2.0
 * In-flight slots: limit the number of outstanding requests per quota entity. Connections wait for
 * a slot in FIFO order. Internal to network/.
 */
#ifndef NETWORK_IN_FLIGHT_H
#define NETWORK_IN_FLIGHT_H

#include <stdbool.h>

struct quota_entity;
struct connection;

/**
 * Acquires a slot if a request has arrived. One slot covers any number of requests that complete
 * immediately, plus one that does not. Returns false if no slot is free; the connection is then
 * resumed once it has been granted one.
 */
bool in_flight_acquire(struct connection *connection);

/** Releases the connection's slot, if it holds one, to the next waiting connection. */
void in_flight_release(struct connection *connection);

/**
 * Leaves the slot with the current request, which is now pipelined; later requests need their own.
 */
void in_flight_pipeline(struct connection *connection);

/** Releases the slot of the oldest pipelined request. */
void in_flight_release_pipelined(struct connection *connection);

/** Grants slots to waiting connections after the limit has changed. */
void in_flight_limit_changed(struct quota_entity *entity);

/** Releases all slots of a closing connection and removes it from the wait queue. */
void in_flight_release_all(struct connection *connection);

#endif
