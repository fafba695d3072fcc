/* SPDX-License-Identifier: Apache-2.0
 * The compacted topic in which `replay` keeps the channels of other programs' files for `export`.
 * The key is a topic's name. The value is its id, which a new topic of that name does not share,
 * and the definition from mcap_channel_encode(). Functions that return an error block on busd.
 */
#ifndef BUSCTL_RECORDING_DEFINITIONS_H
#define BUSCTL_RECORDING_DEFINITIONS_H

#include "busctl/mcap/format.h"

#include <bus/bus.h>

#define DEFINITIONS_TOPIC "__mcap_channels"

enum { TOPIC_UUID_BYTES = 16 };

/** A copy of that topic. Empty when zeroed. */
struct definitions {
    struct stored_definition *table;
    int64_t position;
};

/** Reads the new definitions. Returns 0, also if their topic does not exist, or an error. */
int definitions_update(struct definitions *definitions, struct bus *bus);

/** Returns the definition for a topic, which is valid until the next update, or an empty slice. */
struct slice definitions_find(
    const struct definitions *definitions, const char *topic, const uint8_t *id);

/** Stores a definition durably, and creates the topic for them if needed. Returns 0 or an error. */
int definitions_store(
    struct bus *bus, const char *topic, const uint8_t *id, struct slice definition);

/** Frees the copy. */
void definitions_fini(struct definitions *definitions);

#endif
