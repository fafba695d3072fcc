/* SPDX-License-Identifier: Apache-2.0
 * The topics that a member subscribes to, by name or by pattern. As in Kafka's classic protocol,
 * the member expands its patterns itself, and the group sees only names.
 *
 * Thread: one at a time. No function blocks.
 */
#ifndef GROUP_SUBSCRIBED_TOPICS_H
#define GROUP_SUBSCRIBED_TOPICS_H

#include "protocol/arena.h"
#include "protocol/messages.h"

#include <regex.h>

/** Empty when zeroed. */
struct subscribed_topics {
    struct arena arena;   /* holds `entries` and `patterns` */
    const char **entries; /* the names and patterns, as the application gave them */
    size_t entry_count;
    regex_t *patterns;
    size_t pattern_count;
    struct arena topics_arena;
    const char **topics; /* the names and the topics that match; sorted, without duplicates */
    size_t topic_count;
};

/**
 * Copies the entries and compiles those that start with ^. No topic matches yet. Returns 0,
 * INVALID_ARGUMENT or NO_MEMORY; after a failure, there is nothing to free.
 */
int subscribed_topics_init(
    struct subscribed_topics *subscribed, const char *const *entries, size_t count);

/** Frees the contents. */
void subscribed_topics_fini(struct subscribed_topics *subscribed);

/**
 * Matches the patterns against a list of all topics. Returns 1 if `topics` has changed, 0 if not,
 * or NO_MEMORY, which changes nothing.
 */
int subscribed_topics_expand(
    struct subscribed_topics *subscribed, const struct metadata_response *all);

/** Returns true if the application has listed the topic by name. */
bool subscribed_topics_has_name(const struct subscribed_topics *subscribed, const char *topic);

#endif
