/* SPDX-License-Identifier: Apache-2.0
 * Limits how much a command collects for one record, so that an endless input cannot fill the
 * memory.
 *
 * The limit is what the topic could accept, but at least buffer.memory. Up to that size, no request
 * is needed, and the send can name the exact size of a record that is too large.
 */
#ifndef BUSCTL_CLI_RECORD_LIMIT_H
#define BUSCTL_CLI_RECORD_LIMIT_H

#include <bus/bus.h>

struct record_limit {
    struct bus *bus;                 /* borrowed, like the next two */
    const struct bus_config *config; /* of the producer */
    const char *topic;
    size_t expansion; /* how many bytes of the input may stand for one of the record */

    size_t bytes;        /* the limit so far */
    const char *setting; /* that raises it, for an error; NULL before the first update */
};

/** Returns a limit of buffer.memory, with an expansion of 1. Makes no request. */
struct record_limit record_limit_make(
    struct bus *bus, const struct bus_config *config, const char *topic);

/**
 * Sets the limit from the topic's settings. If those are unavailable, it is buffer.memory. Blocks:
 * for a request.
 */
void record_limit_update(struct record_limit *limit);

#endif
