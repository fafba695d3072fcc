/* SPDX-License-Identifier: Apache-2.0
 * Validation of the offsets that an application passes to a commit.
 */
#ifndef CONSUMER_COMMIT_FILTER_H
#define CONSUMER_COMMIT_FILTER_H

#include "base/err.h"
#include "consumer/consumer.h"

/** The requested offsets, except those of deleted topics and of partitions with no position. */
struct filtered_offsets {
    struct bus_assignment *list; /* owned; the names are borrowed */
    size_t count;
    int failure; /* the first omission that must be reported, or 0 */
    char text[ERR_TEXT_BYTES_MAX];
};

/**
 * Fills in `filtered`. Fails if the arguments are invalid, and then leaves nothing to free. Blocks:
 * no.
 */
int commit_filter(const struct bus_consumer *consumer, const struct bus_assignment *offsets,
    size_t count, struct filtered_offsets *filtered);

#endif
