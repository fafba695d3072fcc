/* SPDX-License-Identifier: Apache-2.0
 * Remembers, for a day, the partitions that have continued with a log which may lack committed
 * records. Neither that log nor the metadata shows this afterwards, so each broker keeps a list in
 * a file. An operator may remove the file at any time.
 *
 * Thread: event loop. The functions block briefly, to read or write the file, and never flush it.
 */
#ifndef REPLICATION_UNCLEAN_ELECTIONS_H
#define REPLICATION_UNCLEAN_ELECTIONS_H

#include "metadata/image.h"

struct replication;

/** The name of the file, in the directory of the metadata store. */
#define UNCLEAN_ELECTIONS_FILE "unclean-elections"

struct unclean_election {
    const struct topic_image *topic; /* borrowed from the image */
    int32_t partition;
    int64_t time_ms; /* by the age clock */
};

/** A list. It is empty when zeroed, and its user frees `items`. */
struct unclean_elections {
    struct unclean_election *items;
    size_t count, capacity;
};

/**
 * Appends the last election of each existing partition to `list`, unless it is older than a day.
 * Returns 0, NO_MEMORY or a system error.
 */
int unclean_elections_read(const struct replication *replication, struct unclean_elections *list);

/** Logs and remembers the unclean elections of a committed delta. */
void unclean_elections_on_metadata_change(
    const struct replication *replication, const struct metadata_delta *delta);

/** Logs and remembers a loss that the metadata does not show. */
void unclean_elections_add(
    const struct replication *replication, const struct topic_image *topic, int32_t partition);

#endif
