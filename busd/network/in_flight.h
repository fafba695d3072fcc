/* SPDX-License-Identifier: Apache-2.0
 * Requests in flight: how many of one party may be unanswered at a time. Who has to wait for that
 * is served in the order of coming. Inside door/ only.
 */
#ifndef NETWORK_IN_FLIGHT_H
#define NETWORK_IN_FLIGHT_H

#include "network/connection.h"

/** Takes a turn if a request has arrived, which serves for those that are answered at once and for
 * one that is not. False: there is none; the connection waits, and is resumed when it has one. */
bool turn_take(struct connection *connection);

/** Gives it back, if the connection has one: to the next that waits. */
void turn_end(struct connection *connection);

/** The request that has the turn lets others pass, and keeps it: they need one of their own. */
void turn_pass(struct connection *connection);

/** The oldest of those that let others pass is answered. */
void turn_end_passed(struct connection *connection);

/** The limit has changed. */
void turns_review(struct party *party);

/** The connection ends, and neither has nor wants one. */
void turn_leave(struct connection *connection);

#endif
