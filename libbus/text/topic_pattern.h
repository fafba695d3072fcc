/* SPDX-License-Identifier: Apache-2.0
 * Topic patterns: regular expressions that start with ^, as in librdkafka; see libbus(3).
 */
#ifndef TEXT_TOPIC_PATTERN_H
#define TEXT_TOPIC_PATTERN_H

#include <stdbool.h>
#include <stddef.h>

/** A compiled pattern. Its fields are private. */
struct topic_pattern {
    struct pattern_step *steps;
    size_t count, capacity;
    struct pattern_search *search; /* the working memory of a match */
};

/** Returns true if `text` is a pattern rather than the name of a topic. */
static inline bool
topic_is_pattern(const char *text)
{
    return text[0] == '^';
}

/**
 * Compiles a pattern, which the caller frees with topic_pattern_fini(). Returns 0,
 * INVALID_ARGUMENT or NO_MEMORY. Thread: any.
 */
[[nodiscard]] int topic_pattern_compile(struct topic_pattern *pattern, const char *text);

/** Returns true if the pattern matches the start of `name`. Thread: one at a time. */
bool topic_pattern_matches(const struct topic_pattern *pattern, const char *name);

/** Frees the memory of a compiled pattern. */
void topic_pattern_fini(struct topic_pattern *pattern);

#endif
