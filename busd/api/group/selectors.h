/* SPDX-License-Identifier: Apache-2.0
 * The names and patterns of a session's subscribers. A subscriber reads a new topic only once a
 * poll has found it. Until then, its selectors are all that busd knows of it.
 *
 * A selector that busd cannot keep or evaluate may match any topic. So that it does not stall the
 * publishers of all topics, it counts only for those that its subscriber has yet to check.
 *
 * Thread: event loop. No function blocks.
 */
#ifndef API_GROUP_SELECTORS_H
#define API_GROUP_SELECTORS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct report_positions_request;
struct selector;
struct topic_image;

/** What remains of the selectors that exceed the limits. */
struct omitted_selectors {
    bool exist;
    int64_t listed_index; /* the lowest of theirs */
};

/** Starts zeroed. */
struct selectors {
    struct selector *items; /* owned; ordered by subscriber */
    size_t count;
    size_t pattern_bytes, total_bytes;
    struct omitted_selectors omitted, omitted_needing_all;
};

/** Adds the selectors of a report. */
void selectors_add(struct selectors *selectors, const struct report_positions_request *report);

/** Frees the selectors, and leaves the set empty. */
void selectors_clear(struct selectors *selectors);

/** The subscribers of a topic. */
struct subscriber_count {
    int32_t known;
    bool may_have_more; /* which have yet to find it */
};

/** Counts the subscribers of a topic; with `needs_all`, only those that accept no gaps. */
struct subscriber_count selectors_count_subscribers(
    struct selectors *selectors, const struct topic_image *topic, bool needs_all);

#endif
