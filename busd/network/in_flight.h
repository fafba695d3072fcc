/* SPDX-License-Identifier: Apache-2.0
 * Requests in flight: how many of one party may be unanswered at a time. Who has to wait for that
 * is served in the order of coming. Inside door/ only.
 */
#ifndef NETWORK_IN_FLIGHT_H
#define NETWORK_IN_FLIGHT_H

#include "network/connection.h"

/** Takes a turn if a request has arrived, which serves for those that are answered at once and for
 * one that is not. False: there is none; the connection waits, and is resumed when it has one. */
bool in_flight_acquire(struct connection *connection);

/** Gives it back, if the connection has one: to the next that waits. */
void in_flight_release(struct connection *connection);

/** The request that has the turn lets others pass, and keeps it: they need one of their own. */
void in_flight_pipeline(struct connection *connection);

/** The oldest of those that let others pass is answered. */
void in_flight_release_pipelined(struct connection *connection);

/** The limit has changed. */
void in_flight_limit_changed(struct quota_entity *entity);

/** The connection ends, and neither has nor wants one. */
void in_flight_release_all(struct connection *connection);

#endif
