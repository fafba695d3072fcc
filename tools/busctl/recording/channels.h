/* SPDX-License-Identifier: Apache-2.0
 * Chooses the MCAP channel of each exported record. A viewer has one decoder for each name, and one
 * message that it cannot decode may end its load, so JSON and other values never share a name.
 */
#ifndef BUSCTL_RECORDING_CHANNELS_H
#define BUSCTL_RECORDING_CHANNELS_H

#include "busctl/mcap/writer.h"
#include "busctl/recording/source.h"

/** The channels for the values of one topic, or of one of its keys. An id of 0 means none yet. */
struct channel_pair {
    int json, other;
};

/** The channels of one topic. Starts zeroed. */
struct topic_channels {
    struct channel_pair pair;
    struct key_channels *keys;
    int restored;          /* the id of the channel from `definition`, or 0 */
    struct buf definition; /* a copy of the topic's */
};

/** What the channels of one file share. The pointers are borrowed. */
struct channels {
    struct mcap_writer *writer;
    struct source *source;
    const char *encoding; /* of all values; NULL: recognize JSON */
    bool is_per_key;
    int key_count;
    bool logged_key_limit;
};

/** Restores the original channel, if any, of a new or changed topic. Returns 0 or an error. */
int channels_declare(
    struct channels *channels, struct topic_channels *own, const struct source_topic *topic);

/**
 * Returns the id of the channel for a record that has a value, or an error. Writes the channel if
 * it is new.
 */
int channels_choose(
    struct channels *channels, struct topic_channels *own, const struct source_record *record);

/** Frees the channels of a topic. */
void topic_channels_fini(struct topic_channels *own);

#endif
