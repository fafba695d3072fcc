/* SPDX-License-Identifier: Apache-2.0
 * The cutoff of a published topic: the time at which the plug-in first started with that topic.
 * Earlier commands were meant for a predecessor. A forwarder can deliver them at any later time,
 * so the cutoff is stored in the group of the plug-in's link, whose offsets do not expire.
 *
 * Thread: the task of the topic's source.
 */
#ifndef MOSQUITTO_CUTOFF_H
#define MOSQUITTO_CUTOFF_H

#include "mosquitto/task.h"

struct cutoff {
    const char *topic;
    char group[TASK_GROUP_BYTES]; /* "" until it is loaded */
    int64_t first_start_ms;       /* on the wall clock */
    int64_t newest_ms;            /* the largest timestamp that was published, or -1 */
    int64_t start_uptime_ms;      /* Mosquitto's start, on CLOCK_BOOTTIME */
    bool is_first_start;          /* no earlier process has stored a cutoff */
    bool needs_save;
};

/** Sets the cutoff to the current time. The topic's name is borrowed. Thread: Mosquitto's. */
void cutoff_init(struct cutoff *cutoff, const char *topic);

/**
 * Adopts the stored cutoff of the instance `name`, if there is one. Does nothing once it has
 * succeeded. Fails as libbus does. Blocks: for busd.
 */
int cutoff_load(struct cutoff *cutoff, struct bus *bus, const char *name);

/** Stores the cutoff if it has changed. Fails as libbus does. Blocks: for busd. */
int cutoff_save(struct cutoff *cutoff, struct bus *bus);

/** Returns why a command with this timestamp must be skipped, as a static text, or NULL. */
const char *cutoff_check(struct cutoff *cutoff, int64_t timestamp_ms);

/** Records that a command with this timestamp was published. */
void cutoff_record_published(struct cutoff *cutoff, int64_t timestamp_ms);

/** Returns the timestamp from which on commands are neither too old nor already published. */
int64_t cutoff_unpublished_ms(struct cutoff *cutoff);

#endif
