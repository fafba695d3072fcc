/* SPDX-License-Identifier: Apache-2.0
 * A source: a topic whose records are published. Its task reads a batch of commands as a member of
 * a group, offers it to Mosquitto's thread, and commits when that thread has finished the batch.
 *
 * Thread: Mosquitto's.
 */
#ifndef MOSQUITTO_SOURCE_H
#define MOSQUITTO_SOURCE_H

#include "mosquitto/cutoff.h"
#include "mosquitto/task.h"

/** A copy of a record. */
struct command {
    struct command *prev, *next;
    int64_t offset, timestamp_ms;
    int32_t partition;
    uint32_t key_size, value_size;
    char bytes[]; /* the key, then the value */
};

/** Private to source.c. */
struct source {
    struct task task;
    const char *topic;
    char name[OPTIONS_NAME_MAX + 1]; /* of this instance */
    char group[TASK_GROUP_BYTES];
    struct bus_consumer *consumer;
    struct cutoff cutoff;
    size_t partitions;   /* those that are assigned */
    int64_t assigned_ms; /* when that number last changed */
    bool lacks_start;    /* a partition may be positioned at old commands */
    bool needs_commit;
    const struct command *offered; /* under the tasks' lock */
    struct notice notice, started, skipped, too_old;
};

/** Starts the task of a zeroed source. The topic's name is borrowed. Fails like tasks_start(). */
int source_start(struct source *source, struct tasks *tasks, const char *topic);

/** Returns the offered batch, or NULL. It is valid until source_finish_batch() or a stop. */
const struct command *source_get_batch(struct source *source);

/** Lets the task commit the offered batch, and read the next one. Does not block. */
void source_finish_batch(struct source *source);

#endif
