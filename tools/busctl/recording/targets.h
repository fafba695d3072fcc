/* SPDX-License-Identifier: Apache-2.0
 * The topics that a replay writes: names them, checks or creates them, and sends records to them.
 * Functions return 0 or an error, and block on busd.
 */
#ifndef BUSCTL_RECORDING_TARGETS_H
#define BUSCTL_RECORDING_TARGETS_H

#include "busctl/recording/definitions.h"
#include "busctl/recording/source.h"

struct targets {
    /* Set by the owner, and borrowed. */
    const char *into, *prefix; /* one of them is NULL */
    bool creates;
    bool is_from_bus;
    struct bus *bus;
    struct bus_producer *producer; /* NULL in a dry run, which changes nothing */
    struct source *source;

    /* Private; initially zero. */
    struct target **items; /* like the topics of the source */
    size_t count, capacity;
    struct target *by_name;
    struct definitions definitions;
    struct bus_header *headers;
    size_t header_capacity;
    struct buf header_names;
};

/** Prepares the targets for the topics of the source that are new or have changed. */
int targets_prepare(struct targets *targets);

/** Returns true if the target of a topic is prepared. Does not block. */
bool targets_is_prepared(const struct targets *targets, const struct source_topic *topic);

/** Passes a record, whose target is prepared, to the producer with a new timestamp. */
int targets_send(struct targets *targets, const struct source_record *record, int64_t timestamp_ms);

/** Outputs the list of topics, with their targets and the number of records sent. */
void targets_put(const struct targets *targets, struct out *out);

/** Frees the private state. */
void targets_fini(struct targets *targets);

#endif
