/* SPDX-License-Identifier: Apache-2.0
 * The names and patterns of a session's subscribers. A subscriber reads a new topic only once a
 * poll has found it. Until then, its selectors are all that busd knows of it.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_STATUS_SELECTORS_H
#define API_STATUS_SELECTORS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct report_positions_request;
struct selector;

/** Starts zeroed. */
struct selectors {
    struct selector *items; /* owned; ordered by subscriber */
    size_t count;
    size_t pattern_count, total_bytes;
};

/**
 * Adds the selectors of a report. Omits the ones that exceed the limits of a
 * session, or for which there is no memory.
 */
void selectors_add(struct selectors *selectors, const struct report_positions_request *report);

/** Frees the selectors, and leaves the set empty. */
void selectors_clear(struct selectors *selectors);

/**
 * Returns how many subscribers select a topic. With `needs_all`, it counts only those that accept
 * no gaps.
 */
int32_t selectors_count_subscribers(struct selectors *selectors, const char *topic, bool needs_all);

#endif
