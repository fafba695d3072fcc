/* SPDX-License-Identifier: Apache-2.0
 * The topics that a member subscribes to, by name or by pattern. The coordinator matches the
 * patterns.
 *
 * Thread: one at a time. No function blocks.
 */
#ifndef GROUP_SUBSCRIBED_TOPICS_H
#define GROUP_SUBSCRIBED_TOPICS_H

#include "protocol/arena.h"
#include "protocol/messages.h"

/** Empty when zeroed. */
struct subscribed_topics {
    struct arena arena;
    const char **entries; /* the names and patterns, as the application gave them; in `arena` */
    size_t entry_count;
};

/**
 * Copies the entries. Returns 0, NO_MEMORY, or INVALID_REGULAR_EXPRESSION if the patterns are too
 * long; after a failure, there is nothing to free.
 */
int subscribed_topics_init(
    struct subscribed_topics *subscribed, const char *const *entries, size_t count);

/** Frees the contents. */
void subscribed_topics_fini(struct subscribed_topics *subscribed);

/**
 * Sets the names and the regular expression of a heartbeat, to copies in `arena`. Returns 0 or
 * NO_MEMORY.
 */
int subscribed_topics_put(const struct subscribed_topics *subscribed, struct arena *arena,
    struct consumer_group_heartbeat_request *request);

/** Returns true if the application has listed the topic by name. */
bool subscribed_topics_has_name(const struct subscribed_topics *subscribed, const char *topic);

#endif
