/* SPDX-License-Identifier: Apache-2.0
 * Topic patterns: regular expressions that start with ^, as in librdkafka; see libbus(3).
 */
#ifndef TEXT_TOPIC_PATTERN_H
#define TEXT_TOPIC_PATTERN_H

#include <stdbool.h>
#include <stddef.h>

/** The most that busd matches for a member of a group, or for the subscribers of a connection. */
constexpr size_t TOPIC_PATTERN_BYTES_IN_BUSD = 4096;

/** A compiled pattern. Its fields are private. */
struct topic_pattern {
    struct pattern_step *steps;
    size_t count, capacity, max_count;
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

/**
 * Matches an untrusted pattern, and keeps no memory. Its steps, of which a character or a copy that
 * a count makes has at most two, bound the work, and are taken from `*steps_left`. Returns 1 for a
 * match, 0, or INVALID_ARGUMENT if the pattern is invalid, or the steps or the memory do not
 * suffice. Thread: any.
 */
[[nodiscard]] int topic_pattern_match_once(const char *text, const char *name, size_t *steps_left);

/** Frees the memory of a compiled pattern. */
void topic_pattern_fini(struct topic_pattern *pattern);

#endif
