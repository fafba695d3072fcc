/* SPDX-License-Identifier: Apache-2.0
 * The time that requests of one party may take in a turn of the loop, however many connections it
 * has. Who comes too late for that is served in the next turns, in the order of coming. Inside
 * door/ only.
 */
#ifndef NETWORK_TIME_SLICE_H
#define NETWORK_TIME_SLICE_H

#include "network/connection.h"

#include <stdbool.h>
#include <stdint.h>

/** How much of this turn is left to the party, ms; may be negative. */
int64_t time_slice_remaining_ms(const struct connection *connection);

/** Counts time as used. */
void time_slice_charge(const struct connection *connection, int64_t ms);

/** Whether requests of the connection may be handled now. False: it stands in the line, and is
 * resumed when it is its turn. */
bool time_slice_begin(struct connection *connection);

/** It has more requests than there was time for: it goes to the end of the line. */
void time_slice_defer(struct connection *connection);

/** Whether the connection, whose turn it is, has to keep its place: there is no time left. */
bool time_slice_stays_deferred(struct connection *connection);

/** The connection ends, or wants nothing: nobody waits because of it. */
void time_slice_clear_deferred(struct connection *connection);

#endif
