/* SPDX-License-Identifier: Apache-2.0
 * Which of the offsets that an application gives can be committed.
 */
#ifndef CONSUMER_COMMIT_FILTER_H
#define CONSUMER_COMMIT_FILTER_H

#include "base/err.h"
#include "consumer/consumer.h"

/** The offsets without those of deleted topics, and of partitions that have no position yet. */
struct filtered_offsets {
    struct bus_assignment *list; /* owned; the names are borrowed */
    size_t count;
    int failure; /* why the first was left out of which the application must hear; or 0 */
    char text[ERR_TEXT_BYTES_MAX];
};

/** Fails, with nothing to free, when the application could know that the call is wrong. Blocks: no.
 */
int commit_filter(const struct bus_consumer *consumer, const struct bus_assignment *offsets,
    size_t count, struct filtered_offsets *filtered);

#endif
