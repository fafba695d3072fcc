/* SPDX-License-Identifier: Apache-2.0
 * The cutoff of a published topic: the time at which the plug-in first started with that topic.
 * Earlier commands were meant for a predecessor. A forwarder can deliver them at any later time,
 * so the cutoff is stored in the group of the plug-in's link, whose offsets do not expire.
 *
 * The group that reads the topic does expire, so a copy of its offsets is stored with the cutoff.
 * Timestamps could not show what was published, since a sender's clock may be wrong.
 *
 * Thread: the task of the topic's source.
 */
#ifndef MOSQUITTO_CUTOFF_H
#define MOSQUITTO_CUTOFF_H

#include "mosquitto/task.h"

struct cutoff_partition {
    int64_t next_offset; /* all earlier records were published or skipped; -1 if it is unknown */
    bool needs_save;
};

struct cutoff {
    const char *topic;
    char group[TASK_GROUP_BYTES];        /* "" until it is loaded */
    int64_t first_start_ms;              /* on the wall clock */
    int64_t start_uptime_ms;             /* Mosquitto's start, on CLOCK_BOOTTIME */
    bool is_first_start;                 /* no earlier process has stored a cutoff */
    bool has_published;                  /* in this process */
    bool needs_save;                     /* for all partitions */
    struct cutoff_partition *partitions; /* by index; the topic may have more */
    size_t count, capacity;
};

/** Sets the cutoff to the current time. The topic's name is borrowed. Thread: Mosquitto's. */
void cutoff_init(struct cutoff *cutoff, const char *topic);

/** Frees the offsets. */
void cutoff_fini(struct cutoff *cutoff);

/**
 * Replaces the offsets with those that the instance `name` has stored. The first successful call
 * also adopts the stored cutoff, if there is one. Fails as libbus does, or with DATA_VERSION; then
 * cutoff_save() must not follow. Blocks: for busd.
 */
int cutoff_load(struct cutoff *cutoff, struct bus *bus, const char *name);

/** Stores what has changed. Fails as libbus does. Blocks: for busd. */
int cutoff_save(struct cutoff *cutoff, struct bus *bus);

/** Returns why a command with this timestamp must be skipped, as a static text, or NULL. */
const char *cutoff_check(struct cutoff *cutoff, int64_t timestamp_ms);

/** Sets the offset at which a partition continues, for the next save. Fails with NO_MEMORY. */
int cutoff_set_offset(struct cutoff *cutoff, int32_t partition, int64_t offset);

/** Returns the offset at which a partition continues, or -1 if it is unknown. */
int64_t cutoff_get_offset(const struct cutoff *cutoff, int32_t partition);

/** Returns the earliest timestamp of a command that is not too old. It is not negative. */
int64_t cutoff_time_ms(struct cutoff *cutoff);

#endif
