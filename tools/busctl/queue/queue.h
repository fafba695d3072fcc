/* SPDX-License-Identifier: Apache-2.0
 * Code shared by the queue commands. A queue has the name of its share group.
 */
#ifndef BUSCTL_QUEUE_QUEUE_H
#define BUSCTL_QUEUE_QUEUE_H

#include "busctl/cli/context.h"

#define QUEUE_PARENT_SETTING "access.parent"
#define QUEUE_DEAD_SETTING "errors.deadletterqueue.topic.name"

/** What busctl knows about a queue. */
struct queue {
    const char *name; /* borrowed */
    int32_t workers;
    struct bus_commits *commits;   /* owned */
    struct bus_settings *settings; /* owned; NULL if the group cannot have any */
    const char *dead_letter_topic; /* in `settings`; NULL if it has none */
};

/**
 * Fetches the queue of the share group at `index`. Reports errors and returns an exit code. Call
 * queue_fini() even on failure.
 */
int queue_init_at(struct ctl *ctl, struct bus *bus, const struct bus_groups *groups, size_t index,
    struct queue *queue);

/** Returns the dead-letter topic in a queue's settings (borrowed from them), or NULL. */
const char *queue_dead_letter_topic(const struct bus_settings *settings);

/** Like queue_init_at(), for a name, which is borrowed. */
int queue_init(struct ctl *ctl, struct bus *bus, const char *name, struct queue *queue);

/** Frees the queue. */
void queue_fini(struct queue *queue);

/** Returns true if `commits` has an offset for the topic. */
bool queue_reads_topic(const struct bus_commits *commits, const char *topic);

/**
 * Returns true if the group at `index` is not this queue, and has offsets or an assignment in the
 * topic, or if that cannot be determined.
 */
bool queue_may_share_topic(struct bus *bus, const struct queue *queue, const char *topic,
    const struct bus_groups *groups, size_t index);

/**
 * Looks up BUS_OFFSET_BEGINNING or BUS_OFFSET_END in all partitions of a topic. Returns their
 * number, or the first error. The caller frees `*offsets` even on failure.
 */
int queue_find_offsets(
    struct bus *bus, const char *topic, int64_t which, struct bus_offset_query **offsets);

/** Like queue_find_offsets(), for a command that does without them. busd then logs no denial. */
int queue_find_optional_offsets(
    struct bus *bus, const char *topic, int64_t which, struct bus_offset_query **offsets);

#endif
