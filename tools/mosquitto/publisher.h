/* SPDX-License-Identifier: Apache-2.0
 * The option "publish": hands the commands of all sources to Mosquitto, at a limited rate.
 *
 * Thread: Mosquitto's, unless stated otherwise.
 */
#ifndef MOSQUITTO_PUBLISHER_H
#define MOSQUITTO_PUBLISHER_H

#include "mosquitto/task.h"

#include <stdatomic.h>

struct publisher {
    struct report *report;
    struct feed *feeds; /* in the order of their next turns */
    int64_t period_end_ms;
    int budget;              /* the messages that may still be published in this period */
    _Atomic int64_t tick_ms; /* the last tick; relaxed, because it publishes no other data */
    struct notice ticks;
    char topic[UINT16_MAX + 1];
};

/** Starts a source for each rule of a zeroed publisher. Fails with NO_MEMORY or SYSTEM. */
int publisher_start(struct publisher *publisher, struct tasks *tasks);

/** Frees the sources, whose tasks must have ended. */
void publisher_fini(struct publisher *publisher);

/** Publishes what is due. Call it once in each iteration of Mosquitto's loop. Does not block. */
void publisher_tick(struct publisher *publisher);

/** Reports a problem while publisher_tick() is not being called. Thread: one other thread. */
void publisher_check_ticks(struct publisher *publisher);

#endif
